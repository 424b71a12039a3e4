//! I2C buses (`husk:devices/i2c`).

use std::sync::Arc;

use embedded_hal::i2c::{ErrorKind, NoAcknowledgeSource, Operation as HalOperation};
use wasmtime::component::Resource;

use super::Peripherals;
use super::bindings::claims::OpenError;
use super::bindings::i2c::{ErrorCode, Host, HostI2c, NoAcknowledgeSource as Source, Operation};
use super::claim::{Claims, Opened};
use super::hardware::{Driver, I2cBus};
use super::peripheral::Kind;

/// Limits that Linux places on one transaction.
const MAX_OPERATIONS: usize = 42;
const MAX_BYTES: usize = 8192;
/// Highest 7-bit address.
const LAST_ADDRESS: u16 = 0x7f;

#[derive(Clone)]
#[expect(unreachable_pub, reason = "re-exported by the generated bindings")]
pub struct Bus(Opened);

impl From<ErrorKind> for ErrorCode {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Bus => Self::Bus,
            ErrorKind::ArbitrationLoss => Self::ArbitrationLoss,
            ErrorKind::NoAcknowledge(NoAcknowledgeSource::Address) => Self::NoAcknowledge(Source::Address),
            ErrorKind::NoAcknowledge(NoAcknowledgeSource::Data) => Self::NoAcknowledge(Source::Data),
            ErrorKind::NoAcknowledge(NoAcknowledgeSource::Unknown) => Self::NoAcknowledge(Source::Unknown),
            ErrorKind::Overrun => Self::Overrun,
            _ => Self::Other,
        }
    }
}

/// Data transferred between two start conditions.
#[derive(Debug, PartialEq)]
enum Message {
    Read(Vec<u8>),
    Write(Vec<u8>),
}

/// Converts operations to messages, and also returns the length of each read. Adjacent operations in the same direction
/// are merged, because embedded-hal specifies no start condition between them and many adapters cannot omit one between
/// messages.
fn messages(operations: Vec<Operation>) -> Result<(Vec<Message>, Vec<usize>), ErrorCode> {
    if operations.len() > MAX_OPERATIONS {
        return Err(ErrorCode::TooLong);
    }
    let (mut messages, mut reads) = (Vec::new(), Vec::new());
    for operation in operations {
        let length = match (operation, messages.last_mut()) {
            (Operation::Read(length), last) => {
                let length = usize::try_from(length).ok().filter(|length| *length <= MAX_BYTES);
                let length = length.ok_or(ErrorCode::TooLong)?;
                reads.push(length);
                match last {
                    Some(Message::Read(buffer)) => {
                        buffer.resize(buffer.len() + length, 0);
                        buffer.len()
                    }
                    _ => {
                        messages.push(Message::Read(vec![0; length]));
                        length
                    }
                }
            }
            (Operation::Write(data), Some(Message::Write(before))) => {
                before.extend(data);
                before.len()
            }
            (Operation::Write(data), _) => {
                let length = data.len();
                messages.push(Message::Write(data));
                length
            }
        };
        if length > MAX_BYTES {
            return Err(ErrorCode::TooLong);
        }
    }
    Ok((messages, reads))
}

/// Performs a transaction, blocking until it completes.
fn transfer(bus: &mut I2cBus, address: u16, operations: Vec<Operation>) -> Result<Vec<Vec<u8>>, ErrorCode> {
    let address = u8::try_from(address).ok().filter(|address| u16::from(*address) <= LAST_ADDRESS);
    let is_allowed = |address: &u8| bus.addresses.as_ref().is_none_or(|addresses| addresses.contains(address));
    let address = address.filter(is_allowed).ok_or(ErrorCode::NotAllowed)?;
    let (mut messages, reads) = messages(operations)?;
    let mut hal: Vec<HalOperation<'_>> = messages
        .iter_mut()
        .map(|message| match message {
            Message::Read(buffer) => HalOperation::Read(buffer),
            Message::Write(data) => HalOperation::Write(data),
        })
        .collect();
    bus.bus.transaction(address, &mut hal)?;
    let mut read = messages.into_iter().flat_map(|message| match message {
        Message::Read(buffer) => buffer,
        Message::Write(_) => Vec::new(),
    });
    Ok(reads.into_iter().map(|length| read.by_ref().take(length).collect()).collect())
}

impl Bus {
    pub(super) fn open(claims: &Arc<Claims>, name: &str) -> Result<Self, OpenError> {
        Opened::find(claims, Kind::I2c, name).map(Self).ok_or(OpenError::NotClaimed)
    }

    pub(super) async fn transaction(
        &self,
        address: u16,
        operations: Vec<Operation>,
    ) -> Result<Vec<Vec<u8>>, ErrorCode> {
        let done = self.0.with(move |hardware| match &mut hardware.0 {
            Driver::I2c(bus) => transfer(bus, address, operations),
            _ => Err(ErrorCode::Other),
        });
        done.await.unwrap_or(Err(ErrorCode::Other))
    }

    /// Performs a transaction that contains one read, and returns its data.
    pub(super) async fn read_transaction(
        &self,
        address: u16,
        operations: Vec<Operation>,
    ) -> Result<Vec<u8>, ErrorCode> {
        Ok(self.transaction(address, operations).await?.pop().unwrap_or_default())
    }
}

impl Host for Peripherals<'_> {}

impl HostI2c for Peripherals<'_> {
    async fn open(&mut self, name: String) -> wasmtime::Result<Result<Resource<Bus>, OpenError>> {
        let opened = Bus::open(self.devices, &name);
        self.push_resource(opened)
    }

    async fn transaction(
        &mut self,
        this: Resource<Bus>,
        address: u16,
        operations: Vec<Operation>,
    ) -> wasmtime::Result<Result<Vec<Vec<u8>>, ErrorCode>> {
        let bus = self.get_resource(&this)?;
        Ok(bus.transaction(address, operations).await)
    }

    async fn read(
        &mut self,
        this: Resource<Bus>,
        address: u16,
        len: u64,
    ) -> wasmtime::Result<Result<Vec<u8>, ErrorCode>> {
        let bus = self.get_resource(&this)?;
        Ok(bus.read_transaction(address, vec![Operation::Read(len)]).await)
    }

    async fn write(
        &mut self,
        this: Resource<Bus>,
        address: u16,
        data: Vec<u8>,
    ) -> wasmtime::Result<Result<(), ErrorCode>> {
        let bus = self.get_resource(&this)?;
        Ok(bus.transaction(address, vec![Operation::Write(data)]).await.map(drop))
    }

    async fn write_read(
        &mut self,
        this: Resource<Bus>,
        address: u16,
        write: Vec<u8>,
        read_len: u64,
    ) -> wasmtime::Result<Result<Vec<u8>, ErrorCode>> {
        let bus = self.get_resource(&this)?;
        Ok(bus.read_transaction(address, vec![Operation::Write(write), Operation::Read(read_len)]).await)
    }

    async fn drop(&mut self, this: Resource<Bus>) -> wasmtime::Result<()> {
        self.delete_resource(this)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(length: u64) -> Operation {
        Operation::Read(length)
    }

    fn write(data: &[u8]) -> Operation {
        Operation::Write(data.to_vec())
    }

    #[test]
    fn adjacent_operations_in_same_direction_are_merged() {
        let expected = [Message::Write(vec![1, 2, 3]), Message::Read(vec![0; 5]), Message::Write(vec![4])];
        let (merged, reads) =
            messages(vec![write(&[1, 2]), write(&[3]), read(2), read(0), read(3), write(&[4])]).expect("few");
        assert_eq!(merged, expected);
        assert_eq!(reads, [2, 0, 3]);
    }

    #[test]
    fn transaction_size_is_limited() {
        for (operations, is_accepted) in [
            (vec![read(1); 42], true),
            (vec![read(1); 43], false),
            (vec![read(8192), write(&[0; 8192])], true),
            (vec![read(8193)], false),
            (vec![read(u64::MAX)], false),
            (vec![read(8000), read(193)], false),
            (vec![write(&[0; 8000]), write(&[0; 193])], false),
            (vec![], true),
        ] {
            let taken = messages(operations.clone());
            assert_eq!(taken.is_ok(), is_accepted, "{} operations", operations.len());
        }
    }
}
