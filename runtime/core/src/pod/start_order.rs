//! The order of starts within a pod: a container waits for the postStart hooks of the containers before it (HOOK-01).
//!
//! The kubelet starts the containers of a pod one after the other, and a start includes the image pull, the hook and,
//! if the hook fails, the kill. Here only a container that has a `postStart` hook delays the later ones; all others
//! start together (INIT-01).

use super::Pod;
use super::slot::{HookRun, Slot, SlotState};
use crate::runtime::StopReason;
use crate::time::Instant;

impl Pod {
    /// Returns whether the container has a postStart hook and is being started, runs the hook, or is being stopped.
    ///
    /// A container in back-off blocks nothing: the kubelet also continues with the next container when a start fails.
    pub(super) fn blocks_later_containers(&self, slot: &Slot) -> bool {
        let in_transition = match &slot.state {
            SlotState::Idle => false,
            SlotState::Pulling { .. } | SlotState::Fetching { .. } | SlotState::Starting { .. } => true,
            SlotState::Live(live) => live.post_start != HookRun::Over || live.stop.is_some(),
        };
        in_transition && self.container_of(slot).post_start.is_some()
    }

    /// Returns whether the container exited at `now`, either by itself or because its postStart hook failed.
    pub(super) fn has_just_failed(&self, index: usize, now: Instant) -> bool {
        let slot = &self.slots[index];
        let stopped_for = self.runtime.sorted().first(&slot.name).map(|instance| instance.stopped_for);
        slot.last_exit == Some(now) && matches!(stopped_for, Some(None | Some(StopReason::PostStartHook)))
    }
}
