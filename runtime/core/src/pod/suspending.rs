//! Stops the containers of a pod for a node shutdown that the pod outlives (TERM-10).

use super::{Pod, SyncContext};
use crate::runtime::StopReason;

impl Pod {
    /// Stops all containers within the pod's grace period, at most `max_grace_seconds`, and starts none until the pod
    /// is restored. The sandbox and its volumes are kept.
    pub(crate) fn suspend(&mut self, max_grace_seconds: i64, context: &mut SyncContext<'_>) {
        if self.may_start_containers() {
            self.suspended = true;
            self.stop_containers(StopReason::Interrupted, context);
        }
        self.shorten_grace(max_grace_seconds, context);
    }

    /// Returns true if the pod is neither terminating nor suspended.
    pub(super) fn may_start_containers(&self) -> bool {
        self.ending.is_none() && !self.suspended
    }

    /// Returns true if a node shutdown has nothing left to wait for in this pod.
    pub(crate) fn is_stopped(&self) -> bool {
        !self.holds_resources() || (self.suspended && self.ending.is_none() && self.all_down())
    }
}
