//! Host calls made by guests. No call blocks: a call that must wait is polled again on every iteration of the main
//! loop.

use alloc::string::String;
use core::time::Duration;

use husk_core::Instant;
use husk_core::io::{Outcome, Trap};
use husk_mcu_wire::call::Call;
use husk_mcu_wire::message::Line;
use husk_mcu_wire::pins::BusCall;

use crate::agent::pods::Role;
use crate::agent::time::{Clocks, deadline_after};
use crate::agent::{Agent, millis};
use crate::engine::instance::{HostCall, Import, Termination};
use crate::memory::{BadAddress, Memory};

/// Maximum number of output bytes accepted per write.
const MAX_WRITE_BYTES: usize = 96;
/// Maximum number of random bytes per iteration of the main loop, because the CPU waits for the generator.
const MAX_RANDOM_BYTES: u32 = 32;
/// Maximum size of a mailbox message in bytes.
const MAX_MESSAGE_BYTES: u32 = 64;

/// WASI error codes.
const BADF: i32 = 8;
const IO: i32 = 29;
pub(crate) const NOTSUP: i32 = 58;
/// `husk:mailbox` error codes.
const EMPTY: i32 = -1;
const NO_RECIPIENT: i32 = -2;
const FULL: i32 = -3;
const TOO_LONG: i32 = -4;

/// Result of serving a host call.
pub(crate) enum CallResult {
    /// The call is complete and returns this value to the guest.
    Answered(i32),
    /// The call is pending, at most until the given time.
    Waits(Option<Instant>),
    /// The call terminated the process.
    Ended(Termination),
}

impl Agent<'_> {
    /// Serves the pending host call of a process.
    pub(crate) fn serve(&mut self, process: usize) -> CallResult {
        self.try_to_serve(process).unwrap_or_else(|BadAddress| {
            CallResult::Ended((Outcome::Trap(Trap::Fault), "out-of-bounds address in a host call".into()))
        })
    }

    fn try_to_serve(&mut self, index: usize) -> Result<CallResult, BadAddress> {
        let now = self.now();
        let process = &mut self.processes[index];
        let container = &mut self.containers[process.container];
        let pending = process.instance.as_ref().and_then(|instance| instance.shared.pending_call);
        let (Some(instance), Some(live), Some(pending)) = (&mut process.instance, &mut container.live, pending) else {
            return Ok(CallResult::Waits(None));
        };
        let HostCall { call, arguments: [a, b, c, d], wide } = pending;
        let call = match call {
            Import::Own(call) => call,
            Import::Bus(call) => {
                let mut pending = pending;
                let memory = &mut instance.memory();
                let answer =
                    self.peripherals.serve_bus(container.spec.devices, call, &mut pending.arguments, memory)?;
                instance.shared.pending_call = Some(pending);

                let timeout = u64::try_from(wide).ok().filter(|_| call == BusCall::SerialRead);
                let is_due =
                    timeout.is_some_and(|ms| deadline_after(process.paused_at, Duration::from_millis(ms)) <= now);
                let Some(answer) = answer.or(is_due.then_some(0)) else {
                    // The serial port's interrupt does not end a sleep.
                    return Ok(CallResult::Waits(Some(now + Duration::from_millis(1))));
                };

                let share = live.share;
                self.queue.spend(self.now(), share, self.now() - now);
                return Ok(CallResult::Answered(answer));
            }
            Import::Random => {
                let length = b.min(MAX_RANDOM_BYTES);
                let filled = self.peripherals.fill_random(&mut instance.memory().bytes(a, b)?[..length as usize]);
                instance.shared.pending_call = Some(HostCall { arguments: [a + length, b - length, 0, 0], ..pending });

                let share = live.share;
                self.queue.spend(self.now(), share, self.now() - now);
                return Ok(match filled {
                    Ok(()) if length < b => CallResult::Waits(Some(now)),
                    Ok(()) => CallResult::Answered(0),
                    Err(_) => CallResult::Answered(IO),
                });
            }
            #[cfg(feature = "node")]
            Import::Net(_) => return self.wait_for_gateway(index),
        };

        let (mut memory, is_main) = (instance.memory(), process.role == Role::Main);
        let clocks = Clocks { hardware: self.hardware.clock, now, epoch: self.gateway.epoch() };
        let on_timeout = |answer| match u64::try_from(wide)
            .ok()
            .map(|ms| deadline_after(process.paused_at, Duration::from_millis(ms)))
        {
            Some(due) if due <= now => CallResult::Answered(answer),
            until => CallResult::Waits(until),
        };
        Ok(CallResult::Answered(match call {
            Call::ArgsSizes => write_string_sizes(&mut memory, process.command.arguments, a, b)?,
            Call::Args => strings(&mut memory, process.command.arguments, a, b)?,
            Call::EnvironSizes => write_string_sizes(&mut memory, container.spec.env, a, b)?,
            Call::Environ => strings(&mut memory, container.spec.env, a, b)?,
            Call::Time => clocks.read(&mut memory, a, c)?,
            Call::Write if !matches!(a, 1 | 2) => BADF,
            Call::Write => {
                let text = accepted_output(&mut memory, b, c)?;
                let line = Line { time: millis(now), attempt: live.instance.attempt, text: &text };
                if let (true, Ok(bytes)) =
                    (is_main && !text.is_empty(), postcard::to_slice(&line, &mut [0; MAX_WRITE_BYTES + 16]))
                {
                    container.log.push(bytes);
                }
                memory.put(d, &(text.len() as u32).to_le_bytes()).map(|()| 0)?
            }
            Call::Poll => {
                let (result, busy) = clocks.sleep(&mut memory, pending.arguments, process.paused_at)?;
                if let Some(busy) = busy {
                    self.queue.spend(now, live.share, busy);
                }
                return Ok(result);
            }
            Call::Yield => 0,
            Call::Exit => return Ok(CallResult::Ended((Outcome::Code(a.cast_signed()), String::new()))),
            Call::SignalNext | Call::SignalWait => match live.signal.take_if(|_| is_main) {
                Some(signal) => signal,
                None => return Ok(on_timeout(0)),
            },
            Call::Ready => {
                live.is_ready = a != 0;
                0
            }
            Call::Send if d > MAX_MESSAGE_BYTES => TOO_LONG,
            Call::Send => {
                let (pod, name) = (container.pod, &*memory.bytes(a, b)?);
                let mut readers = self.containers.iter_mut().filter(|other| other.pod == pod && other.spec.has_mailbox);
                let Some(to) = readers.find(|other| other.spec.name.as_bytes() == name) else {
                    return Ok(CallResult::Answered(NO_RECIPIENT));
                };
                if to.mailbox.offer(memory.bytes(c, d)?) { 0 } else { FULL }
            }
            Call::Receive => match container.mailbox.first() {
                None if is_main && live.signal.is_some() => EMPTY,
                None => return Ok(on_timeout(EMPTY)),
                Some(message) if message.len() > b as usize => TOO_LONG,
                Some(message) => {
                    let length = memory.put(a, message).map(|()| message.len() as i32)?;
                    container.mailbox.pop();
                    length
                }
            },
            Call::Device(call) => {
                let (share, claims) = (live.share, container.spec.devices);
                let answer = self.peripherals.serve(claims, call, pending.arguments, &mut memory)?;
                // The CPU busy-waits on a bus, so charge that time to the container.
                self.queue.spend(self.now(), share, self.now() - now);
                answer
            }
        }))
    }
}

/// Implements `args_sizes_get` and `environ_sizes_get` for a list of NUL-terminated strings.
fn write_string_sizes(memory: &mut Memory<'_>, strings: &[u8], count: u32, size: u32) -> Result<i32, BadAddress> {
    memory.put(count, &(strings.iter().filter(|byte| **byte == 0).count() as u32).to_le_bytes())?;
    memory.put(size, &(strings.len() as u32).to_le_bytes()).map(|()| 0)
}

/// Implements `args_get` and `environ_get` for a list of NUL-terminated strings.
fn strings(memory: &mut Memory<'_>, strings: &[u8], mut pointer: u32, mut at: u32) -> Result<i32, BadAddress> {
    for string in strings.split_inclusive(|byte| *byte == 0) {
        memory.put(at, string)?;
        memory.put(pointer, &at.to_le_bytes())?;
        (pointer, at) = (pointer + 4, at + string.len() as u32);
    }
    Ok(0)
}

/// Returns the part of a write that is accepted: at most one line. The guest calls again with the rest.
fn accepted_output(
    memory: &mut Memory<'_>,
    buffers: u32,
    count: u32,
) -> Result<heapless::Vec<u8, MAX_WRITE_BYTES>, BadAddress> {
    let mut text = heapless::Vec::new();
    for index in 0..count.min(16) {
        let [at, length] = memory.record(buffers, index)?;
        if memory.bytes(at, length)?.iter().any(|byte| text.push(*byte).is_err() || *byte == b'\n') {
            break;
        }
    }
    Ok(text)
}
