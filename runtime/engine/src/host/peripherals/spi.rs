//! SPI devices (`husk:devices/spi`).

use std::sync::Arc;

use embedded_hal::spi::{ErrorKind, Operation as HalOperation, SpiDevice};
use wasmtime::component::Resource;

use super::Peripherals;
use super::bindings::claims::OpenError;
use super::bindings::spi::{ErrorCode, Host, HostSpiDevice, Operation};
use super::claim::{Claims, Opened};
use super::hardware::Driver;
use super::peripheral::Kind;

const MAX_OPERATIONS: usize = 64;
const MAX_BYTES: usize = 64 << 10;
/// Maximum total delay in a transaction. Delays cannot be interrupted.
const MAX_DELAY_NS: u64 = 1_000_000_000;

/// A guest's handle to an SPI device with its own chip select.
#[derive(Clone)]
#[expect(unreachable_pub, reason = "re-exported by the generated bindings")]
pub struct Selected(Opened);

impl From<ErrorKind> for ErrorCode {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Overrun => Self::Overrun,
            ErrorKind::ModeFault => Self::ModeFault,
            ErrorKind::FrameFormat => Self::FrameFormat,
            ErrorKind::ChipSelectFault => Self::ChipSelectFault,
            _ => Self::Other,
        }
    }
}

/// An operation with its buffer allocated.
enum Step {
    Read(Vec<u8>),
    Write(Vec<u8>),
    Transfer(Vec<u8>),
    Delay(u32),
}

fn steps(operations: Vec<Operation>) -> Result<Vec<Step>, ErrorCode> {
    if operations.len() > MAX_OPERATIONS {
        return Err(ErrorCode::TooLong);
    }
    let (mut bytes, mut delay) = (0_u64, 0_u64);
    for operation in &operations {
        match operation {
            Operation::Read(length) => bytes = bytes.saturating_add(*length),
            Operation::Write(data) | Operation::Transfer(data) => bytes = bytes.saturating_add(data.len() as u64),
            Operation::DelayNs(ns) => delay += u64::from(*ns),
        }
    }
    if bytes > MAX_BYTES as u64 || delay > MAX_DELAY_NS {
        return Err(ErrorCode::TooLong);
    }
    let step = |operation| match operation {
        Operation::Read(length) => Step::Read(vec![0; usize::try_from(length).unwrap_or(0)]),
        Operation::Write(data) => Step::Write(data),
        Operation::Transfer(data) => Step::Transfer(data),
        Operation::DelayNs(ns) => Step::Delay(ns),
    };
    Ok(operations.into_iter().map(step).collect())
}

/// Performs a transaction, blocking until it completes.
fn transfer(
    device: &mut dyn SpiDevice<Error = ErrorKind>,
    operations: Vec<Operation>,
) -> Result<Vec<Vec<u8>>, ErrorCode> {
    let mut steps = steps(operations)?;
    let mut hal: Vec<HalOperation<'_, u8>> = steps
        .iter_mut()
        .map(|step| match step {
            Step::Read(buffer) => HalOperation::Read(buffer),
            Step::Write(data) => HalOperation::Write(data),
            Step::Transfer(data) => HalOperation::TransferInPlace(data),
            Step::Delay(ns) => HalOperation::DelayNs(*ns),
        })
        .collect();
    device.transaction(&mut hal)?;
    let read = steps.into_iter().filter_map(|step| match step {
        Step::Read(buffer) | Step::Transfer(buffer) => Some(buffer),
        Step::Write(_) | Step::Delay(_) => None,
    });
    Ok(read.collect())
}

impl Selected {
    pub(super) fn open(claims: &Arc<Claims>, name: &str) -> Result<Self, OpenError> {
        Opened::find(claims, Kind::Spi, name).map(Self).ok_or(OpenError::NotClaimed)
    }

    pub(super) async fn transaction(&self, operations: Vec<Operation>) -> Result<Vec<Vec<u8>>, ErrorCode> {
        let done = self.0.with(move |hardware| match &mut hardware.0 {
            Driver::Spi(device) => transfer(&mut **device, operations),
            _ => Err(ErrorCode::Other),
        });
        done.await.unwrap_or(Err(ErrorCode::Other))
    }

    /// Performs a transaction that consists of one operation.
    pub(super) async fn single_operation(&self, operation: Operation) -> Result<Vec<u8>, ErrorCode> {
        Ok(self.transaction(vec![operation]).await?.pop().unwrap_or_default())
    }
}

impl Host for Peripherals<'_> {}

impl HostSpiDevice for Peripherals<'_> {
    async fn open(&mut self, name: String) -> wasmtime::Result<Result<Resource<Selected>, OpenError>> {
        let opened = Selected::open(self.devices, &name);
        self.push_resource(opened)
    }

    async fn transaction(
        &mut self,
        this: Resource<Selected>,
        operations: Vec<Operation>,
    ) -> wasmtime::Result<Result<Vec<Vec<u8>>, ErrorCode>> {
        let device = self.get_resource(&this)?;
        Ok(device.transaction(operations).await)
    }

    async fn read(&mut self, this: Resource<Selected>, len: u64) -> wasmtime::Result<Result<Vec<u8>, ErrorCode>> {
        let device = self.get_resource(&this)?;
        Ok(device.single_operation(Operation::Read(len)).await)
    }

    async fn write(&mut self, this: Resource<Selected>, data: Vec<u8>) -> wasmtime::Result<Result<(), ErrorCode>> {
        let device = self.get_resource(&this)?;
        Ok(device.single_operation(Operation::Write(data)).await.map(drop))
    }

    async fn transfer(
        &mut self,
        this: Resource<Selected>,
        data: Vec<u8>,
    ) -> wasmtime::Result<Result<Vec<u8>, ErrorCode>> {
        let device = self.get_resource(&this)?;
        Ok(device.single_operation(Operation::Transfer(data)).await)
    }

    async fn drop(&mut self, this: Resource<Selected>) -> wasmtime::Result<()> {
        self.delete_resource(this)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_size_is_limited() {
        for (operations, is_accepted) in [
            (vec![Operation::Read(1); 64], true),
            (vec![Operation::Read(1); 65], false),
            (vec![Operation::Read(1 << 15), Operation::Transfer(vec![0; 1 << 15])], true),
            (vec![Operation::Read(1 << 15), Operation::Write(vec![0; (1 << 15) + 1])], false),
            (vec![Operation::Read(u64::MAX), Operation::Read(2)], false),
            (vec![Operation::DelayNs(500_000_000); 2], true),
            (vec![Operation::DelayNs(500_000_001); 2], false),
        ] {
            assert_eq!(steps(operations).is_ok(), is_accepted);
        }
    }
}
