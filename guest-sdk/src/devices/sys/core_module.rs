//! Peripheral backend for core modules (wasm32-wasip1), which uses the imports that `include/husk-devices.h` declares
//! for C.

#[path = "core_module_can.rs"]
pub(crate) mod can;

use alloc::borrow::ToOwned as _;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use embedded_hal::i2c::{ErrorKind as I2cKind, NoAcknowledgeSource, Operation as I2cOperation};
use embedded_hal::spi::{ErrorKind as SpiKind, Operation as SpiOperation};

use crate::devices::{AdcError, Edge, I2cError, OpenErrorKind, PinError, PwmError, Sample, SerialError, SpiError};
use crate::sys::milliseconds;

/// Host functions.
mod node {
    #[link(wasm_import_module = "husk:devices")]
    unsafe extern "C" {
        pub(super) fn names(at: *mut u8, length: usize) -> i32;
        pub(super) fn open(kind: i32, name: *const u8, length: usize) -> i32;
        pub(super) safe fn close(handle: i32) -> i32;
        pub(super) safe fn gpio_get(handle: i32) -> i32;
        pub(super) safe fn gpio_set(handle: i32, is_active: i32) -> i32;
        pub(super) safe fn gpio_edge(handle: i32, timeout_ms: i64) -> i32;
        pub(super) fn i2c_transaction(handle: i32, address: i32, steps: *const super::Step, count: usize) -> i32;
        pub(super) fn spi_transaction(handle: i32, steps: *const super::Step, count: usize) -> i32;
        pub(super) safe fn pwm_max(handle: i32) -> i32;
        pub(super) safe fn pwm_set(handle: i32, duty: i32) -> i32;
        pub(super) fn adc_read(handle: i32, at: *mut super::Measured) -> i32;
        pub(super) fn serial_read(handle: i32, at: *mut u8, length: usize, timeout_ms: i64) -> i32;
        pub(super) fn serial_write(handle: i32, at: *const u8, length: usize) -> i32;
    }
}

/// Error codes returned by the host functions.
mod failure {
    pub(super) const WRONG_DIRECTION: i32 = -2;
    pub(super) const NO_EDGES: i32 = -4;
    pub(super) const ALREADY_WATCHED: i32 = -5;
    pub(super) const NOT_ALLOWED: i32 = -6;
    pub(super) const TOO_LONG: i32 = -7;
    pub(super) const OUT_OF_RANGE: i32 = -8;
    pub(super) const CLOSED: i32 = -9;
    pub(super) const BUS: i32 = -10;
    pub(super) const ARBITRATION_LOSS: i32 = -11;
    pub(super) const NO_ACKNOWLEDGE_ADDRESS: i32 = -12;
    pub(super) const NO_ACKNOWLEDGE_DATA: i32 = -13;
    pub(super) const NO_ACKNOWLEDGE: i32 = -14;
    pub(super) const OVERRUN: i32 = -15;
    pub(super) const MODE_FAULT: i32 = -16;
    pub(super) const FRAME_FORMAT: i32 = -17;
    pub(super) const CHIP_SELECT_FAULT: i32 = -18;
    pub(super) const BUS_OFF: i32 = -20;
    pub(super) const QUEUE_FULL: i32 = -21;
    pub(super) const NO_FD: i32 = -22;
}

/// One operation of an I2C or SPI transaction.
#[repr(C)]
struct Step {
    /// Kind of operation: `READ`, `WRITE`, `TRANSFER` or `DELAY`.
    what: u32,
    /// Address of the buffer. Null for a delay.
    at: *mut u8,
    /// Length in bytes, or the duration in nanoseconds for a delay.
    length: u32,
}

const READ: u32 = 0;
const WRITE: u32 = 1;
const TRANSFER: u32 = 2;
const DELAY: u32 = 3;

/// An ADC sample, in the layout that the host writes.
#[repr(C)]
#[derive(Default)]
struct Measured {
    raw: i32,
    /// Padding that aligns `scaled`.
    nothing: u32,
    scaled: f64,
}

/// Converts a host function's return value to a `Result`. Negative values are error codes.
fn answer<E>(answer: i32, error: impl FnOnce(i32) -> E) -> Result<u32, E> {
    u32::try_from(answer).map_err(|_| error(answer))
}

fn pin_error(code: i32) -> PinError {
    match code {
        failure::NO_EDGES => PinError::NoEdges,
        failure::ALREADY_WATCHED => PinError::AlreadyWatched,
        _ => PinError::Other,
    }
}

fn i2c_error(code: i32) -> I2cError {
    I2cError::Kind(match code {
        failure::NOT_ALLOWED => return I2cError::NotAllowed,
        failure::TOO_LONG => return I2cError::TooLong,
        failure::BUS => I2cKind::Bus,
        failure::ARBITRATION_LOSS => I2cKind::ArbitrationLoss,
        failure::NO_ACKNOWLEDGE_ADDRESS => I2cKind::NoAcknowledge(NoAcknowledgeSource::Address),
        failure::NO_ACKNOWLEDGE_DATA => I2cKind::NoAcknowledge(NoAcknowledgeSource::Data),
        failure::NO_ACKNOWLEDGE => I2cKind::NoAcknowledge(NoAcknowledgeSource::Unknown),
        failure::OVERRUN => I2cKind::Overrun,
        _ => I2cKind::Other,
    })
}

fn spi_error(code: i32) -> SpiError {
    SpiError::Kind(match code {
        failure::TOO_LONG => return SpiError::TooLong,
        failure::OVERRUN => SpiKind::Overrun,
        failure::MODE_FAULT => SpiKind::ModeFault,
        failure::FRAME_FORMAT => SpiKind::FrameFormat,
        failure::CHIP_SELECT_FAULT => SpiKind::ChipSelectFault,
        _ => SpiKind::Other,
    })
}

fn pwm_error(code: i32) -> PwmError {
    if code == failure::OUT_OF_RANGE { PwmError::OutOfRange } else { PwmError::Other }
}

fn serial_error(code: i32) -> SerialError {
    if code == failure::CLOSED { SerialError::Closed } else { SerialError::Other }
}

pub(crate) fn names() -> Vec<String> {
    let mut text = Vec::new();
    loop {
        // SAFETY: the host writes at most `text.len()` bytes to the buffer.
        let length = unsafe { node::names(text.as_mut_ptr(), text.len()) };
        match usize::try_from(length) {
            Ok(length) if length > text.len() => text.resize(length, 0),
            Ok(length) => {
                text.truncate(length);
                return String::from_utf8_lossy(&text).lines().map(str::to_owned).collect();
            }
            Err(_) => return Vec::new(),
        }
    }
}

/// Handle to an open peripheral of any kind.
#[derive(Debug)]
struct Handle(i32);

impl Handle {
    /// Opens a peripheral. `kind` is 0 for an output pin, 1 for an input pin, 2 for I2C, 3 for SPI, 4 for PWM, 5 for
    /// ADC, 6 for a serial port and 7 for CAN.
    fn open(kind: i32, name: &str) -> Result<Self, OpenErrorKind> {
        // SAFETY: the host only reads `name`.
        let handle = unsafe { node::open(kind, name.as_ptr(), name.len()) };
        match handle {
            failure::WRONG_DIRECTION => Err(OpenErrorKind::WrongDirection),
            ..0 => Err(OpenErrorKind::NotClaimed),
            handle => Ok(Self(handle)),
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        node::close(self.0);
    }
}

#[derive(Debug)]
pub(crate) struct Output(Handle);

impl Output {
    pub(crate) fn open(name: &str) -> Result<Self, OpenErrorKind> {
        Handle::open(0, name).map(Self)
    }

    pub(crate) fn set(&self, is_active: bool) -> Result<(), PinError> {
        answer(node::gpio_set(self.0.0, i32::from(is_active)), pin_error).map(drop)
    }

    pub(crate) fn get(&self) -> Result<bool, PinError> {
        Ok(answer(node::gpio_get(self.0.0), pin_error)? != 0)
    }
}

#[derive(Debug)]
pub(crate) struct Input(Handle);

impl Input {
    pub(crate) fn open(name: &str) -> Result<Self, OpenErrorKind> {
        Handle::open(1, name).map(Self)
    }

    pub(crate) fn get(&self) -> Result<bool, PinError> {
        Ok(answer(node::gpio_get(self.0.0), pin_error)? != 0)
    }

    pub(crate) fn edge(&self, timeout: Option<Duration>) -> Result<Option<Edge>, PinError> {
        Ok(match answer(node::gpio_edge(self.0.0, milliseconds(timeout)), pin_error)? {
            0 => None,
            1 => Some(Edge::Rising),
            _ => Some(Edge::Falling),
        })
    }
}

/// Returns the length of a buffer, saturated to `u32::MAX`, which exceeds the limit of every node.
fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}

#[derive(Debug)]
pub(crate) struct Bus(Handle);

impl Bus {
    pub(crate) fn open(name: &str) -> Result<Self, OpenErrorKind> {
        Handle::open(2, name).map(Self)
    }

    pub(crate) fn transaction(&self, address: u8, operations: &mut [I2cOperation<'_>]) -> Result<(), I2cError> {
        let steps: Vec<Step> = operations
            .iter_mut()
            .map(|operation| match operation {
                I2cOperation::Read(buffer) => Step { what: READ, length: length(buffer), at: buffer.as_mut_ptr() },
                I2cOperation::Write(data) => Step { what: WRITE, length: length(data), at: data.as_ptr().cast_mut() },
            })
            .collect();
        // SAFETY: the host writes only to the buffers of read operations, and only during the call.
        let done = unsafe { node::i2c_transaction(self.0.0, address.into(), steps.as_ptr(), steps.len()) };
        answer(done, i2c_error).map(drop)
    }
}

/// An SPI device with its own chip select.
#[derive(Debug)]
pub(crate) struct Selected(Handle);

impl Selected {
    pub(crate) fn open(name: &str) -> Result<Self, OpenErrorKind> {
        Handle::open(3, name).map(Self)
    }

    pub(crate) fn transaction(&self, operations: &mut [SpiOperation<'_, u8>]) -> Result<(), SpiError> {
        // The host transfers in place, so separate read and write buffers go through a temporary one as long as the
        // longer of the two.
        let mut both: Vec<Vec<u8>> = operations
            .iter()
            .map(|operation| match operation {
                SpiOperation::Transfer(read, write) => {
                    let mut both = write.to_vec();
                    both.resize(read.len().max(write.len()), 0);
                    both
                }
                _ => Vec::new(),
            })
            .collect();
        let steps: Vec<Step> = operations
            .iter_mut()
            .zip(&mut both)
            .map(|(operation, both)| match operation {
                SpiOperation::Read(buffer) => Step { what: READ, length: length(buffer), at: buffer.as_mut_ptr() },
                SpiOperation::Write(data) => Step { what: WRITE, length: length(data), at: data.as_ptr().cast_mut() },
                SpiOperation::Transfer(..) => Step { what: TRANSFER, length: length(both), at: both.as_mut_ptr() },
                SpiOperation::TransferInPlace(data) => {
                    Step { what: TRANSFER, length: length(data), at: data.as_mut_ptr() }
                }
                SpiOperation::DelayNs(ns) => Step { what: DELAY, length: *ns, at: core::ptr::null_mut() },
            })
            .collect();
        // SAFETY: the host writes only to the buffers of read and transfer operations, and only during the call.
        let done = unsafe { node::spi_transaction(self.0.0, steps.as_ptr(), steps.len()) };
        answer(done, spi_error)?;
        for (operation, both) in operations.iter_mut().zip(&both) {
            if let SpiOperation::Transfer(read, _) = operation {
                read.copy_from_slice(&both[..read.len()]);
            }
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Channel(Handle);

impl Channel {
    pub(crate) fn open(name: &str) -> Result<Self, OpenErrorKind> {
        Handle::open(4, name).map(Self)
    }

    pub(crate) fn max(&self) -> Result<u16, PwmError> {
        let max = answer(node::pwm_max(self.0.0), pwm_error)?;
        Ok(u16::try_from(max).unwrap_or(u16::MAX))
    }

    pub(crate) fn set(&self, duty: u16) -> Result<(), PwmError> {
        answer(node::pwm_set(self.0.0, duty.into()), pwm_error).map(drop)
    }
}

/// An ADC channel.
#[derive(Debug)]
pub(crate) struct Converter(Handle);

impl Converter {
    pub(crate) fn open(name: &str) -> Result<Self, OpenErrorKind> {
        Handle::open(5, name).map(Self)
    }

    pub(crate) fn read(&self) -> Result<Sample, AdcError> {
        let mut measured = Measured::default();
        // SAFETY: the host writes one value of this type.
        let done = unsafe { node::adc_read(self.0.0, &raw mut measured) };
        answer(done, |_| AdcError)?;
        Ok(Sample { raw: measured.raw, scaled: measured.scaled })
    }
}

#[derive(Debug)]
pub(crate) struct Port(Handle);

impl Port {
    pub(crate) fn open(name: &str) -> Result<Self, OpenErrorKind> {
        Handle::open(6, name).map(Self)
    }

    pub(crate) fn read(&self, buffer: &mut [u8], timeout: Option<Duration>) -> Result<usize, SerialError> {
        // SAFETY: the host writes at most `buffer.len()` bytes to the buffer.
        let read = unsafe { node::serial_read(self.0.0, buffer.as_mut_ptr(), buffer.len(), milliseconds(timeout)) };
        Ok(answer(read, serial_error)? as usize)
    }

    pub(crate) fn write(&self, data: &[u8]) -> Result<(), SerialError> {
        // SAFETY: the host reads `data.len()` bytes from the buffer.
        let done = unsafe { node::serial_write(self.0.0, data.as_ptr(), data.len()) };
        answer(done, serial_error).map(drop)
    }
}
