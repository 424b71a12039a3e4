//! Pins and buses: implements `husk:devices`, as declared in `husk-devices.h`, on top of embedded-hal (RES-14).

use core::convert::Infallible;

use embedded_hal::i2c::{ErrorKind, NoAcknowledgeSource, Operation};
use husk_mcu_wire::call::PeripheralCall;

use crate::agent::Agent;
use crate::memory::{BadAddress, Memory};
use crate::{Bus, Peripheral};

/// Maximum number of steps and bytes in a transaction. Nothing else runs during a transaction, which takes about 12 ms
/// at 100 kHz, plus the time for which a device stretches the clock.
const MAX_STEPS: usize = 4;
const MAX_BYTES: usize = 128;

// Error codes of `husk-devices.h`.
const NOT_CLAIMED: i32 = -1;
const WRONG_DIRECTION: i32 = -2;
const INVALID: i32 = -3;
const NO_EDGES: i32 = -4;
const TOO_LONG: i32 = -7;

impl Agent<'_> {
    /// Puts the peripherals whose bits are set in `claims` into their safe state.
    pub(crate) fn release_devices(&mut self, claims: u32) {
        for (at, device) in self.hardware.devices.iter_mut().enumerate() {
            if let (1, Peripheral::Output(pin)) = (claims >> at & 1, device) {
                let Ok(()) = pin.set_low();
            }
        }
    }
}

/// Serves a peripheral call from a container that has claimed the given peripherals. A handle is an index into
/// `claimed`. `a` to `d` are the call's arguments in the order of `husk-devices.h`.
pub(crate) fn serve<'a, 'b: 'a>(
    mut claimed: impl Iterator<Item = (&'static str, &'a mut Peripheral<'b>)>,
    call: PeripheralCall,
    [a, b, c, d]: [u32; 4],
    memory: &mut Memory<'_>,
) -> Result<i32, BadAddress> {
    let level = |Ok(is_high): Result<bool, Infallible>| i32::from(is_high);
    Ok(match call {
        PeripheralCall::Names => {
            let mut buffer = memory.bytes(a, b)?.iter_mut();
            let text = claimed.flat_map(|(name, _)| name.bytes().chain(*b"\n"));
            text.inspect(|byte| buffer.next().into_iter().for_each(|place| *place = *byte)).count() as i32
        }
        PeripheralCall::Open => {
            let wanted = &*memory.bytes(b, c)?;
            let is_wanted = |name: &str| name.as_bytes().strip_suffix(wanted).is_some_and(|rest| rest.ends_with(b"/"));
            match (a, claimed.enumerate().find_map(|(at, (name, device))| is_wanted(name).then_some((at, device)))) {
                (0, Some((at, Peripheral::Output(_))))
                | (1, Some((at, Peripheral::Input(_))))
                | (2, Some((at, Peripheral::I2c(_)))) => at as i32,
                (0, Some((_, Peripheral::Input(_)))) | (1, Some((_, Peripheral::Output(_)))) => WRONG_DIRECTION,
                _ => NOT_CLAIMED,
            }
        }
        _ => match (call, claimed.nth(a as usize).map(|(_, device)| device)) {
            (PeripheralCall::Close, Some(_)) => 0,
            (PeripheralCall::GpioGet, Some(Peripheral::Output(pin))) => level(pin.is_set_high()),
            (PeripheralCall::GpioGet, Some(Peripheral::Input(pin))) => level(pin.is_high()),
            (PeripheralCall::GpioSet, Some(Peripheral::Output(pin))) => {
                level(pin.set_state((b != 0).into()).map(|()| false))
            }
            (PeripheralCall::GpioEdge, Some(Peripheral::Input(_))) => NO_EDGES,
            (PeripheralCall::I2cTransaction, Some(Peripheral::I2c(bus))) if b < 128 => {
                transact(*bus, b as u8, c, d, memory)?
            }
            _ => INVALID,
        },
    })
}

/// Executes an I2C transaction through a bounce buffer, because the buffers of a guest's steps may overlap.
fn transact(
    bus: &mut dyn Bus,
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
    if let Err(error) = bus.transact(address, &mut operations) {
        return Ok(match error {
            ErrorKind::Bus => -10,
            ErrorKind::ArbitrationLoss => -11,
            ErrorKind::NoAcknowledge(NoAcknowledgeSource::Address) => -12,
            ErrorKind::NoAcknowledge(NoAcknowledgeSource::Data) => -13,
            ErrorKind::NoAcknowledge(NoAcknowledgeSource::Unknown) => -14,
            ErrorKind::Overrun => -15,
            _ => -19,
        });
    }
    for (operation, at) in operations.iter().zip(addresses) {
        if let Operation::Read(bytes) = operation {
            memory.put(at, bytes)?;
        }
    }
    Ok(0)
}
