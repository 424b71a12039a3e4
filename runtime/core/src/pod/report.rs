//! Generates and publishes the pod's status.

use alloc::string::String;
use alloc::vec::Vec;

use super::slot::{HookRun, Slot, SlotState};
use super::termination::Cause;
use super::{Pod, SyncContext};
use crate::api_status::{self, StartFailure, StatusInput};
use crate::conditions;
use crate::messages::Action;
use crate::reasons;
use crate::spec::PodSpec;
use crate::status::{Condition, ContainerStatus, CowStr, Phase, PodStatus};
use crate::statuses::Statuses;
use crate::{status_manager, termination_message};

/// Maximum number of regeneration passes. A status converges in two or three, but convergence is not proven for every
/// record.
const MAX_STATUS_PASSES: usize = 8;

impl Pod {
    /// Regenerates the status and publishes it if it changed.
    ///
    /// A status depends on the previous one, so upstream's converges over several syncs. This one is iterated until it
    /// converges.
    pub(super) fn report(&mut self, context: &mut SyncContext<'_>) {
        let mut changed = false;
        for _ in 0..MAX_STATUS_PASSES {
            if !self.regenerate_status(context) {
                break;
            }
            changed = true;
        }
        if changed && !self.gone {
            context.emit(Action::StatusChanged { pod: self.uid.clone() });
        }
    }

    /// Regenerates the status once. Returns true if it changed.
    fn regenerate_status(&mut self, context: &SyncContext<'_>) -> bool {
        self.observe_generation();
        let is_fully_stopped = self.ending.is_some() && self.all_down();
        if !self.is_admitted() {
            let merged = status_manager::merge(&self.status, self.unadmitted_status(), false, context.now);
            let changed = merged != self.status;
            self.status = merged;
            return changed;
        }
        let failed_by_node = self.ending.as_ref().and_then(|termination| termination.cause.status());
        let start_failures = self.start_failures();
        let mut new = api_status::generate(StatusInput {
            meta: &self.meta,
            spec: &self.spec,
            runtime: &self.runtime,
            old: &self.status,
            deleting: self.deletion.is_some(),
            terminal: is_fully_stopped,
            start_failures: &start_failures,
            failed_by_node: failed_by_node.as_ref().map(|(reason, message)| (reason, *message)),
            now: context.now,
        });
        self.keep_pinned_images(&mut new);
        termination_message::truncate_to_pod_limit(&mut new, self.spec.all_containers().count());
        if let Some((reason, message)) = &failed_by_node
            && new.phase == Phase::Failed
        {
            // This applies even if the containers exited successfully, because their exit did not cause the
            // termination.
            (new.reason, new.message) = (reason.clone(), String::from(*message));
        }
        if is_fully_stopped {
            status_manager::terminate(&self.meta, &self.spec, &mut new);
        }
        add_restart_in_place(&mut new);
        new.qos_class = self.status.qos_class;
        new.observed_generation = self.observed_generation();
        self.add_resources(&mut new);
        if let Some(Cause::Node(verdict)) = self.ending.as_ref().map(|termination| &termination.cause)
            && let Some(disruption) = verdict.disruption
            && !self.status.phase.is_terminal()
        {
            new.conditions.retain(|condition| condition.kind != reasons::DISRUPTION_TARGET);
            new.conditions.push(self.disruption_target(disruption, verdict.message.clone()));
        }
        // Until the pod has fully stopped, a container may still run or restart, regardless of the statuses (PHASE-08).
        let merged = status_manager::merge(&self.status, new, !is_fully_stopped, context.now);
        let changed = merged != self.status;
        self.status = merged;
        changed
    }

    /// Writes the image of each container that is being started into its status, if `new` is about to replace that
    /// image.
    ///
    /// The instance does not exist yet, and it will take the name of its image from there.
    pub(super) fn pin_starting_images(&mut self, new: &PodSpec) {
        for ((slot, (_, old)), (_, new)) in self.slots.iter().zip(self.spec.all_containers()).zip(new.all_containers())
        {
            let is_replaced =
                matches!(slot.state, SlotState::Starting { hash, .. } if hash == old.hash && hash != new.hash);
            if is_replaced && let Some(status) = status_mut(&mut self.status, &slot.name) {
                status.image.clone_from(&old.image);
            }
        }
    }

    /// Carries over the images that [`Self::pin_starting_images`] wrote, until the driver responds to the start.
    fn keep_pinned_images(&self, new: &mut PodStatus) {
        for slot in &self.slots {
            if matches!(slot.state, SlotState::Starting { hash, .. } if hash != self.container_of(slot).hash)
                && let Some(old) = Statuses::from(&self.status).find(&slot.name)
                && let Some(new) = status_mut(new, &slot.name)
            {
                new.image.clone_from(&old.image);
            }
        }
    }

    /// Returns the reasons why containers that should run do not, sorted by name. Empty for a terminating pod.
    fn start_failures(&self) -> Vec<StartFailure> {
        if self.ending.is_some() {
            return Vec::new();
        }
        self.name_order.iter().filter_map(|&index| self.start_failure(&self.slots[index])).collect()
    }

    fn start_failure(&self, slot: &Slot) -> Option<StartFailure> {
        let (reason, message) = match (&slot.hold, slot.live()) {
            (Some(hold), _) => (hold.reason.clone(), hold.message.clone()),
            // The container is not Running until its `postStart` hook has finished (HOOK-01).
            (None, Some(live)) if live.post_start != HookRun::Over => {
                let has_no_init_containers = self.spec.init_containers.is_empty();
                let reason =
                    if has_no_init_containers { reasons::CONTAINER_CREATING } else { reasons::POD_INITIALIZING };
                (CowStr::Borrowed(reason), String::new())
            }
            (None, _) => return None,
        };
        Some(StartFailure { container: String::from(&*slot.name), reason, message })
    }
}

/// Returns the status of an init or app container. Ephemeral containers are left out because they never change.
fn status_mut<'a>(status: &'a mut PodStatus, name: &str) -> Option<&'a mut ContainerStatus> {
    status.init_container_statuses.iter_mut().chain(&mut status.container_statuses).find(|status| status.name == name)
}

/// Duplicates the in-place restart condition under its second name: upstream's code and documentation differ
/// (RESTART-09).
fn add_restart_in_place(status: &mut PodStatus) {
    let conditions = &mut status.conditions;
    if let Some(original) = conditions::find(conditions, reasons::ALL_CONTAINERS_RESTARTING).cloned() {
        conditions.push(Condition { kind: CowStr::Borrowed(reasons::POD_RESTART_IN_PLACE), ..original });
    }
}
