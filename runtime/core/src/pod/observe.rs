//! Applies inputs to a pod's state. Decisions are made afterwards, by [`Pod::sync`].

use alloc::format;
use alloc::string::String;

use super::slot::{Hold, HookRun, Live, SlotState, Stop};
use super::termination::Cause;
use super::{Pod, SandboxState, SyncContext};
use crate::event::EventKind;
use crate::ids::InstanceRef;
use crate::messages::{Action, Hook, Outcome, Trap};
use crate::reasons;
use crate::restart;
use crate::runtime::{Instance, InstanceState, Sandbox, StopReason};
use crate::shortage::MemoryLimit;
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
    pub(crate) fn remark(
        &mut self,
        instance: &InstanceRef,
        reason: CowStr,
        message: String,
        context: &mut SyncContext<'_>,
    ) {
        let index = self.slot_named(&instance.container);
        if let Some(index) = index.filter(|index| self.slots[*index].is_current_attempt(instance.attempt)) {
            let kind = if reason == crate::reasons::COMPILING { EventKind::Normal } else { EventKind::Warning };
            self.event(context, Some(index), kind, reason, message);
        }
    }

    pub(crate) fn teardown_done(&mut self, attempt: u32) {
        if self.sandbox == (SandboxState::TearingDown { attempt }) {
            self.mark_torn_down();
        }
    }

    pub(crate) fn sandbox_ready(&mut self, attempt: u32, ips: alloc::vec::Vec<String>) {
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

    pub(crate) fn sandbox_failed(
        &mut self,
        attempt: u32,
        reason: CowStr,
        message: String,
        context: &mut SyncContext<'_>,
    ) {
        if self.sandbox != (SandboxState::SettingUp { attempt }) {
            return;
        }
        self.sandbox = SandboxState::None { retry_at: Some(context.now + SANDBOX_RETRY) };
        let event = self.recorder.record(&self.uid, context, String::new(), EventKind::Warning, reason, message);
        context.emit(Action::Record { event });
    }

    pub(crate) fn try_again(&mut self, now: Instant) {
        if let SandboxState::None { retry_at: Some(retry_at) } = &mut self.sandbox {
            *retry_at = now.min(*retry_at);
        }
        let holds = self.slots.iter_mut().filter_map(|slot| slot.hold.as_mut());
        for hold in holds.filter(|hold| hold.reason == reasons::CREATE_CONTAINER_CONFIG_ERROR) {
            hold.retry_at = hold.retry_at.map(|retry_at| now.min(retry_at));
        }
    }

    pub(crate) fn handle_started(
        &mut self,
        instance: &InstanceRef,
        id: String,
        has_exited: bool,
        context: &mut SyncContext<'_>,
    ) {
        let Some(index) = self.slot_named(&instance.container) else { return };
        let SlotState::Starting { attempt, image_id, hash, unwanted } = &mut self.slots[index].state else { return };
        if *attempt != instance.attempt {
            return;
        }
        let (image_id, hash, unwanted) = (core::mem::take(image_id), *hash, *unwanted);
        let (post_start, current) = (self.container(index).post_start, self.container(index).hash);
        self.event(context, Some(index), EventKind::Normal, "Created", "Container created");
        self.event(context, Some(index), EventKind::Normal, "Started", "Container started");
        let post_start = match post_start {
            None => HookRun::Over,
            // Skip the hook if the instance is to be killed or has already exited.
            _ if unwanted.is_some() || has_exited => HookRun::Over,
            Some(Handler::Sleep(seconds)) => {
                HookRun::Sleeping { until: context.now + Duration::from_secs(u64::from(seconds)) }
            }
            Some(_) => {
                context.emit(Action::RunHook { instance: instance.clone(), hook: Hook::PostStart });
                HookRun::Running
            }
        };
        let slot = &mut self.slots[index];
        let restart_count = slot.restarts;
        slot.restarts = slot.restarts.saturating_add(1);
        slot.hold = None;
        slot.started_hash = Some(hash);
        // KILL was already requested.
        let stop = unwanted.map(|reason| Stop::killed(reason, context.now));
        slot.state = SlotState::Live(Live { attempt: instance.attempt, post_start, stop });
        // The container is Running only after `postStart` has finished (HOOK-01).
        let state = if post_start == HookRun::Over { InstanceState::Running } else { InstanceState::Created };
        self.push_instance(Instance {
            name: String::from(&*instance.container),
            id,
            state,
            restart_count,
            created_at: Some(context.now),
            started_at: Some(context.now),
            image_id,
            changed: hash != current,
            ..Instance::default()
        });
        if state == InstanceState::Running && unwanted.is_none() {
            self.arm_probes(index, context);
        } else if unwanted.is_some() && self.container(index).post_start.is_some() {
            self.withhold_readiness(index);
        }
    }

    fn push_instance(&mut self, instance: Instance) {
        let newest = self.runtime.insert_sorted(instance);
        let instances = &mut self.runtime.instances;
        while instances.get(newest + MAX_INSTANCES_KEPT).is_some_and(|old| old.name == instances[newest].name) {
            instances.remove(newest + MAX_INSTANCES_KEPT);
        }
    }

    pub(crate) fn start_failed(
        &mut self,
        instance: &InstanceRef,
        reason: CowStr,
        message: String,
        context: &mut SyncContext<'_>,
    ) {
        let Some(index) = self.slot_named(&instance.container) else { return };
        let SlotState::Starting { attempt, image_id, hash, unwanted } = &mut self.slots[index].state else { return };
        if *attempt != instance.attempt {
            return;
        }
        let (image_id, hash, unwanted) = (core::mem::take(image_id), *hash, unwanted.is_some());
        self.slots[index].state = SlotState::Idle;
        if unwanted {
            return;
        }
        let event_message = format!("Error: {message}");
        self.event(context, Some(index), EventKind::Warning, "Failed", event_message);
        if reason == reasons::RUN_CONTAINER_ERROR {
            // A container that was created but failed to start counts as terminated (STATE-03).
            let slot = &mut self.slots[index];
            let restart_count = slot.restarts;
            slot.restarts = slot.restarts.saturating_add(1);
            slot.last_exit = Some(context.now);
            self.push_instance(Instance {
                name: String::from(&*instance.container),
                id: format!("{}-{}-{}", self.uid, instance.container, instance.attempt),
                state: InstanceState::Exited,
                restart_count,
                created_at: Some(context.now),
                finished_at: Some(context.now),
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
        self.schedule_retry(index, reason, message, context);
    }

    pub(crate) fn handle_exited(
        &mut self,
        instance: &InstanceRef,
        outcome: Outcome,
        message: String,
        limit: MemoryLimit,
        context: &mut SyncContext<'_>,
    ) {
        let Some(index) = self.slot_named(&instance.container) else { return };
        if matches!(&self.slots[index].state, SlotState::Starting { attempt, .. } if *attempt == instance.attempt) {
            // An exit also serves as the response to the start.
            let id = format!("{}-{}-{}", self.uid, instance.container, instance.attempt);
            self.handle_started(instance, id, true, context);
        }
        let slot = &mut self.slots[index];
        let Some(live) = slot.current(instance.attempt) else { return };
        let stopped_for = live.stop.as_ref().map(|stop| stop.reason);
        let post_start = live.post_start;
        let pre_stop = live.stop.as_ref().map_or(HookRun::Over, |stop| stop.pre_stop);
        let hook_overran = live.stop.as_ref().is_some_and(|stop| stop.hook_overran(context.now));
        let past_deadline =
            self.ending.as_ref().is_some_and(|termination| termination.cause == Cause::DeadlineExceeded);
        let is_interrupted = match stopped_for {
            Some(StopReason::PodEnds) => self.ended_by_node() == Some(reasons::TERMINATED),
            other => other == Some(StopReason::Interrupted),
        };
        let reason = match outcome.reason() {
            reasons::ERROR if past_deadline && stopped_for == Some(StopReason::PodEnds) => reasons::DEADLINE_EXCEEDED,
            _ if outcome.exit_code() == 0 && is_interrupted => reasons::TERMINATED,
            reason => reason,
        };

        let slot = &mut self.slots[index];
        slot.state = SlotState::Idle;
        slot.hold = None;
        // A stop for a node shutdown does not count for the crash-loop back-off.
        slot.last_exit = (stopped_for != Some(StopReason::Interrupted)).then_some(context.now);
        for (hook, run) in [(Hook::PostStart, post_start), (Hook::PreStop, pre_stop)] {
            if run == HookRun::Running {
                context.emit(Action::CancelHook { instance: instance.clone(), hook });
            }
        }
        if let Some(newest) = self.runtime.newest_mut(&instance.container) {
            newest.state = InstanceState::Exited;
            newest.finished_at = Some(context.now);
            newest.exit_code = outcome.exit_code();
            newest.signal = outcome.signal();
            newest.reason = CowStr::Borrowed(reason);
            newest.message = message;
            newest.stopped_for = stopped_for;
        }
        if hook_overran {
            self.report_failed_pre_stop(index, context);
        }
        if outcome == Outcome::Trap(Trap::OutOfMemory) {
            let cause = match limit {
                MemoryLimit::Node => "was killed because the node is out of memory",
                MemoryLimit::Own => "exceeded its memory limit and was killed",
            };
            let message = format!("Container {} {cause}", instance.container);
            self.event(context, Some(index), EventKind::Warning, "OOMKilling", message);
        }
        if stopped_for.is_none() {
            self.record_exit_event(index, outcome, context);
        }
        self.disarm_probes(index, context);
    }

    /// Records an event for an exit that the node did not request (PHASE-06).
    fn record_exit_event(&mut self, index: usize, outcome: Outcome, context: &mut SyncContext<'_>) {
        let (name, code, reason) = (self.slots[index].name.clone(), outcome.exit_code(), outcome.reason());
        match code {
            0 => {
                self.event(context, Some(index), EventKind::Normal, "Completed", format!("Container {name} completed"))
            }
            _ => {
                let message = format!("Container {name} failed with exit code {code} ({reason})");
                self.event(context, Some(index), EventKind::Warning, "Failed", message);
            }
        }
    }

    pub(crate) fn hook_done(
        &mut self,
        instance: &InstanceRef,
        hook: Hook,
        result: Result<(), String>,
        context: &mut SyncContext<'_>,
    ) {
        let Some(index) = self.slot_named(&instance.container) else { return };
        let Some(live) = self.slots[index].current(instance.attempt) else { return };
        match hook {
            Hook::PostStart if live.post_start == HookRun::Running => {
                live.post_start = HookRun::Over;
                match result {
                    Ok(()) => self.post_start_finished(index, context),
                    Err(error) => {
                        // The error may contain secrets, and events are widely readable.
                        let message = "PostStartHook failed";
                        self.event(context, Some(index), EventKind::Warning, "FailedPostStartHook", message);
                        let reason = CowStr::Borrowed(reasons::POST_START_HOOK_ERROR);
                        self.slots[index].hold = Some(Hold { reason, message: error, retry_at: None, then: None });
                        self.stop_failed_hook(index, context);
                    }
                }
            }
            Hook::PreStop => {
                let Some(stop) = live.stop.as_mut().filter(|stop| stop.pre_stop == HookRun::Running) else { return };
                stop.pre_stop = HookRun::Over;
                if result.is_err() {
                    self.report_failed_pre_stop(index, context);
                }
            }
            Hook::PostStart => {}
        }
    }

    fn report_failed_pre_stop(&mut self, index: usize, context: &mut SyncContext<'_>) {
        self.event(context, Some(index), EventKind::Warning, "FailedPreStopHook", "PreStopHook failed");
    }

    /// Marks the container as Running and starts its probes (HOOK-01).
    pub(super) fn post_start_finished(&mut self, index: usize, context: &mut SyncContext<'_>) {
        let name = self.slots[index].name.clone();
        if let Some(newest) = self.runtime.newest_mut(&name) {
            newest.state = InstanceState::Running;
        }
        self.arm_probes(index, context);
    }

    pub(crate) fn condition_set(&mut self, condition: Condition, context: &mut SyncContext<'_>) {
        if !reasons::BUILT_IN_CONDITIONS.contains(&&*condition.kind) {
            self.set_condition(condition, context);
        }
    }

    /// Sets a condition and publishes the status if the condition changed.
    pub(super) fn set_condition(&mut self, condition: Condition, context: &mut SyncContext<'_>) {
        let conditions = &mut self.status.conditions;
        let existing = conditions.iter_mut().find(|existing| existing.kind == condition.kind);
        let since = existing
            .as_ref()
            .and_then(|existing| existing.last_transition_time.filter(|_| existing.status == condition.status));
        let condition = Condition { last_transition_time: since.or(Some(context.now)), ..condition };
        match existing {
            Some(existing) if *existing == condition => return,
            Some(existing) => *existing = condition,
            None => conditions.push(condition),
        }
        if !self.gone {
            context.emit(Action::StatusChanged { pod: self.uid.clone() });
        }
    }
}
