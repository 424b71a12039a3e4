//! The phases of a volume without a claim, its reclaim policy and its deletion.

use husk_api::storage::{self, VOLUME_PROTECTION};
use husk_api::view;

use super::object::{
    BOUND_BY_CONTROLLER, claim_uid, is_terminating, name, remove, remove_annotation, set_phase, timestamp, volume_name,
    with_finalizer,
};
use super::{Action, Object, Planner};
use crate::json::has_finalizer;

impl<'a> Planner<'a> {
    /// Plans the next step for a volume that no claim's step changes.
    pub(super) fn sync_volume(&mut self, volume: &'a Object) {
        match self.claims_by_uid.get(claim_uid(volume)) {
            Some(claim) if volume_name(claim).is_some_and(|bound| bound != name(volume)) => self.unbind(volume),
            Some(_) if is_terminating(volume) || has_finalizer(volume, VOLUME_PROTECTION) => {}
            Some(_) => {
                self.update(volume, with_finalizer(volume, VOLUME_PROTECTION, true));
            }
            None => self.reclaim(volume),
        }
    }

    /// Undoes the half of a binding whose claim has been bound to another volume.
    fn unbind(&mut self, volume: &'a Object) {
        let mut unbound = (**volume).clone();
        if !view::meta(volume).annotations().contains_key(BOUND_BY_CONTROLLER) {
            remove(&mut unbound["spec"]["claimRef"], "uid");
        } else {
            remove(&mut unbound["spec"], "claimRef");
            remove_annotation(&mut unbound, BOUND_BY_CONTROLLER);
        }
        self.update(volume, unbound);
    }

    fn reclaim(&mut self, volume: &'a Object) {
        let is_released = !claim_uid(volume).is_empty();
        let policy = view::PersistentVolume::new(volume).spec().persistent_volume_reclaim_policy();
        let is_deletion_recorded = is_terminating(volume) || storage::is_claim_deleted(volume);
        let directory = storage::provisioned_directory(volume);
        let state = directory.and_then(|directory| self.snapshot.directories.get(directory));
        if is_deletion_recorded && state.is_some_and(Option::is_some) {
            // This comes first, so that a partly removed directory is never recovered.
            return self.step(volume, Action::DisownDirectory(name(volume).into()));
        }
        let (phase, problem) = match (policy, directory) {
            _ if !is_released => ("Available", None),
            ("Retain", _) => ("Released", None),
            ("Delete", Some(_)) if !is_deletion_recorded => {
                let message = "the claim disappeared without being deleted, so the data is kept; create the claim \
                               again to use the data, or delete this volume to remove it";
                ("Released", Some(("VolumeFailedDelete", message.to_owned())))
            }
            ("Delete", Some(directory)) => match self.other_volume_in(directory) {
                None => return self.delete(volume, state.is_some()),
                Some(other) => {
                    let message = format!("volume {:?} uses the same directory; delete that volume first", name(other));
                    ("Failed", Some(("VolumeFailedDelete", message)))
                }
            },
            _ => {
                let reason = if policy == "Delete" { "VolumeFailedDelete" } else { "VolumeFailedRecycle" };
                let message = format!(
                    "the policy {policy} is not supported for this volume, so the data is kept; remove the data \
                     yourself, and then delete the volume or remove its claimRef"
                );
                ("Failed", Some((reason, message)))
            }
        };
        let mut changed = with_finalizer(volume, VOLUME_PROTECTION, !is_terminating(volume));
        set_phase(&mut changed, phase, problem.as_ref().map(|(_, message)| message.as_str()), self.now);
        self.update(volume, changed);
        if let Some((reason, message)) = problem {
            self.warning(volume, reason, message);
        }
    }

    /// Removes the directory of a volume, and then the volume.
    fn delete(&mut self, volume: &'a Object, has_directory: bool) {
        if self.snapshot.mounted.contains(claim_uid(volume)) {
            self.plan.waits_for_unmount = true;
        } else if has_directory {
            self.step(volume, Action::RemoveDirectory(name(volume).into()));
        } else {
            let mut deleted = with_finalizer(volume, VOLUME_PROTECTION, false);
            if !is_terminating(volume) {
                deleted["metadata"]["deletionTimestamp"] = timestamp(self.now);
                deleted["metadata"]["deletionGracePeriodSeconds"] = 0.into();
            }
            self.update(volume, deleted);
        }
    }
}
