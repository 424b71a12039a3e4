//! CPU scheduling and accounting for guests (RES-02, RES-03, RES-05).
//!
//! The core's run queue accounts in time. Fuel is converted to time using the CPU's fuel rate, which is measured at
//! each boot.

use core::ops::Range;
use core::time::Duration;

use husk_core::Instant;
use husk_core::cpu::Turn;
use husk_core::io::{Outcome, Trap};
use husk_mcu_wire::admission::Region;
use husk_mcu_wire::manifest::Command;

use crate::agent::Agent;
use crate::agent::calls::CallResult;
use crate::agent::pods::{Container, Process, Role};
use crate::engine::Programs;
use crate::engine::instance::Instance;

/// Fuel per slice, after which the agent regains control: 50,000 to 130,000 instructions on a Cortex-M4.
const SLICE_FUEL: u32 = 5000;
/// The end of the text of a module with native code, and the fuel for a slice of about the same length there.
const NATIVE_MARK: &[u8] = b"HUSKNAT1";
const NATIVE_SLICE_FUEL: u32 = 12 * SLICE_FUEL;
/// Native code is at most this many times as fast as the calibration.
const NATIVE_SPEEDUP: u64 = 32;
/// Cost of suspending and resuming a guest, in fuel.
const SWITCH_FUEL: u64 = 200;
/// Duration of the CPU calibration in milliseconds.
const CALIBRATION_MS: u64 = 50;

impl Agent<'_> {
    /// Measures the fuel consumed per second, using memory that is not yet assigned.
    pub(crate) fn calibrate(&mut self, programs: Programs, command: &Command<'static>, free: Range<usize>) {
        let region = Some(Region::new(self.board, command, free.start)).filter(|region| region.stack.end <= free.end);
        // SAFETY: the region is unassigned.
        let Some(mut instance) = region.and_then(|region| unsafe { self.instantiate(programs, command, region, None) })
        else {
            return;
        };
        let (processor, clock) = (self.hardware.processor, &self.hardware.clock);
        // The first slice includes instantiation, so it is not measured.
        let mut slices = core::iter::from_fn(|| instance.run(processor).ok()).fuse();
        slices.next();
        let (start, mut fuel) = (clock.now(), 0);
        while clock.now() < start + CALIBRATION_MS
            && let Some(consumed) = slices.next()
        {
            fuel += consumed + SWITCH_FUEL;
        }
        self.fuel_per_second = (fuel * 1000 / (clock.now() - start).max(1)) as u32;
        instance.end(processor);
    }

    /// # Safety
    /// The region must not be used by anything else.
    unsafe fn instantiate(
        &self,
        programs: Programs,
        command: &Command<'static>,
        region: Region,
        fuel: Option<u64>,
    ) -> Option<Instance> {
        let entry = (programs.ok()?.get(usize::from(command.module))?, command.function);
        let slice = if entry.0.module().text().ends_with(NATIVE_MARK) { NATIVE_SLICE_FUEL } else { SLICE_FUEL };
        // SAFETY: guaranteed by the caller.
        Some(unsafe { Instance::new(self.hardware.processor, entry, region, (fuel.unwrap_or(u64::MAX), slice)) })
    }

    /// Makes runnable the processes that can proceed. Returns the earliest wake-up time of the others.
    #[inline(never)]
    pub(crate) fn poll_processes(&mut self) -> Option<Instant> {
        let (now, mut due) = (self.now(), None);
        for process_index in 0..self.processes.len() {
            let deadline = self.processes[process_index].deadline;
            let served = match &self.processes[process_index].instance {
                _ if deadline.is_some_and(|deadline| deadline <= now) => {
                    let (container, role) = self.remove(process_index);
                    self.report(container, role, Err("command timed out"));
                    return Some(now);
                }
                None => self.start_process(process_index),
                Some(instance) if instance.shared.pending_call.is_some() => self.serve(process_index),
                Some(_) => CallResult::Waits(None),
            };
            match served {
                CallResult::Answered(answer) => self.enqueue(process_index, answer),
                CallResult::Waits(until) => due = [due, until, deadline].into_iter().flatten().min(),
                CallResult::Ended(ended) => {
                    let (container, role) = self.remove(process_index);
                    self.on_process_exit(container, role, ended);
                    return Some(now);
                }
            }
        }
        due
    }

    /// Instantiates a process, unless an earlier process holds or is waiting for its memory region.
    fn start_process(&mut self, process_index: usize) -> CallResult {
        let Process { container, command, region, role, .. } = &self.processes[process_index];
        if self.processes[..process_index].iter().any(|earlier| earlier.region.overlaps(region)) {
            return CallResult::Waits(None);
        }
        let container = &self.containers[*container];
        let programs = self.pods[container.pod].programs;

        // SAFETY: no earlier process holds the region, and later ones wait.
        let instance = unsafe { self.instantiate(programs, command, region.clone(), container.spec.fuel) };
        if instance.is_none() {
            return CallResult::Ended((Outcome::Trap(Trap::Fault), "no such module".into()));
        }

        let deadline = if let Role::Probe { timeout, .. } = role { Some(self.now() + *timeout) } else { None };
        let process = &mut self.processes[process_index];
        (process.instance, process.deadline) = (instance, deadline);
        CallResult::Answered(0)
    }

    pub(crate) fn enqueue(&mut self, process_index: usize, answer: i32) {
        let now = self.now();
        let process = &mut self.processes[process_index];
        if let (Some(instance), Some(live)) = (&mut process.instance, &mut self.containers[process.container].live) {
            (instance.shared.pending_call, instance.shared.answer) = (None, answer);
            let ticket = process.role.ticket();
            if live.queued & ticket == 0 {
                live.queued |= ticket;
                self.queue.wait(now, live.share, ticket);
            }
        }
    }

    /// Runs the next runnable process for one slice. Returns `false` if there is none.
    #[inline(never)]
    pub(crate) fn run_slice(&mut self) -> bool {
        let start = self.now();
        let Some(Turn { member, task: ticket }) = self.queue.next(start) else { return false };
        let is_member = |container: &Container| container.live.as_ref().is_some_and(|live| live.share == member);
        let Some(container) = self.containers.iter().position(is_member) else { return true };

        self.containers[container].live.iter_mut().for_each(|live| live.queued &= !ticket);
        let has_ticket = |process: &Process| (process.container, process.role.ticket()) == (container, ticket);
        let Some(process_index) = self.processes.iter().position(has_ticket) else { return true };
        let Some(instance) = &mut self.processes[process_index].instance else { return true };
        // The fuel of native code says little about its time. The clock's errors cancel out over many slices.
        let (speedup, error) = if instance.slice == NATIVE_SLICE_FUEL { (NATIVE_SPEEDUP, 0) } else { (1, 1) };
        let (consumed, has_pending_call) =
            (instance.run(self.hardware.processor), instance.shared.pending_call.is_some());
        let now = self.now();
        self.processes[process_index].paused_at = now;
        // The last slice is charged in full, which covers the creation and teardown of the instance.
        let fuel = consumed.as_ref().map_or(SLICE_FUEL.into(), |consumed| *consumed / speedup) + SWITCH_FUEL;
        let used =
            Duration::from_nanos(fuel.saturating_mul(1_000_000_000) / u64::from(self.fuel_per_second.max(SLICE_FUEL)));
        // Some instructions, such as floating point, are slow for their fuel, so charge at least the elapsed time, less
        // 1 ms of clock error.
        self.queue.spend(now, member, used.max((now - start).saturating_sub(Duration::from_millis(error))));
        match consumed {
            Ok(_) if has_pending_call => {}
            Ok(_) => self.enqueue(process_index, 0),
            Err(ended) => {
                let (container, role) = self.remove(process_index);
                self.on_process_exit(container, role, ended);
            }
        }
        true
    }
}
