//! Keeps a pod from being admitted while one of its claims is missing, unbound, being deleted or held by another pod.

use husk_core::Input;
use husk_core::io::PodUid;

use super::Driver;
use crate::pod::directory::pod_dir;
use crate::volumes::{claim_problem, has_claims};

impl Driver {
    /// Passes the state of a pod's claims to the scheduler, and returns whether it changed. Must precede the pod's
    /// admission.
    pub(super) fn declare_claims(&mut self, pod: &PodUid) -> bool {
        let dir = pod_dir(&self.config.data_dir, pod);
        // The cluster's scheduler has checked the claims of its pods. A problem with one is reported when it is mounted.
        let local = self.pods.get(pod).filter(|local| !local.is_replica() && has_claims(local.pod.spec()));
        let problem = local.and_then(|local| claim_problem(&local.pod.to_pod(), &*self.deps.references, &dir));
        self.node.set_claim_problem(pod, problem)
    }

    /// Checks the claims of the pods that are not admitted yet, and retries those whose claims have changed.
    pub(super) fn recheck_claims(&mut self) {
        let is_waiting = |pod: &PodUid| self.node.status(pod).is_some_and(|status| status.start_time.is_none());
        let waiting = self.pods.iter().filter(|(pod, local)| has_claims(local.pod.spec()) && is_waiting(pod));
        let mut changed: Vec<PodUid> = waiting.map(|(pod, _)| pod.clone()).collect();
        changed.retain(|pod| self.declare_claims(pod));
        // One input retries the whole queue, in the order of priority.
        if let Some(pod) = changed.pop() {
            self.handle_input(Input::TryAgain { pod });
        }
    }
}
