//! Simulated I2C buses and SPI devices.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use embedded_hal::i2c::{self, I2c, NoAcknowledgeSource};
use embedded_hal::spi::{self, SpiDevice};
use husk_engine::Hardware;
use husk_util::hex;

use super::Endpoint;
use super::link::{self, Failure, Link};
use super::wire::transfer_time;
use crate::host::peripherals::config::{I2cBus, SpiChip};
use crate::host::peripherals::spi_buffer::{self, extent};

/// The default clock rate of an I2C adapter, and the bits of a byte with its acknowledgement.
const I2C_HERTZ: u32 = 100_000;
const I2C_BITS_PER_BYTE: usize = 9;
/// The `spidev.bufsiz` of Husk's kits.
const SPI_BUFFER: usize = 65_536;

pub(super) fn open_i2c(endpoint: &Endpoint, configuration: &I2cBus) -> Result<Hardware, String> {
    Ok(Hardware::i2c(Bus(endpoint.connect(None)?), configuration.addresses.clone()))
}

pub(super) fn open_spi(endpoint: &Endpoint, configuration: &SpiChip) -> Result<Hardware, String> {
    Ok(Hardware::spi(Chip { link: endpoint.connect(None)?, hertz: configuration.max_speed_hz }))
}

/// Decodes a reply that must have `length` bytes.
fn reply_data(link: &Link, reply: &str, length: usize) -> Result<std::vec::IntoIter<u8>, Failure> {
    let data = link::bytes(reply).filter(|data| data.len() == length).map(Vec::into_iter);
    data.ok_or_else(|| link.reject_reply(reply, &format!("`ok` and {length} bytes, as two hexadecimal digits each")))
}

fn fill(buffer: &mut [u8], data: &mut std::vec::IntoIter<u8>) {
    buffer.iter_mut().zip(data).for_each(|(place, byte)| *place = byte);
}

struct Bus(Arc<Link>);

impl i2c::ErrorType for Bus {
    type Error = i2c::ErrorKind;
}

impl I2c for Bus {
    fn transaction(&mut self, address: u8, operations: &mut [i2c::Operation<'_>]) -> Result<(), i2c::ErrorKind> {
        if operations.is_empty() {
            self.0.report("Linux refuses an I2C transaction without a read or a write");
            return Err(i2c::ErrorKind::Other);
        }

        let mut request = format!("i2c {address:02x}");
        let mut read = 0;
        let mut written = 0;
        for operation in &*operations {
            let _ = match operation {
                i2c::Operation::Read(buffer) => {
                    read += buffer.len();
                    write!(request, " r{}", buffer.len())
                }
                i2c::Operation::Write(data) => {
                    written += data.len();
                    write!(request, " w{}", hex(data))
                }
            };
        }

        let data = self.0.call(&request).and_then(|reply| reply_data(&self.0, &reply, read));
        let mut data = data.map_err(i2c_error)?;
        std::thread::sleep(transfer_time((operations.len() + read + written) * I2C_BITS_PER_BYTE, I2C_HERTZ));

        for operation in operations {
            if let i2c::Operation::Read(buffer) = operation {
                fill(buffer, &mut data);
            }
        }
        Ok(())
    }
}

fn i2c_error(failure: Failure) -> i2c::ErrorKind {
    let Failure::Refused(cause) = failure else { return i2c::ErrorKind::Other };

    match cause.as_str() {
        // Many adapters, such as a Raspberry Pi's, do not report which byte was refused.
        "nack" => i2c::ErrorKind::NoAcknowledge(NoAcknowledgeSource::Unknown),
        "bus" => i2c::ErrorKind::Bus,
        "arbitration" => i2c::ErrorKind::ArbitrationLoss,
        _ => i2c::ErrorKind::Other,
    }
}

struct Chip {
    link: Arc<Link>,
    hertz: u32,
}

impl spi::ErrorType for Chip {
    type Error = spi::ErrorKind;
}

impl SpiDevice for Chip {
    fn transaction(&mut self, operations: &mut [spi::Operation<'_, u8>]) -> Result<(), spi::ErrorKind> {
        let mut sent = Vec::new();
        let mut delays = Duration::ZERO;
        for operation in &*operations {
            let (data, read) = extent(operation);

            // A controller sends zeros while it only reads.
            sent.extend_from_slice(data);
            sent.resize(sent.len() + read.saturating_sub(data.len()), 0);
            if let spi::Operation::DelayNs(ns) = operation {
                delays += Duration::from_nanos((*ns).into());
            }
        }

        let needed = spi_buffer::needed(operations);
        if needed > SPI_BUFFER {
            self.link.report(&format!("the transaction needs {needed} bytes, but spidev.bufsiz is {SPI_BUFFER}"));
            return Err(spi::ErrorKind::Other);
        }

        let reply = self.link.call(format!("spi {}", hex(&sent)).trim_end()).map_err(|_| spi::ErrorKind::Other)?;
        let reads_nothing = operations.iter().all(|operation| extent(operation).1 == 0);
        let length = if reads_nothing && reply.is_empty() { 0 } else { sent.len() };
        let mut received = reply_data(&self.link, &reply, length).map_err(|_| spi::ErrorKind::Other)?;
        std::thread::sleep(delays + transfer_time(8 * sent.len(), self.hertz));

        for operation in operations {
            let (data, read) = extent(operation);
            let unread = data.len().saturating_sub(read);
            if let spi::Operation::Read(buffer)
            | spi::Operation::Transfer(buffer, _)
            | spi::Operation::TransferInPlace(buffer) = operation
            {
                fill(buffer, &mut received);
            }
            received.by_ref().take(unread).for_each(drop);
        }
        Ok(())
    }
}
