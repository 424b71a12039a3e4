//! Stops one container: `preStop` hook, wait for other containers, stop signal, KILL (HOOK-02, TERM-02).

use alloc::string::String;
use alloc::vec::Vec;

use super::slot::{HookRun, SlotState, Stop, StopStep};
use super::{Pod, SyncContext};
use crate::event::EventKind;
use crate::ids::InstanceRef;
use crate::messages::{Action, Hook};
use crate::runtime::{InstanceState, StopReason};
use crate::spec::Handler;
use crate::status::CowStr;
use crate::time::{Duration, Instant};

/// Minimum time between the stop signal and KILL, regardless of the remaining grace period.
const MINIMUM_GRACE: Duration = Duration::from_secs(2);

/// The progress of the stop of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopping {
    /// The reason for the stop.
    pub reason: StopReason,
    /// Whether the grace period is over, and the `preStop` hook is not.
    pub has_hook_overrun: bool,
    /// The time at which the instance is killed, once it has its stop signal.
    pub kill_at: Option<Instant>,
}

impl Pod {
    /// Returns the progress of an instance's stop, or `None` unless the instance is being stopped.
    pub(crate) fn stopping(&self, instance: &InstanceRef, now: Instant) -> Option<Stopping> {
        let live = self.slots[self.slot_named(&instance.container)?].live()?;
        let stop = live.stop.as_ref().filter(|_| live.attempt == instance.attempt)?;
        let kill_at = if let StopStep::Signalled { kill_at } = stop.step { Some(kill_at) } else { None };
        Some(Stopping { reason: stop.reason, has_hook_overrun: stop.hook_overran(now), kill_at })
    }

    /// Starts to stop a container that is running or starting. Does nothing if it is already being stopped.
    pub(super) fn begin_stop(
        &mut self,
        index: usize,
        reason: StopReason,
        message: String,
        grace: Duration,
        waits_for: Vec<usize>,
        context: &mut SyncContext<'_>,
    ) {
        match &self.slots[index].state {
            SlotState::Live(live) if live.stop.is_none() => {}
            SlotState::Live(_) | SlotState::Idle => return,
            SlotState::Pulling { .. } | SlotState::Fetching { .. } | SlotState::Starting { .. } => {
                return self.kill_now(index, reason, message, context);
            }
        }
        self.event(context, Some(index), EventKind::Normal, "Killing", message);
        self.abandon_post_start(index, context);
        let hook = self.container(index).pre_stop.filter(|_| !grace.is_zero());
        let deadline = context.now + grace;
        let Some(live) = self.slots[index].live_mut() else { return };
        let attempt = live.attempt;
        let pre_stop = match hook {
            None => HookRun::Over,
            Some(Handler::Sleep(seconds)) => {
                HookRun::Sleeping { until: context.now + Duration::from_secs(u64::from(seconds)) }
            }
            Some(_) => HookRun::Running,
        };
        live.stop = Some(Stop { reason, deadline, pre_stop, waits_for, step: StopStep::PreStop });
        if pre_stop == HookRun::Running {
            let instance = self.instance_ref(index, attempt);
            context.emit(Action::RunHook { instance, hook: Hook::PreStop });
        }
        self.drive_stop(index, context);
    }

    /// Kills a container that is running or starting, without a grace period.
    pub(super) fn kill_now(
        &mut self,
        index: usize,
        reason: StopReason,
        message: String,
        context: &mut SyncContext<'_>,
    ) {
        if self.slots[index].live().is_some_and(|live| live.stop.is_none()) {
            self.event(context, Some(index), EventKind::Normal, "Killing", message);
            self.abandon_post_start(index, context);
        }
        let attempt = match &mut self.slots[index].state {
            SlotState::Idle => return,
            state @ (SlotState::Pulling { .. } | SlotState::Fetching { .. }) => {
                // Nothing is running yet, and the result of the pull will be stale.
                *state = SlotState::Idle;
                return;
            }
            SlotState::Starting { unwanted: Some(_), .. } => return,
            SlotState::Starting { attempt, unwanted, .. } => {
                *unwanted = Some(reason);
                *attempt
            }
            SlotState::Live(live) => {
                match &mut live.stop {
                    Some(stop) if stop.step == StopStep::Killed => return,
                    Some(stop) => stop.step = StopStep::Killed,
                    none => *none = Some(Stop::killed(reason, context.now)),
                }
                live.attempt
            }
        };
        self.stop_probes(index);
        let instance = self.instance_ref(index, attempt);
        context.emit(Action::Kill { instance });
    }

    /// Cancels the `postStart` hook of an instance that is being stopped, which is then running but unready.
    fn abandon_post_start(&mut self, index: usize, context: &mut SyncContext<'_>) {
        let Some(live) = self.slots[index].live_mut() else { return };
        let (attempt, previous_state) = (live.attempt, core::mem::replace(&mut live.post_start, HookRun::Over));
        if previous_state == HookRun::Over {
            return;
        }
        let instance = self.instance_ref(index, attempt);
        if let Some(newest) = self.runtime.newest_mut(&instance.container) {
            newest.state = InstanceState::Running;
        }
        self.withhold_readiness(index);
        if previous_state == HookRun::Running {
            context.emit(Action::CancelHook { instance, hook: Hook::PostStart });
        }
    }

    /// Stops a container whose `postStart` hook failed. Its restart policy then applies (HOOK-01).
    pub(super) fn stop_failed_hook(&mut self, index: usize, context: &mut SyncContext<'_>) {
        let grace = self.kill_grace(index, StopReason::PostStartHook);
        let message = String::from("FailedPostStartHook");
        self.begin_stop(index, StopReason::PostStartHook, message, grace, Vec::new(), context);
    }

    /// Shortens the stop deadline to `deadline`, if that is earlier (TERM-05).
    pub(super) fn shorten_stop_deadline(&mut self, index: usize, deadline: Instant, context: &mut SyncContext<'_>) {
        let Some(stop) = self.slots[index].live_mut().and_then(|live| live.stop.as_mut()) else { return };
        stop.deadline = stop.deadline.min(deadline);
        if let StopStep::Signalled { kill_at } = &mut stop.step {
            *kill_at = (*kill_at).min(stop.deadline.max(context.now + MINIMUM_GRACE));
        }
    }

    /// Advances a stop as far as the time and the other containers allow.
    pub(super) fn drive_stop(&mut self, index: usize, context: &mut SyncContext<'_>) {
        let waits = self.waits_for_other_containers(index);
        let Some(live) = self.slots[index].live_mut() else { return };
        let attempt = live.attempt;
        let Some(stop) = live.stop.as_mut() else { return };
        let grace_expired = context.now >= stop.deadline;
        if stop.step == StopStep::PreStop {
            if stop.pre_stop.wake().is_some_and(|until| until <= context.now) {
                stop.pre_stop = HookRun::Over;
            }
            if stop.pre_stop == HookRun::Over || grace_expired {
                stop.step = StopStep::Turn;
            }
        }
        match stop.step {
            StopStep::Turn if !waits || grace_expired => {
                stop.step = StopStep::Signalled { kill_at: stop.deadline.max(context.now + MINIMUM_GRACE) };
                let signal = self.stop_signal(index);
                let instance = self.instance_ref(index, attempt);
                context.emit(Action::Signal { instance, signal });
            }
            StopStep::Signalled { kill_at } if kill_at <= context.now => {
                stop.step = StopStep::Killed;
                self.stop_probes(index);
                let instance = self.instance_ref(index, attempt);
                context.emit(Action::Kill { instance });
            }
            StopStep::PreStop | StopStep::Turn | StopStep::Signalled { .. } | StopStep::Killed => {}
        }
    }

    /// Returns true if the container must wait for others to exit before it is sent its stop signal (SIDE-04).
    pub(super) fn waits_for_other_containers(&self, index: usize) -> bool {
        let stop = self.slots[index].live().and_then(|live| live.stop.as_ref());
        // The next sidecar is the last in the list, and the last to exit.
        stop.is_some_and(|stop| stop.waits_for.iter().rev().any(|&other| !self.slots[other].is_idle()))
    }

    fn stop_signal(&self, index: usize) -> CowStr {
        match &self.container(index).stop_signal {
            None => CowStr::Borrowed("SIGTERM"),
            Some(signal) => CowStr::Owned(signal.clone()),
        }
    }
}
