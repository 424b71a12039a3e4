//! Accessors for claims and volumes as JSON.

use husk_api::view;
use jiff::Timestamp;
use serde_json::{Value, json};

pub(super) use crate::json::{is_deleted as is_terminating, items, name, text, timestamp, uid};

/// Annotation that marks a binding which the controller has chosen.
pub(super) const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

pub(super) fn namespace(object: &Value) -> &str {
    view::meta(object).namespace()
}

pub(super) fn phase(object: &Value) -> &str {
    text(&object["status"]["phase"])
}

/// Returns the name of the volume that a claim requests or is bound to.
pub(super) fn volume_name(claim: &Value) -> Option<&str> {
    Some(view::PersistentVolumeClaim::new(claim).spec().volume_name()).filter(|name| !name.is_empty())
}

/// Returns the uid in a volume's `claimRef`, or an empty string.
pub(super) fn claim_uid(volume: &Value) -> &str {
    claim_ref(volume).uid()
}

pub(super) fn claim_ref(volume: &Value) -> view::ObjectReference<'_> {
    view::PersistentVolume::new(volume).spec().claim_ref()
}

/// Returns a claim as the owner of a directory.
pub(super) fn owner(claim: &Value) -> String {
    format!("{}/{}", namespace(claim), name(claim))
}

/// Returns the `claimRef` that binds a volume to a claim.
pub(super) fn reference_to(claim: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "namespace": namespace(claim),
        "name": name(claim),
        "uid": uid(claim),
    })
}

pub(super) fn remove(object: &mut Value, field: &str) {
    if let Some(fields) = object.as_object_mut() {
        fields.remove(field);
    }
}

pub(super) fn remove_annotation(object: &mut Value, key: &str) {
    if let Some(annotations) = object["metadata"].get_mut("annotations") {
        remove(annotations, key);
    }
}

/// Returns an object with or without a finalizer.
pub(super) fn with_finalizer(object: &Value, finalizer: &str, is_present: bool) -> Value {
    let (mut finalizers, mut object) = (items(&object["metadata"]["finalizers"]).to_vec(), object.clone());
    if finalizers.iter().any(|present| present == finalizer) != is_present {
        finalizers.retain(|present| present != finalizer);
        finalizers.extend(is_present.then(|| finalizer.into()));
        object["metadata"]["finalizers"] = finalizers.into();
    }
    object
}

/// Sets the phase of a volume, and the message that explains it.
pub(super) fn set_phase(volume: &mut Value, new: &str, message: Option<&str>, now: Timestamp) {
    if phase(volume) != new {
        volume["status"] = json!({"phase": new, "lastPhaseTransitionTime": timestamp(now)});
    }
    match message {
        Some(message) => volume["status"]["message"] = message.into(),
        None => remove(&mut volume["status"], "message"),
    }
}
