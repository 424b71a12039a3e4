//! Protects the objects of earlier releases from the garbage collector.
//!
//! Those releases stored `ownerReferences` without acting on them, so an object that was saved from a cluster may name
//! an owner that never existed here.

use husk_api::view;
use husk_apiserver::{Key, Object, Objects, StorageError};
use husk_controllers::ServedKind;
use serde_json::{Value, json};

use super::kinds::resource;

/// The annotation that holds the removed references as a JSON list.
const ANNOTATION: &str = "husk.dev/unresolved-owner-references";
/// The resource of the object that records the completed migration. The API does not serve it.
const MARKER_RESOURCE: &str = "migrations.husk.dev";
const MARKER_NAME: &str = "owner-references";

/// Migrates each object in one write and stores the marker last, so that an interrupted migration can be repeated.
pub(super) async fn complete(objects: &Objects, served: &[ServedKind]) -> Result<(), StorageError> {
    let marker = Key::new(MARKER_RESOURCE, "", MARKER_NAME);
    if objects.read(&marker).await?.is_some() {
        return Ok(());
    }
    for dependent in served {
        let Some(resource) = resource(dependent.kind).filter(|_| dependent.is_durable) else { continue };
        for object in objects.snapshot(&resource.scope(None)).await?.summaries() {
            let object = object?;
            migrate_object(objects, served, &resource.key(object.namespace(), object.name()), &object).await?;
            tokio::task::yield_now().await;
        }
    }
    objects.insert(&marker, json!({"metadata": {"name": MARKER_NAME, "uid": MARKER_NAME}})).await.map(drop)
}

/// Moves an object's references to missing owners into the annotation.
async fn migrate_object(
    objects: &Objects,
    served: &[ServedKind],
    key: &Key,
    object: &Object,
) -> Result<(), StorageError> {
    // The garbage collector ignores the owners of mirror pods and of replicas.
    let is_mirror = object.kind() == "Pod" && object.meta().annotations().contains_key("kubernetes.io/config.mirror");
    if is_mirror || object.is_replica() {
        return Ok(());
    }

    let mut unresolved = Vec::new();
    for reference in object.owners() {
        if let Some(owner) = owner_key(served, reference, &key.namespace)
            && objects
                .storage(&owner.resource)
                .read_summary(&owner)
                .await?
                .is_none_or(|owner| owner.uid() != reference.uid())
        {
            unresolved.push(reference.to_value());
        }
    }
    if unresolved.is_empty() {
        return Ok(());
    }
    objects.modify(key, &mut |object| move_to_annotation(object, &unresolved)).await?;
    tracing::warn!(
        resource = %key.resource,
        namespace = %key.namespace,
        name = %key.name,
        "moved references to owners that do not exist into the annotation {ANNOTATION}"
    );
    Ok(())
}

/// Returns where an owner would be stored, or `None` if its absence does not cause a deletion.
fn owner_key(served: &[ServedKind], reference: view::OwnerReference<'_>, namespace: &str) -> Option<Key> {
    let owner = served.iter().find(|served| {
        served.is_durable && reference.kind() == served.kind.name && reference.api_version() == served.kind.api_version
    })?;
    let key = resource(owner.kind)?.key(namespace, reference.name());
    (!owner.is_namespaced || !namespace.is_empty()).then_some(key)
}

/// Returns whether the object has changed.
fn move_to_annotation(object: &mut Value, unresolved: &[Value]) -> bool {
    let (moved, kept): (Vec<Value>, Vec<Value>) = view::meta(object)
        .owner_references()
        .map(|reference| reference.to_value())
        .partition(|reference| unresolved.contains(reference));
    if moved.is_empty() {
        return false;
    }
    let metadata = &mut object["metadata"];
    let earlier = metadata["annotations"][ANNOTATION].as_str().unwrap_or_default();
    let mut all: Vec<Value> = serde_json::from_str(earlier).unwrap_or_default();
    all.extend(moved);
    metadata["annotations"][ANNOTATION] = Value::Array(all).to_string().into();
    if !kept.is_empty() {
        metadata["ownerReferences"] = Value::Array(kept);
    } else if let Some(fields) = metadata.as_object_mut() {
        fields.remove("ownerReferences");
    }
    true
}
