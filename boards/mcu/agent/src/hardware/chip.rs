//! A chip whose pins get their functions at boot, from the [pin table](husk_mcu_wire::pins).

use core::cell::RefCell;

use embedded_hal::i2c::{ErrorKind, Operation};
use husk_mcu_wire::pins::{Bias, Device, Serial};

use super::Peripheral;

/// The electrical configuration of a pin.
#[derive(Clone, Copy)]
pub enum Mode {
    /// A digital input.
    Input(Bias),
    /// A push-pull output.
    Output,
    /// An output that only pulls low, and whose line can be read.
    OpenDrain,
    /// An input of the ADC.
    Analog,
}

/// The chip has no random number generator, or the generator has failed.
#[derive(Clone, Copy, Debug)]
pub struct NoEntropy;

/// A serial port has lost received bytes.
#[derive(Clone, Copy, Debug)]
pub struct Overrun;

/// The pins, the ADC, the spare UART and the random number generator. `husk board image` has validated all pins and settings.
/// No method may wait indefinitely.
pub trait Chip {
    /// Returns the [marker](husk_mcu_wire::pin_marker) of the chip's pin tables.
    fn marker(&self) -> &'static [u8];

    /// Returns a peripheral of a board without a pin table.
    fn default_device(&self, index: usize) -> Option<Device<'static>>;

    /// Configures a pin. An output starts at the level that was last set.
    fn configure(&mut self, _pin: u8, _mode: Mode) {}

    /// Sets the level of an output.
    fn set(&mut self, pin: u8, is_high: bool);

    /// Returns whether the line of a pin is high.
    fn get(&self, pin: u8) -> bool;

    /// Busy-waits for at least the given number of microseconds.
    fn delay(&mut self, _micros: u32) {}

    /// Executes an I2C transaction on a clock pin and a data pin.
    fn transact(&mut self, pins: [u8; 2], address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind>;

    /// Returns a 12-bit sample of an ADC channel, or `None` if the conversion fails.
    fn sample(&mut self, _channel: u8) -> Option<i16> {
        None
    }

    /// Starts the serial port. It is called at most once.
    fn open_port(&mut self, _settings: Serial) -> Option<&'static dyn Port> {
        None
    }

    /// Fills `bytes` from the hardware generator.
    fn fill_random(&mut self, _bytes: &mut [u8]) -> Result<(), NoEntropy> {
        Err(NoEntropy)
    }
}

/// A serial port that sends and receives in the background.
pub trait Port {
    /// Moves received bytes into `buffer`, and returns their number. A gap is reported once, after the bytes before it.
    fn read(&self, buffer: &mut [u8]) -> Result<usize, Overrun>;

    /// Queues as many bytes as fit, and returns their number.
    fn write(&self, bytes: &[u8]) -> usize;

    /// Returns whether all queued bytes have been transmitted.
    fn is_drained(&self) -> bool;

    /// Discards the received bytes.
    fn discard(&self);
}

/// The peripherals of a board that fixes them in its code. Each one's index serves as its pin.
impl Chip for RefCell<&mut [Peripheral<'_>]> {
    fn marker(&self) -> &'static [u8] {
        husk_mcu_wire::pin_marker!("fixed")
    }

    fn default_device(&self, index: usize) -> Option<Device<'static>> {
        let like = match self.borrow().get(index)? {
            Peripheral::Output(_) => 0,
            Peripheral::Input(_) => 1,
            Peripheral::I2c(_) => 2,
        };
        Device::standard(like, [index as u8; _])
    }

    fn set(&mut self, pin: u8, is_high: bool) {
        if let Peripheral::Output(pin) = &mut self.get_mut()[usize::from(pin)] {
            let Ok(()) = pin.set_state(is_high.into());
        }
    }

    fn get(&self, pin: u8) -> bool {
        let mut all = self.borrow_mut();
        let Peripheral::Input(pin) = &mut all[usize::from(pin)] else { return false };
        pin.is_high() == Ok(true)
    }

    fn transact(&mut self, [pin, _]: [u8; 2], address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind> {
        let Peripheral::I2c(bus) = &mut self.get_mut()[usize::from(pin)] else { return Err(ErrorKind::Other) };
        bus.transact(address, operations)
    }
}
