//! I2C buses.

use std::io;
use std::os::fd::AsRawFd as _;

use embedded_hal::i2c::{Error as _, ErrorKind, ErrorType, I2c, NoAcknowledgeSource, Operation};
use husk_engine::{Hardware, note_failure, note_warning};
use linux_embedded_hal::I2CError;
use linux_embedded_hal::i2cdev::core::{I2CMessage as _, I2CTransfer as _};
use linux_embedded_hal::i2cdev::linux::{LinuxI2CDevice, LinuxI2CError, LinuxI2CMessage};
use rustix::io::Errno;

use super::{smbus, with_path};
use crate::host::peripherals::config::I2cBus;

/// The request for an adapter's capabilities, and the bit for plain I2C, from `linux/i2c-dev.h` and `linux/i2c.h`.
const I2C_FUNCS: u16 = 0x0705;
const I2C_FUNC_I2C: libc::c_ulong = 1;

const ONLY_SMBUS: &str = "the adapter has only SMBus, which can write 33 bytes, read 1, or read 32 after writing 1; \
                          longer transactions need a bus with plain I2C";

/// Error for an address that a driver of the kernel has bound.
#[derive(Debug, thiserror::Error)]
#[error("a driver of the kernel holds the address {0:#04x}; unbind that driver")]
struct Held(u8);

pub(super) fn open(configuration: &I2cBus) -> Result<Hardware, String> {
    let mut device = LinuxI2CDevice::new(&configuration.path, 0).map_err(with_path(&configuration.path))?;
    let protocol = protocol(&device).map_err(with_path(&configuration.path))?;
    if let Protocol::Smbus = protocol {
        note_warning(&ONLY_SMBUS);
    }

    // Selecting an address sends nothing. The bus stays available for its other addresses.
    for &address in configuration.addresses.iter().flatten() {
        if device.set_slave_address(address.into()).is_err_and(|error| errno(&error) == Some(Errno::BUSY)) {
            note_warning(&Held(address));
        }
    }
    Ok(Hardware::i2c(Bus { device, protocol }, configuration.addresses.clone()))
}

/// The transactions that an adapter can perform.
enum Protocol {
    I2c,
    Smbus,
}

fn protocol(device: &LinuxI2CDevice) -> io::Result<Protocol> {
    let mut functions: libc::c_ulong = 0;
    // SAFETY: the request writes one `unsigned long`.
    if unsafe { libc::ioctl(device.as_raw_fd(), I2C_FUNCS.into(), &raw mut functions) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(if functions & I2C_FUNC_I2C == 0 { Protocol::Smbus } else { Protocol::I2c })
}

struct Bus {
    device: LinuxI2CDevice,
    protocol: Protocol,
}

fn errno(error: &LinuxI2CError) -> Option<Errno> {
    match error {
        LinuxI2CError::Errno(number) => Some(Errno::from_raw_os_error(*number)),
        LinuxI2CError::Io(error) => Errno::from_io_error(error),
    }
}

/// Maps an error according to the conventions of most adapter drivers.
fn to_kind(error: LinuxI2CError) -> ErrorKind {
    match errno(&error) {
        // About half of the adapter drivers report a NACK as EREMOTEIO.
        Some(Errno::REMOTEIO) => ErrorKind::NoAcknowledge(NoAcknowledgeSource::Unknown),
        Some(Errno::TIMEDOUT) => ErrorKind::Bus,
        Some(Errno::OPNOTSUPP) => other(&"the adapter cannot perform this transaction; use another bus"),
        _ => {
            let error = I2CError::from(error);
            if error.kind() == ErrorKind::Other { other(&error) } else { error.kind() }
        }
    }
}

fn other(cause: &dyn std::fmt::Display) -> ErrorKind {
    note_failure(cause);
    ErrorKind::Other
}

impl ErrorType for Bus {
    type Error = ErrorKind;
}

impl I2c for Bus {
    fn transaction(&mut self, address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind> {
        self.device.set_slave_address(address.into()).map_err(|error| match errno(&error) {
            Some(Errno::BUSY) => other(&Held(address)),
            _ => to_kind(error),
        })?;

        if let Protocol::Smbus = self.protocol {
            return smbus::transaction(&mut self.device, operations).map_err(|error| match error {
                smbus::Error::Adapter(error) => to_kind(error),
                smbus::Error::Short => other(&"the adapter has returned too few bytes"),
                smbus::Error::Inexpressible => other(&ONLY_SMBUS),
            });
        }

        let messages = operations.iter_mut().map(|operation| match operation {
            Operation::Read(buffer) => LinuxI2CMessage::read(buffer),
            Operation::Write(data) => LinuxI2CMessage::write(data),
        });
        self.device.transfer(&mut Vec::from_iter(messages)).map(drop).map_err(to_kind)
    }
}
