//! An I2C controller in software, on two open-drain pins.
//!
//! The HALs' blocking drivers for the chips' own controllers wait without a timeout, so a device that holds a line low
//! would stop all pods. Here every wait is limited, and a stuck bus is cleared before each transaction.

use embedded_hal::i2c::{ErrorKind, ErrorType, I2c, NoAcknowledgeSource, Operation};

/// Half of a clock period at 100 kHz, in microseconds.
pub const HALF_PERIOD_MICROS: u32 = 5;
/// Number of half periods, 100 ms, for which devices may stretch the clock in one transaction.
const MAX_STRETCH: u32 = 100_000 / HALF_PERIOD_MICROS;
/// Number of half periods, 1 ms, after which a clock line that is low before a transaction counts as stuck.
const MAX_IDLE_STRETCH: u32 = 1_000 / HALF_PERIOD_MICROS;

/// The two lines of a bus. Setting a line high releases it, and a device may still hold it low.
pub trait Lines {
    /// Sets the clock line.
    fn set_clock(&mut self, is_high: bool);
    /// Sets the data line.
    fn set_data(&mut self, is_high: bool);
    /// Returns whether the clock line is high.
    fn clock(&self) -> bool;
    /// Returns whether the data line is high.
    fn data(&self) -> bool;
    /// Waits for at least [`HALF_PERIOD_MICROS`].
    fn wait(&mut self);
}

/// The only controller on its bus. The clock line is released between any two bits.
pub struct Controller<L> {
    lines: L,
    /// Number of half periods for which the clock may still be stretched.
    stretch: u32,
}

impl<L: Lines> Controller<L> {
    /// Returns the controller of these lines.
    pub fn new(lines: L) -> Self {
        Self { lines, stretch: 0 }
    }

    /// Generates one clock pulse with the given data level, and returns the level of the data line.
    fn bit(&mut self, is_high: bool) -> Result<bool, ErrorKind> {
        self.lines.set_clock(false);
        self.lines.set_data(is_high);
        self.lines.wait();
        self.lines.set_clock(true);
        while !self.lines.clock() {
            self.stretch = self.stretch.checked_sub(1).ok_or(ErrorKind::Bus)?;
            self.lines.wait();
        }
        self.lines.wait();
        Ok(self.lines.data())
    }

    /// Makes the bus idle. A device that was interrupted in the middle of a byte releases the data line within nine clock
    /// pulses, and the next start condition resets it.
    fn clear(&mut self) -> Result<(), ErrorKind> {
        self.stretch = MAX_IDLE_STRETCH;
        for _ in 0..9 {
            if self.lines.clock() && self.lines.data() {
                break;
            }
            self.bit(true)?;
        }
        self.stretch = MAX_STRETCH;
        Ok(())
    }

    fn start(&mut self) -> Result<(), ErrorKind> {
        if !self.lines.data() {
            return Err(ErrorKind::Bus);
        }
        self.lines.set_data(false);
        self.lines.wait();
        Ok(())
    }

    fn stop(&mut self) -> Result<(), ErrorKind> {
        let clocked = self.bit(false);
        self.lines.set_data(true);
        self.lines.wait();
        clocked?;
        // A device that holds the data line low would otherwise appear to have sent zeros.
        if self.lines.data() { Ok(()) } else { Err(ErrorKind::Bus) }
    }

    fn send(&mut self, byte: u8, source: NoAcknowledgeSource) -> Result<(), ErrorKind> {
        for shift in (0..8).rev() {
            let is_high = (byte >> shift) & 1 == 1;
            if self.bit(is_high)? != is_high {
                return Err(ErrorKind::ArbitrationLoss);
            }
        }
        if self.bit(true)? { Err(ErrorKind::NoAcknowledge(source)) } else { Ok(()) }
    }

    fn receive(&mut self, is_last: bool) -> Result<u8, ErrorKind> {
        let mut byte = 0;
        for _ in 0..8 {
            byte = (byte << 1) | u8::from(self.bit(true)?);
        }
        self.bit(is_last)?;
        Ok(byte)
    }

    /// Performs the operations. Adjacent ones of the same direction share a start condition, as embedded-hal specifies.
    fn transfer(&mut self, address: u8, mut operations: &mut [Operation<'_>]) -> Result<(), ErrorKind> {
        let mut was_read = None;
        while let Some((operation, rest)) = operations.split_first_mut() {
            let is_read = matches!(operation, Operation::Read(_));
            if was_read != Some(is_read) {
                if was_read.is_some() {
                    self.bit(true)?;
                }
                self.start()?;
                self.send((address << 1) | u8::from(is_read), NoAcknowledgeSource::Address)?;
            }
            match operation {
                Operation::Write(bytes) => {
                    bytes.iter().try_for_each(|byte| self.send(*byte, NoAcknowledgeSource::Data))?;
                }
                Operation::Read(bytes) => {
                    let (length, ends_reading) = (bytes.len(), !matches!(rest.first(), Some(Operation::Read(_))));
                    for (index, byte) in bytes.iter_mut().enumerate() {
                        *byte = self.receive(ends_reading && index + 1 == length)?;
                    }
                }
            }
            was_read = Some(is_read);
            operations = rest;
        }
        Ok(())
    }
}

impl<L> ErrorType for Controller<L> {
    type Error = ErrorKind;
}

impl<L: Lines> I2c for Controller<L> {
    fn transaction(&mut self, address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind> {
        if operations.is_empty() {
            return Ok(());
        }
        self.clear()?;
        let transferred = self.transfer(address, operations);
        let stopped = self.stop();
        transferred.and(stopped)
    }
}
