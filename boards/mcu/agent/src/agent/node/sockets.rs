//! The calls of `husk:net`. Each waits until the gateway has fetched and answered it, and its data stays in the guest's
//! memory meanwhile, so the board has no buffers.

use alloc::vec::Vec;

use husk_core::Instant;
use husk_mcu_wire::node::Refusal;
use husk_mcu_wire::node::net::{Call, DENIED, Function, MAX_DATA, UNREACHABLE};

use crate::agent::calls::CallResult;
use crate::agent::pods::{Process, Role};
use crate::agent::{Agent, millis};
use crate::engine::instance::{HostCall, Import};
use crate::memory::BadAddress;

/// Time without a poll after which a call fails, in milliseconds.
const GATEWAY_TIMEOUT_MS: u64 = 10_000;

/// The numbers under which the gateway knows a process. 0 stands for none.
#[derive(Default)]
pub(crate) struct Caller {
    instance: u32,
    call: u32,
}

/// Returns the pending call of a process, with the guest's buffer.
fn pending(process: &mut Process) -> Result<(Function, HostCall, &mut [u8]), BadAddress> {
    let instance = process.instance.as_mut().ok_or(BadAddress)?;
    let Some(call @ HostCall { call: Import::Net(function), .. }) = instance.shared.pending_call else {
        return Err(BadAddress);
    };

    let [_, at, length, _] = call.arguments;
    let buffer = instance.memory().0.get_mut(at as usize..).and_then(|rest| rest.get_mut(..length as usize));
    Ok((function, call, buffer.ok_or(BadAddress)?))
}

impl Agent<'_> {
    /// Keeps a call waiting for as long as the gateway polls.
    pub(crate) fn wait_for_gateway(&mut self, process: usize) -> Result<CallResult, BadAddress> {
        let now = millis(self.now());
        let process = &mut self.processes[process];
        pending(process)?;
        if process.role != Role::Main {
            return Ok(CallResult::Answered(DENIED));
        }

        let deadline = millis(process.paused_at).max(self.gateway.last_poll) + GATEWAY_TIMEOUT_MS;
        let caller = &mut process.caller;
        if now >= deadline {
            // The gateway closes the sockets of the old number, whose data may have gaps.
            *caller = Caller::default();
            return Ok(CallResult::Answered(UNREACHABLE));
        }

        if caller.call == 0 {
            // The gateway starts again from 0 when it sees another boot.
            let Some(id) = self.gateway.last_call.checked_add(1) else {
                self.reset(husk_mcu_wire::message::Cause::Requested)
            };
            self.gateway.last_call = id;
            caller.call = id;
            caller.instance = if caller.instance == 0 { id } else { caller.instance };
        }
        Ok(CallResult::Waits(Some(Instant::from_millis(deadline))))
    }

    /// Returns the numbers of the instances that have made a call.
    pub(super) fn callers(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().map(|process| process.caller.instance).filter(|instance| *instance != 0)
    }

    pub(super) fn next_call(&mut self, after: u32) -> Option<Call> {
        self.gateway.last_poll = millis(self.now());
        let waiting = self.processes.iter_mut().filter(|process| process.caller.call > after);
        let process = waiting.min_by_key(|process| process.caller.call)?;
        let Caller { instance, call: id } = process.caller;
        let container = &self.containers[process.container];

        let (function, HostCall { arguments: [subject, _, length, port], wide, .. }, buffer) = pending(process).ok()?;
        let bytes = match function {
            Function::Open | Function::Send => buffer[..buffer.len().min(MAX_DATA)].to_vec(),
            Function::Receive | Function::Close => Vec::new(),
        };
        // A cut name could be that of another host. No port has the number 0, so the gateway refuses the call.
        let port = if buffer.len() <= MAX_DATA { port } else { 0 };

        Some(Call {
            id,
            instance,
            container: (self.pods[container.pod].number, container.number),
            function,
            subject: subject.cast_signed(),
            number: if function == Function::Open { port } else { length },
            timeout: wide,
            bytes,
        })
    }

    /// Resumes the guest that waits for a call. A call that has ended is ignored, as is a repeated answer.
    pub(super) fn complete_call(&mut self, call: u32, result: i32, bytes: &[u8]) -> Result<(), Refusal> {
        let Some(index) = self.processes.iter().position(|process| process.caller.call == call && call != 0) else {
            return Ok(());
        };

        let process = &mut self.processes[index];
        if let Ok((Function::Receive, _, buffer)) = pending(process) {
            buffer.get_mut(..bytes.len()).ok_or(Refusal::NotUnderstood)?.copy_from_slice(bytes);
        }
        process.caller.call = 0;
        self.enqueue(index, result);
        Ok(())
    }
}
