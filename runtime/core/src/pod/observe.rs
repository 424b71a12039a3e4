//! Applies inputs to a pod's state. Decisions are made afterwards, by [`Pod::sync`].

use alloc::format;
use alloc::string::String;

use super::slot::{Hold, HookRun, Live, SlotState, Stop};
use super::termination::Cause;
use super::{Pod, SandboxState, SyncContext};
use crate::event::EventKind;
use crate::io::{Action, Hook, Input, InstanceRef, Outcome, Trap};
use crate::reasons;
use crate::restart;
use crate::runtime::{Instance, InstanceState, Sandbox, StopReason};
use crate::spec::Handler;
use crate::status::{Condition, CowStr};
use crate::time::{Duration, Instant};

/// Delay between attempts to set up a sandbox.
const SANDBOX_RETRY: Duration = Duration::from_secs(10);

/// Number of instances kept per container: the current and the previous one (STATE-04).
const MAX_INSTANCES_KEPT: usize = 2;

/// Exit code of a container that was created but failed to start.
const START_ERROR_CODE: i32 = 128;

impl Pod {
    /// Applies an input for this pod. Stale inputs are ignored.
    pub(crate) fn observe(&mut self, input: Input, out: &mut SyncContext<'_>) {
        match input {
            // Handled by the node.
            Input::Applied { .. }
            | Input::Restored { .. }
            | Input::NodeChanged { .. }
            | Input::Pressure { .. }
            | Input::Shutdown { .. }
            | Input::GroupApplied { .. }
            | Input::GroupRemoved { .. }
            // Probe results have their own entry point in `probing.rs`.
            | Input::ProbeResult { .. } => {}
            Input::DeleteRequested { grace_seconds, .. } => self.delete(grace_seconds, out),
            Input::SandboxReady { attempt, ips, .. } => self.sandbox_ready(attempt, ips),
            Input::SandboxFailed { attempt, reason, message, .. } => self.sandbox_failed(attempt, reason, message, out),
            Input::TryAgain { .. } => self.try_again(out.now),
            Input::ImagePulling { instance } => self.image_pulling(&instance, out),
            Input::ImageReady { instance, image_id, pulled } => {
                self.image_ready(&instance, image_id, pulled, out);
            }
            Input::ImageFailed { instance, reason, message } => self.image_failed(&instance, reason, message, out),
            Input::Started { instance, id } => self.started(&instance, id, false, out),
            Input::StartFailed { instance, reason, message } => self.start_failed(&instance, reason, message, out),
            Input::Exited { instance, outcome, message } => self.exited(&instance, outcome, message, out),
            Input::HookDone { instance, hook, result } => self.hook_done(&instance, hook, result, out),
            Input::Remark { instance, reason, message } => {
                let index = self.slot_named(&instance.container);
                if let Some(index) = index.filter(|index| self.slots[*index].is_at(instance.attempt)) {
                    self.event(out, Some(index), EventKind::Warning, reason, message);
                }
            }
            Input::ConditionSet { condition, .. } => self.condition_set(condition, out),
            Input::Evict { disruption, grace_seconds, .. } => self.disrupt(disruption, grace_seconds, out),
            Input::LimitExceeded { message, .. } => self.limit_exceeded(message, out),
            Input::ResourcesUpdated { instance, revision } => self.resources_updated(&instance, revision),
            Input::ResourcesFailed { instance, revision, message } => {
                self.resources_failed(&instance, revision, message, out);
            }
            Input::TornDown { attempt, .. } => {
                if self.sandbox == (SandboxState::TearingDown { attempt }) {
                    self.torn_down();
                }
            }
        }
    }

    fn sandbox_ready(&mut self, attempt: u32, ips: alloc::vec::Vec<String>) {
        if self.sandbox != (SandboxState::SettingUp { attempt }) {
            return;
        }
        self.sandbox = SandboxState::Ready { attempt };
        self.runtime.sandboxes = alloc::vec![Sandbox {
            ready: true,
            attempt,
            has_ip: !ips.is_empty(),
            host_network: self.spec.host_network,
        }];
        self.runtime.ips = ips;
    }

    fn sandbox_failed(&mut self, attempt: u32, reason: CowStr, message: String, out: &mut SyncContext<'_>) {
        if self.sandbox != (SandboxState::SettingUp { attempt }) {
            return;
        }
        self.sandbox = SandboxState::None { retry_at: Some(out.now + SANDBOX_RETRY) };
        let event = self.recorder.record(&self.uid, out, String::new(), EventKind::Warning, reason, message);
        out.emit(Action::Record { event });
    }

    fn try_again(&mut self, now: Instant) {
        if let SandboxState::None { retry_at: Some(at) } = &mut self.sandbox {
            *at = now.min(*at);
        }
        let holds = self.slots.iter_mut().filter_map(|slot| slot.hold.as_mut());
        for hold in holds.filter(|hold| hold.reason == reasons::CREATE_CONTAINER_CONFIG_ERROR) {
            hold.retry_at = hold.retry_at.map(|at| now.min(at));
        }
    }

    fn started(&mut self, at: &InstanceRef, id: String, ended: bool, out: &mut SyncContext<'_>) {
        let Some(index) = self.slot_named(&at.container) else { return };
        let SlotState::Starting { attempt, image_id, hash, unwanted } = &mut self.slots[index].state else { return };
        if *attempt != at.attempt {
            return;
        }
        let (image_id, hash, unwanted) = (core::mem::take(image_id), *hash, *unwanted);
        let (post_start, current) = (self.container(index).post_start, self.container(index).hash);
        self.event(out, Some(index), EventKind::Normal, "Created", "Container created");
        self.event(out, Some(index), EventKind::Normal, "Started", "Container started");
        let post_start = match post_start {
            None => HookRun::Over,
            // Skip the hook if the instance is to be killed or has already exited.
            _ if unwanted.is_some() || ended => HookRun::Over,
            Some(Handler::Sleep(seconds)) => {
                HookRun::Sleeping { until: out.now + Duration::from_secs(u64::from(seconds)) }
            }
            Some(_) => {
                out.emit(Action::RunHook { instance: at.clone(), hook: Hook::PostStart });
                HookRun::Running
            }
        };
        let slot = &mut self.slots[index];
        let restart_count = slot.restarts;
        slot.restarts = slot.restarts.saturating_add(1);
        slot.hold = None;
        slot.started_hash = Some(hash);
        // KILL was already requested.
        let stop = unwanted.map(|reason| Stop::killed(reason, out.now));
        slot.state = SlotState::Live(Live { attempt: at.attempt, post_start, stop });
        // The container is Running only after `postStart` has finished (HOOK-01).
        let state = if post_start == HookRun::Over { InstanceState::Running } else { InstanceState::Created };
        self.push_instance(Instance {
            name: String::from(&*at.container),
            id,
            state,
            restart_count,
            created_at: Some(out.now),
            started_at: Some(out.now),
            image_id,
            changed: hash != current,
            ..Instance::default()
        });
        if state == InstanceState::Running && unwanted.is_none() {
            self.arm_probes(index, out);
        }
    }

    fn push_instance(&mut self, instance: Instance) {
        let instances = &mut self.runtime.instances;
        instances.reserve_exact(1);
        instances.insert(0, instance);
        let mut seen = 0;
        let name = instances[0].name.clone();
        instances.retain(|i| {
            seen += usize::from(i.name == name);
            i.name != name || seen <= MAX_INSTANCES_KEPT
        });
    }

    fn start_failed(&mut self, at: &InstanceRef, reason: CowStr, message: String, out: &mut SyncContext<'_>) {
        let Some(index) = self.slot_named(&at.container) else { return };
        let SlotState::Starting { attempt, image_id, hash, unwanted } = &mut self.slots[index].state else { return };
        if *attempt != at.attempt {
            return;
        }
        let (image_id, hash, unwanted) = (core::mem::take(image_id), *hash, unwanted.is_some());
        self.slots[index].state = SlotState::Idle;
        if unwanted {
            return;
        }
        let event_message = format!("Error: {message}");
        self.event(out, Some(index), EventKind::Warning, "Failed", event_message);
        if reason == reasons::RUN_CONTAINER_ERROR {
            // A container that was created but failed to start counts as terminated (STATE-03).
            let slot = &mut self.slots[index];
            let restart_count = slot.restarts;
            slot.restarts = slot.restarts.saturating_add(1);
            slot.last_exit = Some(out.now);
            self.push_instance(Instance {
                name: String::from(&*at.container),
                id: format!("{}-{}-{}", self.uid, at.container, at.attempt),
                state: InstanceState::Exited,
                restart_count,
                created_at: Some(out.now),
                finished_at: Some(out.now),
                exit_code: START_ERROR_CODE,
                reason: CowStr::Borrowed(reasons::START_ERROR),
                message: message.clone(),
                image_id,
                changed: hash != self.container(index).hash,
                ..Instance::default()
            });
            let policy = self.spec.restart_policy;
            if !restart::should_restart_after_exit(self.container(index), policy, START_ERROR_CODE) {
                return;
            }
        }
        self.schedule_retry(index, reason, message, out);
    }

    fn exited(&mut self, at: &InstanceRef, outcome: Outcome, message: String, out: &mut SyncContext<'_>) {
        let Some(index) = self.slot_named(&at.container) else { return };
        if matches!(&self.slots[index].state, SlotState::Starting { attempt, .. } if *attempt == at.attempt) {
            // An exit also serves as the response to the start.
            let id = format!("{}-{}-{}", self.uid, at.container, at.attempt);
            self.started(at, id, true, out);
        }
        let slot = &mut self.slots[index];
        let Some(live) = slot.current(at.attempt) else { return };
        let stopped_for = live.stop.as_ref().map(|stop| stop.reason);
        let post_start = live.post_start;
        let pre_stop = live.stop.as_ref().map_or(HookRun::Over, |stop| stop.pre_stop);
        let past_deadline = self.ending.as_ref().is_some_and(|ending| ending.cause == Cause::DeadlineExceeded);
        let reason = match outcome.reason() {
            reasons::ERROR if past_deadline && stopped_for == Some(StopReason::PodEnds) => reasons::DEADLINE_EXCEEDED,
            reason => reason,
        };
        slot.state = SlotState::Idle;
        slot.hold = None;
        // A stop for a node shutdown does not count for the crash-loop back-off.
        slot.last_exit = (stopped_for != Some(StopReason::Interrupted)).then_some(out.now);
        for (hook, run) in [(Hook::PostStart, post_start), (Hook::PreStop, pre_stop)] {
            if run == HookRun::Running {
                out.emit(Action::CancelHook { instance: at.clone(), hook });
            }
        }
        if let Some(newest) = self.runtime.instances.iter_mut().find(|i| *i.name == *at.container) {
            newest.state = InstanceState::Exited;
            newest.finished_at = Some(out.now);
            newest.exit_code = outcome.exit_code();
            newest.signal = outcome.signal();
            newest.reason = CowStr::Borrowed(reason);
            newest.message = message;
            newest.stopped_for = stopped_for;
        }
        if outcome == Outcome::Trap(Trap::OutOfMemory) {
            let message = format!("Container {} exceeded its memory limit and was killed", at.container);
            self.event(out, Some(index), EventKind::Warning, "OOMKilling", message);
        }
        if stopped_for.is_none() {
            self.record_exit_event(index, outcome, out);
        }
        self.disarm_probes(index, out);
    }

    /// Records an event for an exit that the node did not request (PHASE-06).
    fn record_exit_event(&mut self, index: usize, outcome: Outcome, out: &mut SyncContext<'_>) {
        let (name, code, reason) = (self.slots[index].name.clone(), outcome.exit_code(), outcome.reason());
        match code {
            0 => self.event(out, Some(index), EventKind::Normal, "Completed", format!("Container {name} completed")),
            _ => {
                let message = format!("Container {name} failed with exit code {code} ({reason})");
                self.event(out, Some(index), EventKind::Warning, "Failed", message);
            }
        }
    }

    fn hook_done(&mut self, at: &InstanceRef, hook: Hook, result: Result<(), String>, out: &mut SyncContext<'_>) {
        let Some(index) = self.slot_named(&at.container) else { return };
        let Some(live) = self.slots[index].current(at.attempt) else { return };
        match hook {
            Hook::PostStart if live.post_start == HookRun::Running => {
                live.post_start = HookRun::Over;
                match result {
                    Ok(()) => self.post_start_finished(index, out),
                    Err(error) => {
                        // The error may contain secrets, and events are widely readable.
                        let message = "PostStartHook failed";
                        self.event(out, Some(index), EventKind::Warning, "FailedPostStartHook", message);
                        let reason = CowStr::Borrowed(reasons::POST_START_HOOK_ERROR);
                        self.slots[index].hold = Some(Hold { reason, message: error, retry_at: None, then: None });
                        self.stop_failed_hook(index, out);
                    }
                }
            }
            Hook::PreStop => {
                let Some(stop) = live.stop.as_mut().filter(|stop| stop.pre_stop == HookRun::Running) else { return };
                stop.pre_stop = HookRun::Over;
                if result.is_err() {
                    let message = "PreStopHook failed";
                    self.event(out, Some(index), EventKind::Warning, "FailedPreStopHook", message);
                }
            }
            Hook::PostStart => {}
        }
    }

    /// Marks the container as Running and starts its probes (HOOK-01).
    pub(super) fn post_start_finished(&mut self, index: usize, out: &mut SyncContext<'_>) {
        let name = self.slots[index].name.clone();
        if let Some(newest) = self.runtime.instances.iter_mut().find(|i| *i.name == *name) {
            newest.state = InstanceState::Running;
        }
        self.arm_probes(index, out);
    }

    fn condition_set(&mut self, condition: Condition, out: &mut SyncContext<'_>) {
        if !reasons::BUILT_IN_CONDITIONS.contains(&&*condition.kind) {
            self.set_condition(condition, out);
        }
    }

    /// Sets a condition and publishes the status if the condition changed.
    pub(super) fn set_condition(&mut self, condition: Condition, out: &mut SyncContext<'_>) {
        let conditions = &mut self.status.conditions;
        let known = conditions.iter_mut().find(|known| known.kind == condition.kind);
        let since =
            known.as_ref().and_then(|known| known.last_transition_time.filter(|_| known.status == condition.status));
        let condition = Condition { last_transition_time: since.or(Some(out.now)), ..condition };
        match known {
            Some(known) if *known == condition => return,
            Some(known) => *known = condition,
            None => conditions.push(condition),
        }
        if !self.gone {
            out.emit(Action::StatusChanged { pod: self.uid.clone() });
        }
    }
}
