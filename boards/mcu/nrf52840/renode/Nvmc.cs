// The flash controller of the nRF52840, which Renode lacks. It is always ready, and erases pages. The flash itself is plain
// memory, so writes bypass this model.

using System.Linq;

using Antmicro.Renode.Peripherals.Bus;
using Antmicro.Renode.Peripherals.Memory;

namespace Antmicro.Renode.Peripherals.MTD
{
    public class Nvmc : IDoubleWordPeripheral, IKnownSize
    {
        public Nvmc(MappedMemory flash)
        {
            this.flash = flash;
        }

        public long Size => 0x1000;

        public void Reset()
        {
            mode = 0;
        }

        public uint ReadDoubleWord(long offset)
        {
            return offset == Ready ? 1 : offset == Config ? mode : 0;
        }

        public void WriteDoubleWord(long offset, uint value)
        {
            if(offset == Config)
            {
                mode = value;
            }
            else if(offset == ErasePage && mode == EraseEnabled)
            {
                flash.WriteBytes(value, Enumerable.Repeat((byte)0xff, PageSize).ToArray());
            }
        }

        private uint mode;

        private readonly MappedMemory flash;

        private const long Ready = 0x400;
        private const long Config = 0x504;
        private const long ErasePage = 0x508;
        private const uint EraseEnabled = 2;
        private const int PageSize = 4096;
    }
}
