// An SPI device for the modes 0 and 3, on pins of a GPIO port: a shift register that loads 0xc1 when it is selected.
//
// Input 0 is the chip select, input 1 the clock, and input 2 the data.

using Antmicro.Renode.Core;

namespace Antmicro.Renode.Peripherals.Miscellaneous
{
    public class ShiftRegisterOnPins : IGPIOReceiver
    {
        public GPIO Output { get; } = new GPIO();

        public void Reset()
        {
            content = Initial;
        }

        public void OnGPIO(int number, bool level)
        {
            var hasChanged = inputs[number] != level;
            inputs[number] = level;
            if(!hasChanged || number == Data || inputs[Select])
            {
                return;
            }

            if(number == Select)
            {
                content = Initial;
            }
            if(level)
            {
                content = (byte)(content << 1 | (inputs[Data] ? 1 : 0));
            }
            else
            {
                Output.Set(content >= 0x80);
            }
        }

        private byte content;

        private readonly bool[] inputs = new bool[3];

        private const int Select = 0;
        private const int Data = 2;
        private const byte Initial = 0xc1;
    }
}
