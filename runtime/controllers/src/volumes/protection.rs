//! The deletion of a claim.

use husk_api::storage::{self, CLAIM_DELETED, CLAIM_PROTECTION};

use super::object::{phase, uid, with_finalizer};
use super::{Object, Planner};

impl<'a> Planner<'a> {
    /// Records the deletion of a claim in its volume, and removes the claim's finalizer once no pod uses it.
    pub(super) fn finalize_claim(&mut self, claim: &'a Object) {
        if let Some(volume) = self.volumes_of(claim).iter().copied().find(|volume| !storage::is_claim_deleted(volume)) {
            let mut marked = (**volume).clone();
            marked["metadata"]["annotations"][CLAIM_DELETED] = uid(claim).into();
            self.update(volume, marked);
            return;
        }
        // Upstream does not schedule the pods of a pending claim, so they do not protect it.
        if phase(claim) != "Pending" && self.snapshot.consumers.iter().any(|pod| pod.protects(claim)) {
            return;
        }
        if self.snapshot.mounted.contains(uid(claim)) {
            self.plan.waits_for_unmount = true;
            return;
        }
        self.update(claim, with_finalizer(claim, CLAIM_PROTECTION, false));
    }
}
