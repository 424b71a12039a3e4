//! From the API to the kubelet: applies created and updated pods, and forwards deletions.

use std::collections::HashSet;

use husk_apiserver::{Object, StorageError, Update};
use husk_core::Input;
use husk_core::io::PodUid;

use super::listing::Listing;
use super::{KnownPod, PodSync};
use crate::pod_object::{self, State, is_mirror, node_uid};

impl PodSync {
    /// Handles a change of a pod object.
    pub(super) async fn handle_change(&mut self, change: &Update) -> Result<(), StorageError> {
        self.forward_change(change).await?;
        self.applied = change.revision;
        Ok(())
    }

    async fn forward_change(&mut self, change: &Update) -> Result<(), StorageError> {
        match (&change.after, &change.before) {
            (Some(object), before) => {
                let uid = node_uid(object);
                self.apply_desired(&uid, object, before.as_ref());

                let is_newly_deleted = object.is_terminating() && !before.as_ref().is_some_and(Object::is_terminating);
                if is_newly_deleted && self.known.get(&uid).is_some_and(|known| known.is_static && !known.is_stopping) {
                    // Deleting a mirror pod does not delete the static pod (META-12).
                    self.objects.remove(&change.key, object.uid()).await?;
                }
                match before {
                    Some(before) => self.restore_conditions(&uid, before, object).await,
                    None => self.check_runtime_handler(object).await?,
                }
                Ok(())
            }
            (None, Some(before)) => {
                let uid = node_uid(before);
                if self.known.get(&uid).is_some_and(|known| known.is_forgotten) {
                    self.known.remove(&uid);
                    self.records.forget(&uid);
                } else if let Some(known) = self.known.get_mut(&uid).filter(|known| known.is_static) {
                    known.mirror_was_deleted = true;
                } else if !is_mirror(before.meta()) {
                    // The object is gone: either it was force-deleted, or the node removed it and ignores this call.
                    self.node.delete(&uid, Some(0));
                }
                self.make_mirrors(&change.key).await
            }
            (None, None) => Ok(()),
        }
    }

    /// Queues the node's status again if a client has overwritten a condition that the node owns (COND-05).
    async fn restore_conditions(&mut self, uid: &PodUid, before: &Object, after: &Object) {
        let is_from_client = self.known.get(uid).is_some_and(|known| after.revision() > known.status_revision);
        if !is_from_client || pod_object::node_conditions(before).eq(pod_object::node_conditions(after)) {
            return;
        }

        if let Some(state) = self.node.pod(uid).await.as_ref().and_then(State::from_pod_state) {
            self.pending.state(uid, state);
            self.write().await;
        }
    }

    /// Passes on the updates and deletions of known pods that happened while no watch was running.
    pub(super) fn apply_missed_changes(&mut self, listing: &Listing) {
        let existing: HashSet<&PodUid> = listing.pods.iter().map(|pod| &pod.uid).collect();
        self.known.retain(|uid, known| {
            let is_removed = !known.is_static && !existing.contains(uid);
            if is_removed && known.is_forgotten {
                self.records.forget(uid);
            } else if is_removed {
                self.node.delete(uid, Some(0));
            }
            !(is_removed && known.is_forgotten)
        });

        for object in &listing.selected {
            let is_active = !is_mirror(object.meta()) && !matches!(object.phase(), "Succeeded" | "Failed");
            if is_active && let Some(pod) = pod_object::pod_of(&object.without_managed_fields()) {
                self.node.update(pod, self.base.clone());
            }
        }
    }

    /// Passes a pod's desired state to the node. `before` is the previous version of the object.
    pub(super) fn apply_desired(&mut self, uid: &PodUid, object: &Object, before: Option<&Object>) {
        if is_mirror(object.meta()) || object.is_placeholder() {
            return;
        }

        let is_new = !self.known.contains_key(uid);
        if is_new && object.is_terminating() && (before.is_some() || has_zero_grace_period(object)) {
            // The node has already terminated the pod: this change is stale, or a finalizer keeps the object.
            return;
        }

        let has_changed =
            |before: &Object| !before.same_body(object) && pod_object::desired_state_changed(before, object);
        if is_new || before.is_some_and(has_changed) {
            self.records.expedite(uid);
            match husk_api::from_json(&object.without_managed_fields()) {
                Ok(pod) if is_new => drop(self.node.apply(pod, self.base.clone())),
                // The node may have removed the pod by now, and must not run it a second time.
                Ok(pod) => self.node.update(pod, self.base.clone()),
                Err(error) => return tracing::error!(pod = %uid, %error, "cannot decode the Pod object"),
            }
            self.known.entry(uid.clone()).or_insert_with(|| KnownPod::new(object.meta()));
        }

        for condition in pod_object::changed_client_conditions(object, before) {
            self.node.send_input(Input::ConditionSet { pod: uid.clone(), condition });
        }

        let grace = |object: &Object| object.meta().deletion_grace_period_seconds();
        if object.is_terminating()
            && before.is_none_or(|before| !before.is_terminating() || grace(before) != grace(object))
        {
            self.records.expedite(uid);
            self.node.send_input(pod_object::deletion(&object.without_managed_fields()));
        }
    }
}

/// Returns whether the pod was deleted with a grace period of zero, so that nothing of it may run.
pub(super) fn has_zero_grace_period(object: &Object) -> bool {
    object.meta().deletion_grace_period_seconds() == Some(0)
}
