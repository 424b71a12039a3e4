//! Devices on SPI buses.

use std::io;
use std::os::fd::AsRawFd as _;

use embedded_hal::spi::{ErrorKind, ErrorType, Operation, SpiDevice};
use husk_engine::{Hardware, note_failure};
use linux_embedded_hal::SpidevDevice;
use linux_embedded_hal::spidev::{SpiModeFlags, SpidevOptions};
use rustix::io::Errno;

use super::with_path;
use crate::host::peripherals::config::SpiChip;
use crate::host::peripherals::spi_buffer;

/// Maximum delay of one transfer, in microseconds.
const MAX_DELAY_US: u32 = u16::MAX as u32;

/// The requests that read the mode and the maximum rate, from `linux/spi/spidev.h`.
const SPI_IOC_RD_MODE: u32 = 0x8001_6b01;
const SPI_IOC_RD_MAX_SPEED_HZ: u32 = 0x8004_6b04;

/// The reason why a device cannot be used with its settings.
#[derive(Debug, thiserror::Error)]
enum SetupError {
    #[error("the controller does not support the configured {0}; change it, or use another controller")]
    Unsupported(&'static str),
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(super) fn open(configuration: &SpiChip) -> Result<Hardware, String> {
    let mut device = SpidevDevice::open(&configuration.path).map_err(with_path(&configuration.path))?;
    configure(&mut device, configuration).map_err(with_path(&configuration.path))?;
    Ok(Hardware::spi(RoundedUpDelays(Spidev(device))))
}

/// Applies each setting and reads it back.
fn configure(device: &mut SpidevDevice, configuration: &SpiChip) -> Result<(), SetupError> {
    let mode = mode(configuration);
    let mode_fields = if configuration.lsb_first { "mode with lsbFirst" } else { "mode" };
    let hertz = configuration.max_speed_hz;

    for (field, options) in [
        ("word size of 8 bits", SpidevOptions::new().bits_per_word(8).build()),
        ("maxSpeedHz", SpidevOptions::new().max_speed_hz(hertz).build()),
        (mode_fields, SpidevOptions::new().mode(mode).build()),
    ] {
        device.configure(&options).map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::INVAL) => SetupError::Unsupported(field),
            _ => error.into(),
        })?;
    }

    // A controller may add bits of its own, such as the polarity of the chip select.
    let [wanted, ..] = mode.bits().to_le_bytes();
    let actual = SpiModeFlags::from_bits_retain(read_setting(device, SPI_IOC_RD_MODE, wanted)?.into());
    if actual & (SpiModeFlags::SPI_MODE_3 | SpiModeFlags::SPI_LSB_FIRST) != mode {
        return Err(SetupError::Unsupported(mode_fields));
    }

    // The rate is an upper limit, so a lower one is no fault.
    if read_setting(device, SPI_IOC_RD_MAX_SPEED_HZ, hertz)? > hertz {
        return Err(SetupError::Unsupported("maxSpeedHz"));
    }
    Ok(())
}

/// Returns the value that a request writes over `value`.
fn read_setting<T: Into<u32>>(device: &SpidevDevice, request: u32, mut value: T) -> io::Result<T> {
    assert_eq!((request >> 16 & 0x3fff) as usize, size_of::<T>(), "the size in the request");

    // SAFETY: the request writes an integer of the size that it encodes.
    if unsafe { libc::ioctl(device.as_raw_fd(), request as _, &raw mut value) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(value)
}

/// A device that notes the causes of its errors.
struct Spidev(SpidevDevice);

impl ErrorType for Spidev {
    type Error = ErrorKind;
}

impl SpiDevice for Spidev {
    fn transaction(&mut self, operations: &mut [Operation<'_, u8>]) -> Result<(), ErrorKind> {
        let Err(error) = self.0.transaction(operations) else { return Ok(()) };

        // Several calls would not do: another chip's transfer could come between them, and end the selection.
        match Errno::from_io_error(error.inner()) {
            Some(Errno::MSGSIZE) => note_failure(&format_args!(
                "the transaction is larger than the kernel's buffer; add spidev.bufsiz={} to its command line",
                spi_buffer::needed(operations).next_power_of_two()
            )),
            Some(Errno::INVAL) => note_failure(
                &"the controller refuses the transaction; raise maxSpeedHz to its minimum, or check that it is full-duplex",
            ),
            _ => note_failure(&error),
        }
        Err(ErrorKind::Other)
    }
}

fn mode(configuration: &SpiChip) -> SpiModeFlags {
    let mut mode = match configuration.mode {
        0 => SpiModeFlags::SPI_MODE_0,
        1 => SpiModeFlags::SPI_MODE_1,
        2 => SpiModeFlags::SPI_MODE_2,
        _ => SpiModeFlags::SPI_MODE_3,
    };
    // The kernel stores the bit order in the mode. If it is set separately, writing the mode resets it.
    mode.set(SpiModeFlags::SPI_LSB_FIRST, configuration.lsb_first);
    mode
}

/// A wrapper that never delays for less than requested. linux-embedded-hal rounds delays down and truncates them to the
/// maximum of one transfer.
struct RoundedUpDelays<D>(D);

impl<D: ErrorType> ErrorType for RoundedUpDelays<D> {
    type Error = D::Error;
}

impl<D: SpiDevice> SpiDevice for RoundedUpDelays<D> {
    fn transaction(&mut self, operations: &mut [Operation<'_, u8>]) -> Result<(), D::Error> {
        let mut pieces = Vec::new();
        for operation in operations {
            let last = match operation {
                Operation::Read(buffer) => Operation::Read(buffer),
                Operation::Write(data) => Operation::Write(data),
                Operation::Transfer(buffer, data) => Operation::Transfer(buffer, data),
                Operation::TransferInPlace(data) => Operation::TransferInPlace(data),
                Operation::DelayNs(ns) => {
                    let mut us = ns.div_ceil(1000);
                    while us > MAX_DELAY_US {
                        pieces.push(Operation::DelayNs(MAX_DELAY_US * 1000));
                        us -= MAX_DELAY_US;
                    }
                    Operation::DelayNs(us * 1000)
                }
            };
            pieces.push(last);
        }
        self.0.transaction(&mut pieces)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[test]
    fn bit_order_is_part_of_the_mode() {
        for (mode, lsb_first, bits) in [(0, false, 0), (3, false, 0x03), (0, true, 0x08), (2, true, 0x0a)] {
            let chip = SpiChip { path: "/dev/spidev0.0".into(), max_speed_hz: 1, mode, lsb_first };
            assert_eq!(super::mode(&chip).bits(), bits);
        }
    }

    /// A fake device that sums the delays passed to the kernel, in microseconds, and returns the sum so far for a read.
    struct Kernel(u32);

    impl ErrorType for Kernel {
        type Error = Infallible;
    }

    impl SpiDevice for Kernel {
        fn transaction(&mut self, operations: &mut [Operation<'_, u8>]) -> Result<(), Infallible> {
            for operation in operations {
                match operation {
                    Operation::DelayNs(ns) => self.0 += (*ns / 1000).min(65_535),
                    Operation::Read(buffer) => buffer.copy_from_slice(&self.0.to_ne_bytes()),
                    _ => {}
                }
            }
            Ok(())
        }
    }

    #[test]
    fn delays_are_never_shorter_than_requested() {
        for (ns, us) in [(0, 0), (1999, 2), (65_535_000, 65_535), (65_535_001, 65_536), (u32::MAX, 4_294_968)] {
            let mut waited = [0xff; 4];
            let Ok(()) =
                RoundedUpDelays(Kernel(0)).transaction(&mut [Operation::DelayNs(ns), Operation::Read(&mut waited)]);
            assert_eq!(u32::from_ne_bytes(waited), us, "{ns}");
        }
    }
}
