// An LM75 temperature sensor on two pins of a GPIO port. Renode's own sensors attach only to I2C controllers, and the firmware
// drives the bus in software.
//
// Input 0 is the level that the chip drives on the clock line, and input 1 that on the data line. Renode's ports have no
// open-drain mode, so the sensor replaces the bits of both pins when the port's input register is read.

using Antmicro.Renode.Core;
using Antmicro.Renode.Peripherals.Bus;

namespace Antmicro.Renode.Peripherals.Sensors
{
    public class Lm75OnPins : IGPIOReceiver
    {
        public Lm75OnPins(IMachine machine)
        {
            bus = machine.SystemBus;
            Reset();
        }

        // The temperature in degrees Celsius.
        public decimal Temperature { get; set; }

        public void Attach(IBusPeripheral port, long inputRegister, int clockPin, int dataPin)
        {
            var pins = 1u << clockPin | 1u << dataPin;
            bus.SetHookAfterPeripheralRead<uint>(port, (value, offset) =>
                offset != inputRegister ? value : value & ~pins | Bit(clock) << clockPin | Bit(data && output) << dataPin);
        }

        public void Reset()
        {
            phase = Phase.Idle;
            output = true;
        }

        public void OnGPIO(int number, bool level)
        {
            if(number == ClockInput && level != clock)
            {
                clock = level;
                if(level)
                {
                    Sample();
                }
                else
                {
                    Drive();
                }
            }
            else if(number == DataInput && level != data)
            {
                data = level;
                // A change of the line while the clock is high is a stop or a start condition.
                if(clock && output)
                {
                    phase = level ? Phase.Idle : Phase.Address;
                    bits = 0;
                }
            }
        }

        // Handles a rising clock edge. The ninth bit is the acknowledgement.
        private void Sample()
        {
            if(++bits <= 8)
            {
                received = (byte)((uint)received << 1 | Bit(data));
            }
            else if(phase == Phase.Sending && data && output)
            {
                phase = Phase.Idle;
            }
        }

        // Handles a falling clock edge.
        private void Drive()
        {
            if(bits == 8)
            {
                output = !Accept();
                return;
            }

            bits %= 9;
            output = phase != Phase.Sending || (Register() >> (15 - sent++ % 16) & 1) == 1;
        }

        // Handles a complete byte, and returns whether the sensor acknowledges it. Writes to the registers are ignored.
        private bool Accept()
        {
            switch(phase)
            {
            case Phase.Address:
                phase = received >> 1 != Address ? Phase.Idle : (received & 1) == 1 ? Phase.Sending : Phase.Pointer;
                sent = 0;
                return phase != Phase.Idle;
            case Phase.Pointer:
                pointer = received & 3;
                phase = Phase.Value;
                return true;
            default:
                return phase == Phase.Value;
            }
        }

        // Returns the selected register: temperature, configuration, hysteresis or alarm. Temperatures are in 1/256 degrees.
        private int Register()
        {
            return new[] { (int)(Temperature * 2) << 7, 0, 75 << 8, 80 << 8 }[pointer];
        }

        private static uint Bit(bool level)
        {
            return level ? 1u : 0u;
        }

        private Phase phase;
        private bool clock;
        private bool data;
        private bool output;
        private byte received;
        private int bits;
        private int sent;
        private int pointer;

        private readonly IBusController bus;

        private const int Address = 0x48;
        private const int ClockInput = 0;
        private const int DataInput = 1;

        private enum Phase
        {
            Idle,
            Address,
            Pointer,
            Value,
            Sending,
        }
    }
}
