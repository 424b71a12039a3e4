//! Creation of pods from templates, and the hash that identifies a revision of a template.

use std::hash::Hasher as _;

use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::plan::Kind;

/// Alphabet of hashes, as in upstream's `rand.SafeEncodeString`. It has no vowels, so that a hash cannot form a word.
const HASH_LETTERS: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// Returns the `ownerReferences` entry that names `owner` as the controller.
pub fn controller_reference(kind: Kind, owner: &ObjectMeta) -> Value {
    json!({
        "apiVersion": kind.api_version, "kind": kind.name, "name": owner.name, "uid": owner.uid,
        "controller": true, "blockOwnerDeletion": true,
    })
}

/// Returns a Pod object for a template, with `owner` as its controller and the owner's name as its `generateName`.
pub fn pod_from_template(template: &PodTemplateSpec, kind: Kind, owner: &ObjectMeta) -> Value {
    let source = template.metadata.clone().unwrap_or_default();
    let metadata = ObjectMeta {
        generate_name: Some(format!("{}-", owner.name.as_deref().unwrap_or_default())),
        namespace: owner.namespace.clone(),
        labels: source.labels,
        annotations: source.annotations,
        finalizers: source.finalizers,
        ..ObjectMeta::default()
    };
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template.spec});
    pod["metadata"]["ownerReferences"] = json!([controller_reference(kind, owner)]);
    pod
}

/// Returns the value of `pod-template-hash` or `controller-revision-hash` for a template.
pub fn template_hash(template: &PodTemplateSpec, collision_count: Option<i32>) -> String {
    json_hash(&json!(template), collision_count)
}

/// Like [`controller_reference`], for an owner in JSON form.
pub(crate) fn json_reference(kind: Kind, owner: &Value) -> Value {
    let mut reference = controller_reference(kind, &ObjectMeta::default());
    for field in ["name", "uid"] {
        reference[field] = owner["metadata"][field].clone();
    }
    reference
}

/// Like [`template_hash`], for a template in JSON form.
pub(crate) fn json_hash(template: &Value, collision_count: Option<i32>) -> String {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(template.to_string().as_bytes());
    hasher.write(&collision_count.unwrap_or(0).to_le_bytes());
    let hash = hasher.finish();
    let folded = (hash >> 32) ^ (hash & u64::from(u32::MAX));
    let letter = |digit: u8| char::from(HASH_LETTERS[usize::from(digit) % HASH_LETTERS.len()]);
    folded.to_string().bytes().map(letter).collect()
}
