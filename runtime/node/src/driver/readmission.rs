//! Restarts the evicted pods that no controller can replace: those of a cluster that is out of reach, and static ones.

use std::time::Duration;

use husk_api::replica::RESTART_IF_EVICTED;
use husk_core::readmit_evicted;

use super::Driver;

/// Interval at which evicted pods are reconsidered. The first one leaves a restarted agent time to measure the node's
/// capacity and pressure.
pub(super) const PERIOD: Duration = Duration::from_secs(5);

impl Driver {
    /// Starts the evicted pods that the cluster still counts as active, if the cause of their eviction is gone, and the
    /// static pods that were evicted for their scratch files.
    pub(super) fn readmit_evicted_pods(&mut self) {
        let now = self.now();
        for (uid, local) in &self.pods {
            let annotations = local.pod.metadata.annotations.as_ref();
            let is_wanted = annotations.is_some_and(|all| all.contains_key(RESTART_IF_EVICTED))
                || self.scratch.static_culprits.contains(uid);
            if is_wanted && readmit_evicted(&mut self.node, now, uid) {
                self.disks.forget(uid);
                self.scratch.static_culprits.remove(uid);
            }
        }
    }
}
