//! The binding of a claim: first the volume refers to the claim, and then the claim to the volume.

use husk_api::storage::{self, CLAIM_DELETED, CLAIM_PROTECTION};
use husk_api::view;
use serde_json::Value;

use super::object::{
    BOUND_BY_CONTROLLER, claim_ref, claim_uid, name, namespace, owner, phase, reference_to, remove_annotation,
    set_phase, uid, volume_name, with_finalizer,
};
use super::{Action, Object, Planner};
use crate::json::has_finalizer;

const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";

impl<'a> Planner<'a> {
    /// Plans the next step for a claim that is not being deleted.
    pub(super) fn bind(&mut self, claim: &'a Object) {
        if self.is_settled(claim) {
            return;
        }

        let mut admitted = with_finalizer(claim, CLAIM_PROTECTION, true);
        if storage::class_name(claim).is_none()
            && volume_name(claim).is_none()
            && self.volumes_of(claim).is_empty()
            && self.best_match(claim).is_none()
            && let Some(class) = storage::default_class(self.snapshot.classes.iter().map(|class| &**class))
        {
            admitted["spec"]["storageClassName"] = class.into();
        }
        if self.update(claim, admitted) {
            return;
        }
        match (volume_name(claim), self.volumes_of(claim).first().copied()) {
            (Some(wanted), _) => self.bind_named(claim, wanted),
            (None, Some(volume)) => self.complete(claim, volume),
            (None, None) => self.bind_any(claim),
        }
    }

    /// Returns whether a claim is bound and up to date. Nearly all claims are, so this check copies nothing.
    fn is_settled(&self, claim: &Value) -> bool {
        let Some(volume) = volume_name(claim).and_then(|name| self.volumes_by_name.get(name)) else { return false };
        [phase(claim), phase(volume)] == ["Bound"; 2]
            && claim_uid(volume) == uid(claim)
            && has_finalizer(claim, CLAIM_PROTECTION)
            && volume["status"]["message"].is_null()
            && ["accessModes", "capacity"].iter().all(|field| claim["status"][field] == volume["spec"][field])
            && storage::requested_bytes(claim) <= storage::capacity_bytes(volume)
    }

    fn bind_named(&mut self, claim: &'a Object, wanted: &str) {
        let was_bound = phase(claim) != "Pending";
        let Some(volume) = self.volumes_by_name.get(wanted).copied() else {
            if self.orphans_of(claim).any(|directory| directory == wanted) {
                self.recover(claim, wanted);
            } else if was_bound {
                let message = "Bound claim has lost its PersistentVolume. Data on the volume is lost!";
                self.lose(claim, "ClaimLost", message);
            } else {
                let message = format!("volume {wanted:?} does not exist; create it, or a claim without volumeName");
                self.warning(claim, "FailedBinding", message);
            }
            return;
        };
        if claim_uid(volume) == uid(claim) {
            self.complete(claim, volume);
        } else if self.planned_volumes.contains(wanted) {
            // Another claim is being bound to the volume. The next plan reports the outcome.
        } else if is_free_for(volume, claim) {
            match storage::mismatch(claim, volume) {
                Some(why) => {
                    self.warning(claim, "VolumeMismatch", format!("Cannot bind to requested volume {wanted:?}: {why}"));
                }
                None => self.reserve(volume, claim),
            }
        } else if was_bound {
            self.lose(claim, "ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly");
        } else {
            self.warning(claim, "FailedBinding", format!("volume {wanted:?} already bound to a different claim."));
        }
    }

    fn bind_any(&mut self, claim: &'a Object) {
        let class = self.class_of(claim);
        let waits = class
            .is_some_and(|class| view::StorageClass::new(class).volume_binding_mode() == "WaitForFirstConsumer")
            && !self.snapshot.consumers.iter().any(|pod| pod.refers_to(claim));
        match self.best_match(claim) {
            Some(volume) if !waits || claim_ref(volume).is_set() => self.reserve(volume, claim),
            _ if waits => {
                let message = "waiting for first consumer to be created before binding";
                self.normal(claim, "WaitForFirstConsumer", message.into());
            }
            _ => self.provision(claim),
        }
    }

    /// Returns the volume that is reserved for a claim, or else the smallest one that can serve it.
    fn best_match(&self, claim: &Value) -> Option<&'a Object> {
        let candidates = self.snapshot.volumes.iter().filter(|volume| {
            is_free_for(volume, claim)
                && !self.planned_volumes.contains(name(volume))
                && storage::mismatch(claim, volume).is_none()
                && (claim_ref(volume).is_set() || storage::admits_node(volume, &self.snapshot.node))
        });
        candidates.min_by_key(|volume| (!claim_ref(volume).is_set(), storage::capacity_bytes(volume)))
    }

    fn reserve(&mut self, volume: &'a Object, claim: &Value) {
        let mut reserved = (**volume).clone();
        if !claim_ref(volume).is_set() {
            reserved["metadata"]["annotations"][BOUND_BY_CONTROLLER] = "yes".into();
        }
        remove_annotation(&mut reserved, CLAIM_DELETED);
        reserved["spec"]["claimRef"] = reference_to(claim);
        set_phase(&mut reserved, "Bound", None, self.now);
        self.update(volume, reserved);
    }

    /// Completes or maintains the binding of a claim whose volume refers to it.
    fn complete(&mut self, claim: &'a Object, volume: &'a Object) {
        let is_pending = phase(claim) == "Pending";
        // The directory of a bound claim is never created again, because that would hide the loss of its data.
        if let Some(directory) = storage::provisioned_directory(volume).filter(|_| is_pending)
            && self.snapshot.directories.get(directory) != Some(&Some(owner(claim)))
        {
            self.step(claim, Action::OwnDirectory { name: directory.into(), owner: owner(claim) });
            return self.then_record(
                false,
                "ProvisioningSucceeded",
                format!("Successfully provisioned volume {directory}"),
            );
        }
        let mut bound = (**volume).clone();
        set_phase(&mut bound, "Bound", None, self.now);
        if !is_pending && storage::requested_bytes(claim) > storage::capacity_bytes(volume) {
            match self.expansion_error(claim, volume) {
                Some(message) => self.warning(claim, "VolumeResizeFailed", message),
                None => {
                    bound["spec"]["capacity"]["storage"] = claim["spec"]["resources"]["requests"]["storage"].clone()
                }
            }
        }
        if self.update(volume, bound) {
            return;
        }
        let mut bound = (**claim).clone();
        if volume_name(claim).is_none() {
            bound["spec"]["volumeName"] = name(volume).into();
            bound["metadata"]["annotations"][BOUND_BY_CONTROLLER] = "yes".into();
        }
        if is_pending {
            bound["metadata"]["annotations"][BIND_COMPLETED] = "yes".into();
        }
        bound["status"]["phase"] = "Bound".into();
        for field in ["accessModes", "capacity"] {
            bound["status"][field] = volume["spec"][field].clone();
        }
        let has_grown =
            !is_pending && storage::bytes(&claim["status"]["capacity"]["storage"]) < storage::capacity_bytes(volume);
        if self.update(claim, bound) && has_grown {
            self.then_record(false, "VolumeResizeSuccessful", "Resize volume succeeded".into());
        }
    }

    fn lose(&mut self, claim: &'a Object, reason: &'static str, message: &str) {
        let mut lost = (**claim).clone();
        lost["status"] = serde_json::json!({"phase": "Lost"});
        self.update(claim, lost);
        self.warning(claim, reason, message.into());
    }
}

/// Returns whether a volume is unbound and not reserved for another claim.
///
/// A provisioned volume whose claim disappeared without a deletion stays reserved for a claim of the same name.
fn is_free_for(volume: &Value, claim: &Value) -> bool {
    let reference = claim_ref(volume);
    let has_lost_claim = || storage::provisioned_directory(volume).is_some() && !storage::is_claim_deleted(volume);
    !reference.is_set()
        || reference.namespace() == namespace(claim)
            && reference.name() == name(claim)
            && (claim_uid(volume).is_empty() || has_lost_claim())
}
