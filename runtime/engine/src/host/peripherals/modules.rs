//! Peripherals for core modules: the functions of the import module `husk:devices`, which
//! guest-sdk/include/husk-devices.h declares for C.
//!
//! Each function returns a non-negative result or one of the negative error codes below.

mod can;

use std::ops::Range;
use std::time::Duration;

use wasmtime::component::Resource;
use wasmtime::{Caller, Memory};
use wasmtime_wasi::p2::Pollable as _;

use super::PeripheralsView;
use super::bindings::{claims, gpio, i2c, pwm, serial, spi};
use super::can::OpenBus;
use super::gpio::{InPin, OutPin, Watch};
use super::{adc, i2c as i2c_bus, pwm as pwm_channel, serial as serial_port, spi as spi_device};
use crate::host::abi::memory_of;

/// Module name of the imports.
const MODULE: &str = "husk:devices";

/// Error codes returned to the guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
enum Failure {
    NotClaimed = -1,
    WrongDirection = -2,
    /// The handle is invalid or refers to another kind of peripheral, or an argument is invalid.
    Invalid = -3,
    NoEdges = -4,
    AlreadyWatched = -5,
    NotAllowed = -6,
    TooLong = -7,
    OutOfRange = -8,
    Closed = -9,
    Bus = -10,
    ArbitrationLoss = -11,
    NoAcknowledgeAddress = -12,
    NoAcknowledgeData = -13,
    NoAcknowledge = -14,
    Overrun = -15,
    ModeFault = -16,
    FrameFormat = -17,
    ChipSelectFault = -18,
    Other = -19,
    BusOff = -20,
    QueueFull = -21,
    NoFd = -22,
}

impl From<claims::OpenError> for Failure {
    fn from(error: claims::OpenError) -> Self {
        match error {
            claims::OpenError::NotClaimed => Self::NotClaimed,
            claims::OpenError::WrongDirection => Self::WrongDirection,
        }
    }
}

impl From<gpio::ErrorCode> for Failure {
    fn from(error: gpio::ErrorCode) -> Self {
        match error {
            gpio::ErrorCode::NoEdges => Self::NoEdges,
            gpio::ErrorCode::AlreadyWatched => Self::AlreadyWatched,
            gpio::ErrorCode::Other => Self::Other,
        }
    }
}

impl From<i2c::ErrorCode> for Failure {
    fn from(error: i2c::ErrorCode) -> Self {
        match error {
            i2c::ErrorCode::Bus => Self::Bus,
            i2c::ErrorCode::ArbitrationLoss => Self::ArbitrationLoss,
            i2c::ErrorCode::NoAcknowledge(i2c::NoAcknowledgeSource::Address) => Self::NoAcknowledgeAddress,
            i2c::ErrorCode::NoAcknowledge(i2c::NoAcknowledgeSource::Data) => Self::NoAcknowledgeData,
            i2c::ErrorCode::NoAcknowledge(i2c::NoAcknowledgeSource::Unknown) => Self::NoAcknowledge,
            i2c::ErrorCode::Overrun => Self::Overrun,
            i2c::ErrorCode::NotAllowed => Self::NotAllowed,
            i2c::ErrorCode::TooLong => Self::TooLong,
            i2c::ErrorCode::Other => Self::Other,
        }
    }
}

impl From<spi::ErrorCode> for Failure {
    fn from(error: spi::ErrorCode) -> Self {
        match error {
            spi::ErrorCode::Overrun => Self::Overrun,
            spi::ErrorCode::ModeFault => Self::ModeFault,
            spi::ErrorCode::FrameFormat => Self::FrameFormat,
            spi::ErrorCode::ChipSelectFault => Self::ChipSelectFault,
            spi::ErrorCode::TooLong => Self::TooLong,
            spi::ErrorCode::Other => Self::Other,
        }
    }
}

impl From<pwm::ErrorCode> for Failure {
    fn from(error: pwm::ErrorCode) -> Self {
        match error {
            pwm::ErrorCode::OutOfRange => Self::OutOfRange,
            pwm::ErrorCode::Other => Self::Other,
        }
    }
}

impl From<serial::ErrorCode> for Failure {
    fn from(error: serial::ErrorCode) -> Self {
        match error {
            serial::ErrorCode::Closed => Self::Closed,
            serial::ErrorCode::Other => Self::Other,
        }
    }
}

/// An error code for the guest, or an ABI violation that traps.
enum CallError {
    Code(Failure),
    Trap(wasmtime::Error),
}

impl<E: Into<Failure>> From<E> for CallError {
    fn from(error: E) -> Self {
        Self::Code(error.into())
    }
}

type CallResult = Result<i32, CallError>;

fn to_return_value(answer: CallResult) -> wasmtime::Result<i32> {
    match answer {
        Ok(number) => Ok(number),
        Err(CallError::Code(failure)) => Ok(failure as i32),
        Err(CallError::Trap(error)) => Err(error),
    }
}

/// A core module's handle to an open peripheral.
enum Handle {
    Out(OutPin),
    In(InPin, Option<Watch>),
    I2c(i2c_bus::Bus),
    Spi(spi_device::Selected),
    Pwm(pwm_channel::Channel),
    Adc(adc::Channel),
    Serial(serial_port::OpenPort),
    Can(OpenBus),
}

/// Context of a host call.
struct Call<'a, G: 'static>(Caller<'a, G>);

/// One operation of a transaction as laid out in guest memory: opcode, address, and length in bytes (nanoseconds for a
/// delay).
struct Step {
    opcode: u32,
    pointer: i32,
    length: u32,
}

const READ: u32 = 0;
const WRITE: u32 = 1;
const TRANSFER: u32 = 2;
const DELAY: u32 = 3;

/// Maximum number of operations read from guest memory. The buses apply their own limits afterwards.
const MAX_STEPS: i32 = 64;
/// Maximum number of bytes in a transaction. The buses apply lower limits afterwards.
const MAX_BYTES: u64 = 1 << 20;

impl<G: PeripheralsView> Call<'_, G> {
    fn memory(&mut self) -> Result<Memory, CallError> {
        memory_of(&mut self.0).map_err(CallError::Trap)
    }

    fn bytes(&mut self, pointer: i32, length: u32) -> Result<&mut [u8], CallError> {
        let memory = self.memory()?;
        let place = address_range(pointer, length);
        let bytes = memory.data_mut(&mut self.0).get_mut(place);
        bytes.ok_or_else(|| CallError::Trap(wasmtime::Error::msg("pointer is outside the guest's memory")))
    }

    fn copy(&mut self, pointer: i32, length: u32) -> Result<Vec<u8>, CallError> {
        Ok(self.bytes(pointer, length)?.to_vec())
    }

    fn handle(&mut self, handle: i32) -> Result<&mut Handle, CallError> {
        let found = u32::try_from(handle).ok().map(Resource::new_own);
        let table = self.0.data_mut().peripherals().table;
        found.and_then(|handle| table.get_mut(&handle).ok()).ok_or(Failure::Invalid.into())
    }

    /// Writes the names of the claimed peripherals to guest memory, one per line, truncated to the buffer. Returns the
    /// untruncated length.
    fn names(&mut self, pointer: i32, length: i32) -> CallResult {
        let mut text: String =
            self.0.data_mut().peripherals().devices.names().iter().flat_map(|name| [name.as_str(), "\n"]).collect();
        let all = i32::try_from(text.len()).map_err(|_| Failure::TooLong)?;
        // Names are ASCII, so any index is a character boundary.
        text.truncate(usize::try_from(length).unwrap_or(0));
        let room = u32::try_from(text.len()).map_err(|_| Failure::TooLong)?;
        self.bytes(pointer, room)?.copy_from_slice(text.as_bytes());
        Ok(all)
    }

    async fn open(&mut self, kind: i32, name: i32, length: i32) -> CallResult {
        // No peripheral has a longer name.
        let length = u32::try_from(length).ok().filter(|length| *length < 256).ok_or(Failure::NotClaimed)?;
        let name = String::from_utf8(self.copy(name, length)?).map_err(|_| Failure::NotClaimed)?;
        let claims = self.0.data_mut().peripherals().devices.clone();
        let handle = match kind {
            0 => Handle::Out(OutPin::open(&claims, &name).await?),
            1 => Handle::In(InPin::open(&claims, &name).await?, None),
            2 => Handle::I2c(i2c_bus::Bus::open(&claims, &name)?),
            3 => Handle::Spi(spi_device::Selected::open(&claims, &name)?),
            4 => Handle::Pwm(pwm_channel::Channel::open(&claims, &name)?),
            5 => Handle::Adc(adc::Channel::open(&claims, &name)?),
            6 => Handle::Serial(serial_port::OpenPort::open(&claims, &name).await?),
            7 => Handle::Can(OpenBus::open(&claims, &name).await?),
            _ => return Err(Failure::Invalid.into()),
        };
        let kept = self.0.data_mut().peripherals().table.push(handle).map_err(|error| CallError::Trap(error.into()))?;
        i32::try_from(kept.rep()).map_err(|_| Failure::Invalid.into())
    }

    fn close(&mut self, handle: i32) -> CallResult {
        self.handle(handle)?;
        let owned = Resource::<Handle>::new_own(handle.cast_unsigned());
        let deleted = self.0.data_mut().peripherals().table.delete(owned);
        deleted.map(|_| 0).map_err(|error| CallError::Trap(error.into()))
    }

    async fn gpio_get(&mut self, handle: i32) -> CallResult {
        let is_active = match self.handle(handle)? {
            Handle::Out(pin) => {
                let pin = pin.clone();
                pin.get().await?
            }
            Handle::In(pin, _) => {
                let pin = pin.clone();
                pin.get().await?
            }
            _ => return Err(Failure::Invalid.into()),
        };
        Ok(i32::from(is_active))
    }

    async fn gpio_set(&mut self, handle: i32, is_active: i32) -> CallResult {
        let Handle::Out(pin) = self.handle(handle)? else { return Err(Failure::Invalid.into()) };
        let pin = pin.clone();
        pin.set(is_active != 0).await?;
        Ok(0)
    }

    /// Waits for the next edge since the first call. Returns 1 for rising, 2 for falling, or 0 on timeout.
    async fn gpio_edge(&mut self, handle: i32, timeout_ms: i64) -> CallResult {
        let Handle::In(pin, watch) = self.handle(handle)? else { return Err(Failure::Invalid.into()) };
        let (pin, watch) = (pin.clone(), watch.take());
        let mut watch = match watch {
            Some(watch) => watch,
            None => pin.watch().await?,
        };
        with_timeout(timeout_ms, watch.ready()).await;
        let taken = watch.take();
        if let Handle::In(_, kept) = self.handle(handle)? {
            // After an error, the next call subscribes again, because the chip may have been plugged in again.
            *kept = taken.is_ok().then_some(watch);
        }
        Ok(match taken? {
            None => 0,
            Some(gpio::Edge::Rising) => 1,
            Some(gpio::Edge::Falling) => 2,
        })
    }

    /// Reads `count` operations from guest memory. Each is three little-endian 32-bit words, 12 bytes in total.
    fn steps(&mut self, pointer: i32, count: i32) -> Result<Vec<Step>, CallError> {
        let count = Some(count).filter(|count| (0..=MAX_STEPS).contains(count)).ok_or(Failure::TooLong)?;
        let bytes = self.copy(pointer, count.cast_unsigned() * 12)?;
        let word = |bytes: &[u8]| bytes.try_into().map(u32::from_le_bytes).unwrap_or_default();
        let steps = bytes.as_chunks::<12>().0.iter().map(|step| Step {
            opcode: word(&step[..4]),
            pointer: word(&step[4..8]).cast_signed(),
            length: word(&step[8..]),
        });
        let steps: Vec<Step> = steps.collect();
        let total_bytes =
            steps.iter().filter(|step| step.opcode != DELAY).map(|step| u64::from(step.length)).sum::<u64>();
        if total_bytes > MAX_BYTES { Err(Failure::TooLong.into()) } else { Ok(steps) }
    }

    /// Copies the data of each read or transfer operation to guest memory.
    fn write_read_data(&mut self, steps: &[Step], read: Vec<Vec<u8>>) -> CallResult {
        let reading = steps.iter().filter(|step| matches!(step.opcode, READ | TRANSFER));
        for (step, read) in reading.zip(read) {
            let length = u32::try_from(read.len()).map_err(|_| Failure::Other)?;
            self.bytes(step.pointer, length)?.copy_from_slice(&read);
        }
        Ok(0)
    }

    async fn i2c_transaction(&mut self, handle: i32, address: i32, steps: i32, count: i32) -> CallResult {
        let Handle::I2c(bus) = self.handle(handle)? else { return Err(Failure::Invalid.into()) };
        let bus = bus.clone();
        let address = u16::try_from(address).map_err(|_| Failure::NotAllowed)?;
        let steps = self.steps(steps, count)?;
        let mut operations = Vec::new();
        for step in &steps {
            operations.push(match step.opcode {
                READ => {
                    // Validate the destination buffer before reading from the bus.
                    self.bytes(step.pointer, step.length)?;
                    i2c::Operation::Read(step.length.into())
                }
                WRITE => i2c::Operation::Write(self.copy(step.pointer, step.length)?),
                _ => return Err(Failure::Invalid.into()),
            });
        }
        let read = bus.transaction(address, operations).await?;
        self.write_read_data(&steps, read)
    }

    async fn spi_transaction(&mut self, handle: i32, steps: i32, count: i32) -> CallResult {
        let Handle::Spi(device) = self.handle(handle)? else { return Err(Failure::Invalid.into()) };
        let device = device.clone();
        let steps = self.steps(steps, count)?;
        let mut operations = Vec::new();
        for step in &steps {
            operations.push(match step.opcode {
                READ => {
                    self.bytes(step.pointer, step.length)?;
                    spi::Operation::Read(step.length.into())
                }
                WRITE => spi::Operation::Write(self.copy(step.pointer, step.length)?),
                TRANSFER => spi::Operation::Transfer(self.copy(step.pointer, step.length)?),
                DELAY => spi::Operation::DelayNs(step.length),
                _ => return Err(Failure::Invalid.into()),
            });
        }
        let read = device.transaction(operations).await?;
        self.write_read_data(&steps, read)
    }

    async fn pwm_max(&mut self, handle: i32) -> CallResult {
        let Handle::Pwm(channel) = self.handle(handle)? else { return Err(Failure::Invalid.into()) };
        let channel = channel.clone();
        Ok(channel.max_duty().await?.into())
    }

    async fn pwm_set(&mut self, handle: i32, duty: i32) -> CallResult {
        let Handle::Pwm(channel) = self.handle(handle)? else { return Err(Failure::Invalid.into()) };
        let channel = channel.clone();
        let duty = u16::try_from(duty).map_err(|_| Failure::OutOfRange)?;
        channel.set_duty(duty).await?;
        Ok(0)
    }

    /// Writes a sample to guest memory: the raw value (4 bytes), padding (4 bytes) and the scaled value (8 bytes).
    async fn adc_read(&mut self, handle: i32, pointer: i32) -> CallResult {
        let Handle::Adc(channel) = self.handle(handle)? else { return Err(Failure::Invalid.into()) };
        let channel = channel.clone();
        let sample = channel.read().await.map_err(|_| Failure::Other)?;
        let place = self.bytes(pointer, 16)?;
        place[..4].copy_from_slice(&sample.raw.to_le_bytes());
        place[8..].copy_from_slice(&sample.scaled.to_le_bytes());
        Ok(0)
    }

    /// Reads from a serial port and returns the number of bytes read, or 0 on timeout.
    async fn serial_read(&mut self, handle: i32, pointer: i32, length: i32, timeout: i64) -> CallResult {
        let Handle::Serial(port) = self.handle(handle)? else { return Err(Failure::Invalid.into()) };
        let port = port.clone();
        let length = u32::try_from(length).map_err(|_| Failure::Invalid)?;
        self.bytes(pointer, length)?;
        if length > 0
            && let Some(filled) = with_timeout(timeout, port.readable()).await
        {
            filled?;
        }
        let read = port.read(length.into()).await?;
        let count = u32::try_from(read.len()).map_err(|_| Failure::Other)?;
        self.bytes(pointer, count)?.copy_from_slice(&read);
        Ok(count.cast_signed())
    }

    async fn serial_write(&mut self, handle: i32, pointer: i32, length: i32) -> CallResult {
        let Handle::Serial(port) = self.handle(handle)? else { return Err(Failure::Invalid.into()) };
        let port = port.clone();
        let length = u32::try_from(length).map_err(|_| Failure::Invalid)?;
        let data = self.copy(pointer, length)?;
        port.write(&data).await?;
        Ok(0)
    }
}

fn address_range(pointer: i32, length: u32) -> Range<usize> {
    // Wasm addresses are unsigned. One that does not fit in `usize` saturates and is out of bounds.
    let pointer = usize::try_from(pointer.cast_unsigned()).unwrap_or(usize::MAX);
    pointer..pointer.saturating_add(usize::try_from(length).unwrap_or(usize::MAX))
}

/// Awaits a future for at most `timeout` milliseconds, or indefinitely if it is negative.
async fn with_timeout<T>(timeout: i64, waiting: impl Future<Output = T>) -> Option<T> {
    match u64::try_from(timeout) {
        Err(_) => Some(waiting.await),
        Ok(timeout) => tokio::time::timeout(Duration::from_millis(timeout), waiting).await.ok(),
    }
}

/// Adds the peripheral functions to the core module linker.
pub(crate) fn add_to_modules<G: PeripheralsView>(linker: &mut wasmtime::Linker<G>) -> wasmtime::Result<()> {
    linker.func_wrap(MODULE, "names", |caller: Caller<'_, G>, pointer: i32, length: i32| {
        to_return_value(Call(caller).names(pointer, length))
    })?;
    linker
        .func_wrap(MODULE, "close", |caller: Caller<'_, G>, handle: i32| to_return_value(Call(caller).close(handle)))?;
    macro_rules! add {
        ($function:ident($($argument:ident: $type:ty),*)) => {
            linker.func_wrap_async(
                MODULE,
                stringify!($function),
                |caller: Caller<'_, G>, ($($argument,)*): ($($type,)*)| {
                    Box::new(async move { to_return_value(Call(caller).$function($($argument),*).await) })
                },
            )?;
        };
    }
    add!(open(kind: i32, name: i32, length: i32));
    add!(gpio_get(handle: i32));
    add!(gpio_set(handle: i32, is_active: i32));
    add!(gpio_edge(handle: i32, timeout: i64));
    add!(i2c_transaction(handle: i32, address: i32, steps: i32, count: i32));
    add!(spi_transaction(handle: i32, steps: i32, count: i32));
    add!(pwm_max(handle: i32));
    add!(pwm_set(handle: i32, duty: i32));
    add!(adc_read(handle: i32, pointer: i32));
    add!(serial_read(handle: i32, pointer: i32, length: i32, timeout: i64));
    add!(serial_write(handle: i32, pointer: i32, length: i32));
    add!(can_receive(handle: i32, pointer: i32, timeout: i64));
    add!(can_send(handle: i32, pointer: i32));
    add!(can_set_filters(handle: i32, pointer: i32, count: i32));
    Ok(())
}
