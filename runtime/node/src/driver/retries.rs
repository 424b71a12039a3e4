//! Decides when a failed setup of a sandbox or creation of a container is repeated, so that waiting pods cost little.

use std::time::Duration;

use husk_core::Input;
use husk_core::io::PodUid;
use husk_core::status::Phase;

use super::Driver;
use crate::pod::{LocalPod, Wait};
use crate::references::required;

/// Delay between attempts while a required object is missing. They keep the pod's events from expiring.
const MISSING_OBJECT_DELAY: Duration = Duration::from_secs(300);
/// Minimum average interval between the attempts of all pending pods that wait for anything else.
const SPACING: Duration = Duration::from_millis(100);

impl Driver {
    /// Schedules the next attempt for a container or, without one, the sandbox. The core must know of the failure.
    pub(super) fn schedule_retry(&mut self, pod: &PodUid, container: Option<&str>) {
        let Some(local) = self.pods.get(pod) else { return };
        let wait = Wait { container: container.map(Into::into), revisions: self.revisions(local, container) };
        let delay = if wait.lacks_object() { MISSING_OBJECT_DELAY } else { SPACING * self.polling_pods() };

        self.node.postpone_retry(pod, container, self.now() + delay);
        if let Some(local) = self.pods.get_mut(pod) {
            local.end_wait(container);
            local.waits.push(wait);
        }
    }

    /// Retries a waiting pod now, unless it lacks an object and none of those that it requires has changed.
    pub(super) fn retry_if_unblocked(&mut self, pod: &PodUid) {
        let Some(local) = self.pods.get(pod) else { return };
        let may_succeed =
            |wait: &Wait| !wait.lacks_object() || wait.revisions != self.revisions(local, wait.container.as_deref());

        if local.waits.iter().any(may_succeed) {
            self.handle_input(Input::TryAgain { pod: pod.clone() });
        }
    }

    fn revisions(&self, local: &LocalPod, container: Option<&str>) -> Vec<Option<u64>> {
        let pod = local.pod.to_pod();
        required::revisions(&pod, container.and_then(|name| local.container(name)), self.deps.references_for(&pod))
    }

    /// Returns the number of pending pods that wait for something other than a missing object.
    fn polling_pods(&self) -> u32 {
        let waiting = self.pods.iter().filter(|(_, local)| !local.waits.iter().all(Wait::lacks_object));
        waiting
            .filter_map(|(pod, _)| self.node.status(pod))
            .map(|status| u32::from(status.phase == Phase::Pending))
            .sum()
    }
}
