//! I2C transactions of guests.

use embedded_hal::i2c::{ErrorKind, NoAcknowledgeSource, Operation};

use super::{INVALID, OTHER, OVERRUN, TOO_LONG};
use crate::Chip;
use crate::memory::{BadAddress, Memory};

/// Maximum number of steps and bytes in a transaction. Nothing else runs during a transaction, which takes about 12 ms
/// at 100 kHz, plus the time for which a device stretches the clock.
const MAX_STEPS: usize = 4;
const MAX_BYTES: usize = 128;

/// Executes an I2C transaction through a bounce buffer, because the buffers of a guest's steps may overlap.
pub(super) fn transact(
    chip: &mut dyn Chip,
    pins: [u8; 2],
    address: u8,
    steps: u32,
    count: u32,
    memory: &mut Memory<'_>,
) -> Result<i32, BadAddress> {
    let mut rest = &mut [0; MAX_BYTES][..];
    let (mut operations, mut addresses) = (heapless::Vec::<_, MAX_STEPS>::new(), [0; MAX_STEPS]);
    for index in 0..count {
        let [kind, at, length] = memory.record(steps, index)?;
        let Some(bytes) = rest.split_off_mut(..length as usize) else { return Ok(TOO_LONG) };
        bytes.copy_from_slice(memory.bytes(at, length)?);
        let operation = match (kind, length) {
            (0, 1..) => Operation::Read(bytes),
            (1, _) => Operation::Write(bytes),
            _ => return Ok(INVALID),
        };
        if operations.push(operation).is_err() {
            return Ok(TOO_LONG);
        }
        addresses[index as usize] = at;
    }
    if let Err(error) = chip.transact(pins, address, &mut operations) {
        return Ok(match error {
            ErrorKind::Bus => -10,
            ErrorKind::ArbitrationLoss => -11,
            ErrorKind::NoAcknowledge(NoAcknowledgeSource::Address) => -12,
            ErrorKind::NoAcknowledge(NoAcknowledgeSource::Data) => -13,
            ErrorKind::NoAcknowledge(NoAcknowledgeSource::Unknown) => -14,
            ErrorKind::Overrun => OVERRUN,
            _ => OTHER,
        });
    }
    for (operation, at) in operations.iter().zip(addresses) {
        if let Operation::Read(bytes) = operation {
            memory.put(at, bytes)?;
        }
    }
    Ok(0)
}
