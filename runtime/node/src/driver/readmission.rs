//! Restarts the evicted pods of a cluster that is out of reach, and therefore cannot replace them.

use std::time::Duration;

use husk_api::replica::RESTART_IF_EVICTED;
use husk_core::internal::readmit_evicted;

use super::Driver;

/// Interval at which evicted pods are reconsidered. The first one leaves a restarted agent time to measure the node's
/// capacity and pressure.
pub(super) const PERIOD: Duration = Duration::from_secs(5);

impl Driver {
    /// Starts the evicted pods that the cluster still counts as active, if the cause of their eviction is gone.
    pub(super) fn readmit_evicted_pods(&mut self) {
        let now = self.now();
        for (uid, local) in &self.pods {
            let annotations = local.pod.metadata.annotations.as_ref();
            let is_wanted = annotations.is_some_and(|all| all.contains_key(RESTART_IF_EVICTED));
            if is_wanted && readmit_evicted(&mut self.node, now, uid) {
                self.disks.forget(uid);
            }
        }
    }
}
