//! Resumes a pod from its record after its instances were lost (TERM-07, TERM-11, INIT-06).

use alloc::string::String;

use super::probing::has_started;
use super::slot::{Hold, Slot, SlotState};
use super::termination::Cause;
use super::{Pod, SandboxState, SyncContext};
use crate::actions;
use crate::event::EventKind;
use crate::messages::{Action, Interruption};
use crate::reasons;
use crate::restart;
use crate::runtime::{Instance, InstanceState, StopReason};
use crate::spec::{ContainerKind, ContainerSpec, RestartPolicy};
use crate::status::CowStr;
use crate::time::Instant;

impl Pod {
    /// Checks the invariants of a decoded pod. The error describes the violated one.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        if *self.uid.0 != *self.meta.uid {
            return Err("uid does not match the metadata");
        }
        if self.slots.len() != self.spec.all_containers().count() {
            return Err("containers do not match the spec");
        }
        let mut position = [0; 3];
        for (slot, (kind, container)) in self.slots.iter().zip(self.spec.all_containers()) {
            let position = &mut position[kind as usize];
            if (slot.kind, slot.index, &*slot.name) != (kind, *position, &*container.name) {
                return Err("containers do not match the spec");
            }
            *position += 1;
            let waits_for = slot.live().and_then(|live| live.stop.as_ref()).map(|stop| &*stop.waits_for);
            if waits_for.unwrap_or_default().iter().any(|&other| other >= self.slots.len()) {
                return Err("a container waits for one that does not exist");
            }
        }
        let names = || self.slots.iter().map(|slot| &*slot.name);
        if names().enumerate().any(|(index, name)| names().take(index).any(|other| other == name)) {
            return Err("duplicate container name");
        }
        Ok(())
    }

    /// Resumes the pod after its instances were lost. Restart policies and rules decide which containers start again.
    pub(crate) fn resume(&mut self, interruption: Interruption, context: &mut SyncContext<'_>) {
        self.clamp_times(context);
        let had_sandbox = self.had_sandbox();
        let is_resumable = self.ending.is_none();
        let fails_with_sandbox = is_resumable && interruption == Interruption::Reboot && self.fails_with_lost_sandbox();
        for index in 0..self.slots.len() {
            self.lose_instance(index, interruption, fails_with_sandbox, context);
            self.reset_probe_counts(index);
        }
        let fails = fails_with_sandbox || (is_resumable && self.has_nothing_to_resume());
        self.lose_sandbox(interruption, fails, context.now);
        if is_resumable && had_sandbox && (fails_with_sandbox || !fails) {
            let message = "Pod sandbox changed, it will be killed and re-created.";
            self.event(context, None, EventKind::Normal, "SandboxChanged", message);
        }
        // Publish how the containers exited before their instances are dropped.
        self.report(context);
        if fails {
            self.mark_interrupted(context);
            self.start_termination(Cause::Finished, context);
        } else if is_resumable && interruption == Interruption::Reboot {
            self.forget_init_containers();
        }
        if self.gone {
            // The driver may not have performed the earlier action.
            context.emit(Action::Gone { pod: self.uid.clone() });
        }
    }

    /// Returns true if the container must not run a second time after a crash. A driver makes the pod's record durable
    /// between [`Input::Started`](crate::Input::Started) and the first instruction of such a container.
    pub(crate) fn runs_at_most_once(&self, name: &str) -> bool {
        self.spec.container(name).is_some_and(|(kind, container)| {
            kind != ContainerKind::Ephemeral && restart::runs_at_most_once(container, self.spec.restart_policy)
        })
    }

    /// Returns true if a reboot fails the pod: as with the kubelet, a started pod with restart policy Never gets no
    /// second sandbox. The exceptions are a rule that restarts all containers, and an app container whose own policy or
    /// rules restart it, provided that the init containers may run again (INIT-06).
    fn fails_with_lost_sandbox(&self) -> bool {
        let policy = self.spec.restart_policy;
        if self.restart_all || policy != RestartPolicy::Never || self.runtime.instances.is_empty() {
            return false;
        }
        let mut live = self.slots.iter().filter(|slot| slot.is_live());
        let restarts_all = actions::restart_all_wanted(&self.spec, &self.runtime, &self.status)
            || live.any(|slot| restart::asks_to_restart_all(self.container_of(slot), reasons::EXIT_CODE_UNKNOWN));
        let runs_at_most_once = |container: &ContainerSpec| restart::runs_at_most_once(container, policy);
        !restarts_all
            && (self.spec.containers.iter().all(runs_at_most_once)
                || self.spec.init_containers.iter().any(runs_at_most_once))
    }

    /// Returns true if no app container will run again, or an interrupted init container must not run again.
    fn has_nothing_to_resume(&self) -> bool {
        let init_failed = |slot: &Slot| slot.kind == ContainerKind::Init && self.was_cut_short(slot);
        !self.restart_all
            && !actions::restart_all_wanted(&self.spec, &self.runtime, &self.status)
            && (self.all_app_containers_finished() || self.slots.iter().any(init_failed))
    }

    /// Returns the newest instance of a container if it was interrupted by an agent restart or a reboot.
    pub(super) fn interrupted(&self, slot: &Slot) -> Option<&Instance> {
        self.runtime.sorted().first(&slot.name).filter(|newest| newest.stopped_for == Some(StopReason::Interrupted))
    }

    /// Returns true if an init or app container was interrupted and does not run again, which fails the pod.
    pub(super) fn was_cut_short(&self, slot: &Slot) -> bool {
        slot.kind != ContainerKind::Ephemeral && self.interrupted(slot).is_some() && !self.restarts(slot)
    }

    /// Returns true if policy or rules start the container again after its newest instance.
    pub(super) fn restarts(&self, slot: &Slot) -> bool {
        let newest = self.runtime.sorted().first(&slot.name);
        slot.kind != ContainerKind::Ephemeral
            && restart::should_start(self.container_of(slot), self.spec.restart_policy, false, newest)
    }

    fn had_sandbox(&self) -> bool {
        matches!(self.sandbox, SandboxState::Ready { .. } | SandboxState::TearingDown { .. })
    }

    /// Clamps restored times: past events to now, and retry times to the maximum back-off.
    fn clamp_times(&mut self, context: &SyncContext<'_>) {
        let now = context.now;
        let latest = now + context.config.crash_loop.max.max(context.config.image_pull.max);
        let clamp_to_now = |at: &mut Option<Instant>| *at = at.map(|at| at.min(now));
        clamp_to_now(&mut self.status.start_time);
        for slot in &mut self.slots {
            clamp_to_now(&mut slot.last_exit);
            if let Some(Hold { retry_at: Some(at), .. }) = &mut slot.hold {
                *at = (*at).min(latest);
            }
        }

        // The driver that has postponed a retry no longer watches for the missing object.
        self.try_again(now + super::starting::CREATE_RETRY_DELAY);
    }

    /// Drops a container's pending action and marks its running instance as exited.
    fn lose_instance(&mut self, index: usize, interruption: Interruption, fails: bool, context: &mut SyncContext<'_>) {
        let slot = &mut self.slots[index];
        let SlotState::Live(live) = core::mem::take(&mut slot.state) else { return };
        let stopped_for = match live.stop {
            Some(stop) => stop.reason,
            None if fails || self.ending.is_some() => StopReason::PodEnds,
            None => StopReason::Interrupted,
        };
        slot.hold = None;
        // An interruption is not a failure of the container, so it does not count for the back-off.
        let counts_for_backoff = !matches!(stopped_for, StopReason::Interrupted | StopReason::RestartAllContainers);
        slot.last_exit = counts_for_backoff.then_some(context.now);
        let (reason, message) = match (stopped_for, interruption) {
            (StopReason::Interrupted, Interruption::Reboot) => (reasons::NODE_REBOOTED, reasons::ENDED_WITH_THE_NODE),
            (StopReason::Interrupted, _) => (reasons::AGENT_RESTARTED, reasons::ENDED_WITH_THE_AGENT),
            (StopReason::PodEnds, _) => (reasons::CONTAINER_STATUS_UNKNOWN, reasons::LOST_AT_TERMINATION),
            _ => (reasons::ERROR, ""),
        };
        let name = slot.name.clone();
        if let Some(newest) = self.runtime.newest_mut(&name) {
            *newest = Instance {
                state: InstanceState::Exited,
                finished_at: Some(context.now),
                exit_code: reasons::EXIT_CODE_UNKNOWN,
                reason: CowStr::Borrowed(reason),
                message: String::from(message),
                stopped_for: Some(stopped_for),
                ..core::mem::take(newest)
            };
        }
        self.disarm_probes(index, context);
    }

    /// Resets the sandbox state so that it is torn down if the pod terminates, and set up again otherwise.
    fn lose_sandbox(&mut self, interruption: Interruption, fails: bool, now: Instant) {
        if self.ending.is_some() || fails {
            // Tear the sandbox down, even if that repeats an earlier teardown.
            if let SandboxState::SettingUp { attempt } | SandboxState::TearingDown { attempt } = self.sandbox {
                self.sandbox = SandboxState::Ready { attempt };
            }
            return;
        }
        if self.sandbox != SandboxState::TornDown {
            // `retry_at` ensures that the volumes are torn down if the pod terminates before the next setup.
            self.sandbox = SandboxState::None { retry_at: (self.is_admitted() && !self.blocked).then_some(now) };
        }
        if interruption == Interruption::Reboot && self.spec.restart_policy != RestartPolicy::Never {
            self.runtime.sandboxes.iter_mut().for_each(|sandbox| sandbox.ready = false);
        } else {
            // Set up the same sandbox again, because a pod with policy Never gets no second one.
            self.runtime.sandboxes.clear();
        }
    }

    /// Returns true for an interrupted sidecar that has not started again. It restarts before the containers it serves,
    /// as at the first start (SIDE-01). A sidecar that fails while restarting stops blocking the others and is handled
    /// like any other crash.
    pub(super) fn is_lost_sidecar(&self, slot: &Slot) -> bool {
        let container = self.container_of(slot);
        if slot.kind != ContainerKind::Init || !container.is_sidecar() {
            return false;
        }

        let instances = self.runtime.sorted();
        let lost = |instance: Option<&Instance>| {
            instance.is_some_and(|instance| instance.stopped_for == Some(StopReason::Interrupted))
        };
        match instances.first(&slot.name) {
            Some(Instance { state: InstanceState::Created, .. }) => lost(instances.second(&slot.name)),
            Some(newest @ Instance { state: InstanceState::Running, .. }) => {
                !has_started(container, newest) && lost(instances.second(&slot.name))
            }
            newest => lost(newest),
        }
    }

    /// Drops the instances of init containers so that they run again, because a reboot loses their effects unless those
    /// were on disk (INIT-06).
    pub(super) fn forget_init_containers(&mut self) {
        for slot in self.slots.iter_mut().filter(|slot| slot.kind == ContainerKind::Init) {
            let newest = self.runtime.sorted().first(&slot.name);
            if newest.is_some_and(|i| i.state == InstanceState::Exited && i.exit_code == 0 && i.stopped_for.is_none()) {
                // Rerunning a completed container is not a crash, so no back-off applies.
                (slot.hold, slot.last_exit) = (None, None);
            }
        }
        let spec = &self.spec;
        self.runtime.instances.retain(|instance| spec.init_containers.iter().all(|c| c.name != instance.name));
    }
}
