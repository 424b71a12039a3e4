// The serial port of the nRF52840. Renode's model writes a byte past the end of a full DMA buffer if it arrives after
// the firmware has cleared ENDRX and before it has started the next transfer. The chip keeps such a byte in its FIFO.

using Antmicro.Renode.Core;
using Antmicro.Renode.Peripherals.Bus;

namespace Antmicro.Renode.Peripherals.UART
{
    // The interface is named again, so that the bus calls the new `WriteDoubleWord`.
    public class Uarte : NRF52840_UART, IDoubleWordPeripheral
    {
        public Uarte(IMachine machine) : base(machine, easyDMA: true)
        {
        }

        public override void Reset()
        {
            base.Reset();
            isBetweenTransfers = false;
        }

        public new void WriteDoubleWord(long offset, uint value)
        {
            if(offset == EndRx || offset == StartRx)
            {
                isBetweenTransfers = offset == EndRx;
            }
            base.WriteDoubleWord(offset, value);
        }

        protected override void CharWritten()
        {
            if(!isBetweenTransfers)
            {
                base.CharWritten();
            }
        }

        private bool isBetweenTransfers;

        private const long StartRx = 0x000;
        private const long EndRx = 0x110;
    }
}
