//! Replaces the sandbox of a pod whose volume has failed (PHASE-10).
//!
//! There is no teardown, so the pod keeps its resources, its address and its own volumes.

use alloc::string::String;

use super::slot::Hold;
use super::{Pod, SandboxState, SyncContext};
use crate::event::EventKind;
use crate::runtime::StopReason;
use crate::spec::{ContainerKind, RestartPolicy};
use crate::status::CowStr;
use crate::{reasons, restart};

/// Maximum grace period of the containers. Their open files keep the disk from being unmounted.
const MAX_GRACE_SECONDS: i64 = 5;

impl Pod {
    /// Stops the containers until a new sandbox is set up, or fails the pod if they must not run again.
    pub(crate) fn volume_failed(&mut self, message: String, context: &mut SyncContext<'_>) {
        if !self.may_start_containers() || self.is_sandbox_usable() != Some(true) {
            return;
        }

        let policy = self.spec.restart_policy;
        let mut apps = self.spec.containers.iter();
        if policy == RestartPolicy::Never || apps.all(|app| restart::runs_at_most_once(app, policy)) {
            return self.limit_exceeded(message, context);
        }

        self.event(context, None, EventKind::Warning, "VolumeFailed", message);
        self.runtime.sandboxes.iter_mut().for_each(|sandbox| sandbox.ready = false);
        self.stop_containers(StopReason::Interrupted, context);
        self.shorten_grace(MAX_GRACE_SECONDS, context);
    }

    /// Makes a new setup due once all containers of a failed sandbox have exited.
    pub(super) fn leave_failed_sandbox(&mut self, context: &mut SyncContext<'_>) {
        if self.is_sandbox_usable() != Some(false) || !self.all_down() {
            return;
        }

        // Publish how the containers exited before instances are dropped. A replaced disk must be initialized again.
        self.report(context);
        self.forget_init_containers();
        self.sandbox = SandboxState::None { retry_at: Some(context.now) };

        for index in 0..self.slots.len() {
            let was_stopped = self.interrupted(&self.slots[index]).is_some();
            let slot = &mut self.slots[index];
            if was_stopped && slot.kind == ContainerKind::App {
                // The crash-loop back-off limits the restarts on a disk that keeps failing.
                slot.last_exit = Some(context.now);
                let reason = CowStr::Borrowed(reasons::CONTAINER_CREATING);
                slot.hold = Some(Hold { reason, message: String::new(), retry_at: None, then: None });
            }
        }
    }

    /// Returns `None` unless the sandbox is set up.
    fn is_sandbox_usable(&self) -> Option<bool> {
        let sandbox = self.runtime.sandboxes.first()?;
        matches!(self.sandbox, SandboxState::Ready { .. }).then_some(sandbox.ready)
    }
}
