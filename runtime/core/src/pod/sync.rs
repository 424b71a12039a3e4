//! The pod sync: computes actions from the whole state and emits them.

use alloc::format;
use alloc::vec::Vec;

use super::slot::{HookRun, Slot};
use super::termination::Cause;
use super::{Pod, SandboxState, SyncContext};
use crate::actions::{self, PodActions, PodView};
use crate::messages::Action;
use crate::restart;
use crate::runtime::{InstanceState, StopReason};
use crate::spec::{ContainerKind, ContainerSpec};
use crate::time::Instant;

impl Pod {
    /// Syncs the pod. It does only what is due, so it can be called at any time.
    pub(crate) fn sync(&mut self, context: &mut SyncContext<'_>) {
        if self.is_waiting() && self.ending.is_none() {
            return self.report(context);
        }
        self.drive_hooks(context);
        self.evict_if_toleration_expired(context);
        if self.ending.is_none() && self.active_deadline().is_some_and(|at| at <= context.now) {
            self.start_termination(Cause::DeadlineExceeded, context);
        }
        if self.ending.is_none() && self.all_app_containers_finished() {
            // Sidecars do not keep the pod alive, whatever their state (SIDE-06).
            self.start_termination(Cause::Finished, context);
        }
        if self.may_start_containers() && !self.blocked {
            self.apply_actions(context);
        }
        for index in 0..self.slots.len() {
            if self.ending.is_none() {
                self.advance_hold(index, context);
            }
            self.drive_stop(index, context);
        }
        self.drive_probes(context);
        if self.ending.is_some() {
            self.drive_termination(context);
        }
        self.announce_resize(context);
        self.report(context);
        self.remove_object_if_torn_down(context);
    }

    /// Returns when the pod next needs a sync if no input arrives first.
    pub(crate) fn next_wake(&self, now: Instant) -> Option<Instant> {
        self.next_wake_except_probes(now).into_iter().chain(self.next_probe()).min()
    }

    /// Returns the next deadline other than a probe's. Retries that were due by `now` count as handled.
    pub(super) fn next_wake_except_probes(&self, now: Instant) -> Option<Instant> {
        let next_retry = self.next_retry(now);
        let slots = self
            .slots
            .iter()
            .enumerate()
            .filter_map(|(index, slot)| slot.live()?.next_wake(self.waits_for_other_containers(index)));
        let reason_changes = self.slots.iter().filter_map(|slot| slot.hold.as_ref()?.then.as_ref().map(|(at, ..)| *at));
        // A terminating pod starts no containers.
        let reason_changes = reason_changes.filter(|_| self.ending.is_none());
        let sandbox = match self.sandbox {
            SandboxState::None { retry_at } if self.may_start_containers() => retry_at,
            _ => None,
        };
        let deadline = self.active_deadline().into_iter().chain(self.taint_deadline).chain(self.next_resize(now));
        let deadline = deadline.filter(|_| self.ending.is_none());
        slots.chain(reason_changes).chain(next_retry).chain(sandbox).chain(deadline).min()
    }

    /// Returns the next retry time of a container that waits only for its retry. A container that is past its retry
    /// time and has not started is blocked by its policy or by the start order.
    fn next_retry(&self, now: Instant) -> Option<Instant> {
        let retry_at = |slot: &Slot| slot.hold.as_ref()?.retry_at.filter(|at| *at > now && slot.is_idle());
        if !self.may_start_containers() || self.blocked || self.slots.iter().all(|slot| retry_at(slot).is_none()) {
            return None;
        }
        let actions = actions::compute(self.view());
        if actions.create_sandbox {
            return None;
        }
        self.to_start(&actions).filter_map(|index| retry_at(&self.slots[index])).min()
    }

    /// Returns true if all app containers have exited and none will restart.
    pub(super) fn all_app_containers_finished(&self) -> bool {
        let policy = self.spec.restart_policy;
        let has_finished = |container: &ContainerSpec| {
            let newest = self.runtime.sorted().first(&container.name);
            newest.is_some_and(|newest| {
                newest.state == InstanceState::Exited && !restart::should_restart_exited(container, policy, newest)
            })
        };
        !self.spec.containers.is_empty() && self.spec.containers.iter().all(has_finished)
    }

    /// Computes and applies the actions of a pod that is not terminating.
    fn apply_actions(&mut self, context: &mut SyncContext<'_>) {
        self.leave_failed_sandbox(context);
        if !self.restart_all && actions::restart_all_wanted(&self.spec, &self.runtime, &self.status) {
            self.restart_all = true;
            // Publish the container states before removing the instances. Otherwise the restart would look like lost
            // containers.
            self.report(context);
        }
        let actions = actions::compute(self.view());
        if self.restart_all {
            return self.restart_all_containers(context);
        }
        if actions.create_sandbox {
            return self.set_up(actions.attempt, context);
        }
        self.stop_selected(&actions, context);
        if actions.kill_pod && !self.waits_for_exit_codes(&actions) {
            return self.start_termination(Cause::Finished, context);
        }
        self.update_resources(&actions.updates, context);
        self.start_selected(&actions, context);
    }

    fn view(&self) -> PodView<'_> {
        PodView {
            spec: &self.spec,
            deleting: self.deletion.is_some(),
            restart_all: self.restart_all,
            runtime: &self.runtime,
            actuated: Some(&self.resize.actuated),
        }
    }

    /// Returns true if a container that is being stopped has restart rules. Its exit code then decides whether the pod
    /// is finished (RESTART-08).
    fn waits_for_exit_codes(&self, actions: &PodActions) -> bool {
        actions.containers_to_kill.iter().any(|kill| {
            let container = self.spec.containers.get(kill.index).filter(|_| kill.kind == ContainerKind::App);
            container.is_some_and(|container| !container.restart_policy_rules.is_empty())
        })
    }

    fn set_up(&mut self, attempt: u32, context: &mut SyncContext<'_>) {
        let SandboxState::None { retry_at } = self.sandbox else { return };
        if retry_at.is_some_and(|at| at > context.now) {
            return;
        }
        self.sandbox = SandboxState::SettingUp { attempt };
        context.emit(Action::SetUp { pod: self.uid.clone(), attempt });
    }

    fn stop_selected(&mut self, actions: &PodActions, context: &mut SyncContext<'_>) {
        for kill in &actions.containers_to_kill {
            let Some(index) = self.slot_of(kill.kind, kill.index) else { continue };
            let grace = self.kill_grace(index, kill.reason);
            if kill.reason == StopReason::Changed {
                self.slots[index].reset_backoff();
            }
            self.begin_stop(index, kill.reason, kill.message.clone(), grace, Vec::new(), context);
        }
    }

    fn start_selected(&mut self, actions: &PodActions, context: &mut SyncContext<'_>) {
        for index in self.to_start(actions).collect::<Vec<_>>() {
            // The containers that waited for a failed hook start now. They do not wait for its retry as well.
            let is_retry = self.has_just_failed(index, context.now);
            self.try_start(index, context);
            if !is_retry && self.blocks_later_containers(&self.slots[index]) {
                break;
            }
        }
    }

    /// Returns the slots to start, without those that must wait for a sidecar or a hook.
    fn to_start(&self, actions: &PodActions) -> impl Iterator<Item = usize> {
        let lists = [
            (ContainerKind::Ephemeral, &actions.ephemeral_containers_to_start),
            (ContainerKind::Init, &actions.init_containers_to_start),
            (ContainerKind::App, &actions.containers_to_start),
        ];
        let positions = lists.into_iter().flat_map(|(kind, list)| list.iter().map(move |&position| (kind, position)));
        let slots = positions.filter_map(|(kind, position)| self.slot_of(kind, position));

        // An ephemeral container never waits, so that a hook that hangs can be debugged.
        let last = self.slots.iter().position(|slot| self.is_lost_sidecar(slot) || self.blocks_later_containers(slot));
        slots.filter(move |&index| {
            last.is_none_or(|last| index <= last) || self.slots[index].kind == ContainerKind::Ephemeral
        })
    }

    /// Performs `RestartAllContainers`: kills and removes all instances, then restarts the pod in its sandbox
    /// (RESTART-09).
    fn restart_all_containers(&mut self, context: &mut SyncContext<'_>) {
        for index in 0..self.slots.len() {
            if self.slots[index].kind != ContainerKind::Ephemeral {
                let message = format!("Container {} is restarted with all containers", self.slots[index].name);
                self.kill_now(index, StopReason::RestartAllContainers, message, context);
            }
        }
        let busy = |slot: &Slot| slot.kind != ContainerKind::Ephemeral && !slot.is_idle();
        if self.slots.iter().any(busy) {
            return;
        }
        self.forget_for_restart(context);
        self.apply_actions(context);
    }

    /// Removes the stopped instances of all but ephemeral containers, so that the pod starts from the beginning.
    fn forget_for_restart(&mut self, context: &mut SyncContext<'_>) {
        for index in 0..self.slots.len() {
            let keeps_backoff = self.triggered_restart_all(index) || self.in_restart_all_backoff(index);
            if self.slots[index].kind != ContainerKind::Ephemeral && !keeps_backoff {
                (self.slots[index].hold, self.slots[index].last_exit) = (None, None);
            }
        }
        let spec = &self.spec;
        self.runtime.instances.retain(|i| spec.ephemeral_containers.iter().any(|c| c.name == i.name));
        self.restart_all = false;
        self.report(context);
    }

    /// Returns true if this container's exit triggered the restart of all containers. It then keeps its back-off, so
    /// that restarts cannot loop without a delay.
    fn triggered_restart_all(&self, index: usize) -> bool {
        let newest = self.runtime.sorted().first(&self.slots[index].name);
        newest.is_some_and(|instance| {
            let by_itself = matches!(
                instance.stopped_for,
                None | Some(StopReason::LivenessProbe | StopReason::StartupProbe | StopReason::PostStartHook)
            );
            by_itself && restart::asks_to_restart_all(self.container(index), instance.exit_code)
        })
    }

    /// Returns true if the container triggered an earlier restart of all containers and is still in back-off for it. A
    /// later trigger by another container does not clear the back-off, or two containers could alternate without a
    /// delay.
    fn in_restart_all_backoff(&self, index: usize) -> bool {
        // Any other exited container still has an instance.
        let slot = &self.slots[index];
        slot.last_exit.is_some() && self.runtime.sorted().first(&slot.name).is_none()
    }

    /// Completes `sleep` hooks, which the core times itself.
    fn drive_hooks(&mut self, context: &mut SyncContext<'_>) {
        for index in 0..self.slots.len() {
            let Some(live) = self.slots[index].live_mut() else { continue };
            if live.post_start.wake().is_some_and(|until| until <= context.now) {
                live.post_start = HookRun::Over;
                self.post_start_finished(index, context);
            }
        }
    }
}
