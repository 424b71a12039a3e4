//! I2C buses.

use embedded_hal::i2c::{Error, ErrorKind, ErrorType, I2c, NoAcknowledgeSource, Operation};
use husk_engine::Hardware;
use linux_embedded_hal::i2cdev::linux::LinuxI2CError;
use linux_embedded_hal::{I2CError, I2cdev};
use rustix::io::Errno;

use super::with_path;
use crate::host::peripherals::config::I2cBus;

pub(super) fn open(configuration: &I2cBus) -> Result<Hardware, String> {
    let bus = I2cdev::new(&configuration.path).map_err(with_path(&configuration.path))?;
    Ok(Hardware::i2c(Bus(bus), configuration.addresses.clone()))
}

/// An I2C bus that maps errno values according to the conventions of most adapter drivers.
struct Bus(I2cdev);

#[derive(Debug)]
struct Failed(I2CError);

impl Error for Failed {
    fn kind(&self) -> ErrorKind {
        let number = match self.0.inner() {
            LinuxI2CError::Errno(number) => Some(*number),
            LinuxI2CError::Io(error) => error.raw_os_error(),
        };
        let is = |errno: Errno| number == Some(errno.raw_os_error());
        if is(Errno::REMOTEIO) {
            // About half of the adapter drivers report a NACK as EREMOTEIO.
            ErrorKind::NoAcknowledge(NoAcknowledgeSource::Unknown)
        } else if is(Errno::TIMEDOUT) {
            ErrorKind::Bus
        } else {
            self.0.kind()
        }
    }
}

impl ErrorType for Bus {
    type Error = Failed;
}

impl I2c for Bus {
    fn transaction(&mut self, address: u8, operations: &mut [Operation<'_>]) -> Result<(), Failed> {
        I2c::<u8>::transaction(&mut self.0, address, operations).map_err(Failed)
    }
}
