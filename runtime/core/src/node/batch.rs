//! Batches of inputs that share one sync of each pod.
//!
//! A sync takes time in proportion to the pod's containers, and each container causes several inputs.

use alloc::vec::Vec;

use super::Node;
use crate::time::Instant;

impl Node {
    /// Starts a batch, in which time stands still and inputs change their pods without syncing them. Statuses and
    /// records are outdated until [`end_batch`](Self::end_batch).
    ///
    /// A batch may contain only inputs that concern one instance, and that were all pending at its start.
    pub fn begin_batch(&mut self, now: Instant) {
        self.update_clock(now);
        self.unsynced.get_or_insert_with(Vec::new);
    }

    /// Ends a batch, and syncs each pod that it has changed.
    pub fn end_batch(&mut self) {
        for uid in self.unsynced.take().unwrap_or_default() {
            self.sync_pod(self.now, &uid);
        }
        self.retry_pending(self.now);
    }
}
