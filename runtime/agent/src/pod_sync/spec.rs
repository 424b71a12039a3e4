//! From the API to the kubelet: applies created and updated pods, and forwards deletions.

use std::collections::HashSet;

use husk_api::internal::placeholder::is_placeholder;
use husk_apiserver::{Change, Shared, StorageError};
use husk_core::Input;
use husk_core::io::PodUid;
use serde_json::Value;

use super::listing::Listing;
use super::{KnownPod, PodSync};
use crate::status::pod_object::{self, State, is_mirror_pod, is_terminating, object_uid, uid_of};

impl PodSync {
    /// Handles a change of a pod object.
    pub(super) async fn handle_change(&mut self, change: &Change) -> Result<(), StorageError> {
        self.forward_change(change).await?;
        self.applied = change.revision;
        Ok(())
    }

    async fn forward_change(&mut self, change: &Change) -> Result<(), StorageError> {
        match (&change.after, &change.before) {
            (Some(object), before) => {
                self.apply_desired(object, before.as_ref());
                let is_mirror = self.known.get(&uid_of(object)).is_some_and(|known| known.is_static);
                if is_mirror && is_terminating(object) && before.as_ref().is_none_or(|before| !is_terminating(before)) {
                    // Deleting a mirror pod does not delete the static pod (META-12).
                    self.objects.remove(&change.key, object_uid(object)).await?;
                }
                match before {
                    Some(before) => self.restore_conditions(before, object, change.revision).await,
                    None => self.check_runtime_handler(object).await?,
                }
                Ok(())
            }
            (None, Some(before)) => {
                let uid = uid_of(before);
                if self.known.get(&uid).is_some_and(|known| known.is_forgotten) {
                    self.known.remove(&uid);
                    self.records.forget(&uid);
                } else if let Some(known) = self.known.get_mut(&uid).filter(|known| known.is_static) {
                    known.mirror_was_deleted = true;
                } else if !is_mirror_pod(before) {
                    // The object is gone: either it was force-deleted, or the node removed it and ignores this call.
                    self.node.delete(&uid, Some(0));
                }
                self.make_mirrors(&change.key).await
            }
            (None, None) => Ok(()),
        }
    }

    /// Queues the node's status again if a client has overwritten a condition that the node owns (COND-05).
    async fn restore_conditions(&mut self, before: &Value, after: &Value, revision: u64) {
        let uid = uid_of(after);
        let is_from_client = self.known.get(&uid).is_some_and(|known| revision > known.status_revision);
        if !is_from_client || pod_object::node_conditions(before).eq(pod_object::node_conditions(after)) {
            return;
        }
        let states = self.node.pods().await.unwrap_or_default();
        if let Some(state) = states.iter().find(|state| state.uid == uid).and_then(State::from_pod_state) {
            self.pending.state(&uid, state);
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
        let is_active = |object: &&Shared| !is_mirror_pod(object) && !pod_object::has_finished(object);
        for pod in listing.selected.iter().filter(is_active).filter_map(|object| pod_object::pod_of(object)) {
            self.node.update(pod, self.base.clone());
        }
    }

    /// Passes a pod's desired state to the node. `before` is the previous version of the object.
    pub(super) fn apply_desired(&mut self, object: &Shared, before: Option<&Shared>) {
        let uid = uid_of(object);
        if is_mirror_pod(object) || is_placeholder(object) {
            return;
        }
        let is_new = !self.known.contains_key(&uid);
        if is_new && is_terminating(object) && (before.is_some() || has_zero_grace_period(object)) {
            // The node has already terminated the pod: this change is stale, or a finalizer keeps the object.
            return;
        }
        if is_new || before.is_some_and(|before| pod_object::desired_state_changed(before, object)) {
            self.records.expedite(&uid);
            match husk_api::from_json(object) {
                Ok(pod) if is_new => drop(self.node.apply(pod, self.base.clone())),
                // The node may have removed the pod by now, and must not run it a second time.
                Ok(pod) => self.node.update(pod, self.base.clone()),
                Err(error) => return tracing::error!(pod = %uid, %error, "cannot decode the Pod object"),
            }
            self.known.entry(uid.clone()).or_insert_with(|| KnownPod::from_object(object));
        }
        for condition in pod_object::changed_client_conditions(object, before) {
            self.node.send_input(Input::ConditionSet { pod: uid.clone(), condition });
        }
        let grace = |object: &Shared| object["metadata"]["deletionGracePeriodSeconds"].as_i64();
        if is_terminating(object)
            && before.is_none_or(|before| !is_terminating(before) || grace(before) != grace(object))
        {
            self.records.expedite(&uid);
            self.node.send_input(pod_object::deletion(object));
        }
    }
}

/// Returns whether the pod was deleted with a grace period of zero, so that nothing of it may run.
pub(super) fn has_zero_grace_period(object: &Value) -> bool {
    object["metadata"]["deletionGracePeriodSeconds"] == 0
}
