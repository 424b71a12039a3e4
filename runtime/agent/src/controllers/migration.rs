//! Protects the objects of earlier releases from the garbage collector.
//!
//! Those releases stored `ownerReferences` without acting on them, so an object that was saved from a cluster may name
//! an owner that never existed here.

use std::time::Duration;

use husk_apiserver::{Key, Objects, StorageError};
use husk_controllers::ServedKind;
use husk_store::Store;
use husk_util::internal::idle;
use serde_json::{Value, json};

use super::watches::resource;

/// The annotation that holds the removed references as a JSON list.
const ANNOTATION: &str = "husk.dev/unresolved-owner-references";
/// The resource of the object that records the completed migration. The API does not serve it.
const MARKER_RESOURCE: &str = "migrations.husk.dev";
const MARKER_NAME: &str = "owner-references";
/// Delay before a migration that failed is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Returns once the migration is recorded as complete on disk.
pub(super) async fn complete(objects: &Objects, store: &Store, served: &[ServedKind]) {
    let mut is_logged = false;
    while let Err(error) = migrate(objects, store, served).await {
        if !std::mem::replace(&mut is_logged, true) {
            tracing::error!(%error, "cannot migrate owner references; the workload controllers wait until it succeeds");
        }
        idle(tokio::time::sleep(RETRY_DELAY)).await;
    }
}

/// Migrates each object in one write and stores the marker last, so that an interrupted migration can be repeated.
async fn migrate(objects: &Objects, store: &Store, served: &[ServedKind]) -> Result<(), StorageError> {
    let marker = Key::new(MARKER_RESOURCE, "", MARKER_NAME);
    if objects.get(&marker).await?.is_some() {
        return Ok(());
    }
    for dependent in served {
        let Some(resource) = resource(dependent.kind) else { continue };
        let qualified = resource.qualified();
        let listed = store.list(husk_store::Scope { resource: &qualified, namespace: None }).objects;
        for stored in listed {
            migrate_object(objects, served, &resource.key(stored.key.namespace(), stored.key.name())).await?;
            tokio::task::yield_now().await;
        }
    }
    objects.create(&marker, json!({"metadata": {"name": MARKER_NAME, "uid": MARKER_NAME}})).await.map(drop)
}

/// Moves an object's references to missing owners into the annotation.
async fn migrate_object(objects: &Objects, served: &[ServedKind], key: &Key) -> Result<(), StorageError> {
    let Some(object) = objects.get(key).await? else { return Ok(()) };
    // The garbage collector ignores the owners of mirror pods and of replicas.
    let is_mirror =
        object["kind"] == "Pod" && !object["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_null();
    if is_mirror || husk_api::replica::is_replica(&object) {
        return Ok(());
    }
    let mut unresolved = Vec::new();
    for reference in references(&object) {
        if let Some(owner) = owner_key(served, reference, &key.namespace)
            && objects.get(&owner).await?.is_none_or(|owner| owner["metadata"]["uid"] != reference["uid"])
        {
            unresolved.push(reference.clone());
        }
    }
    if unresolved.is_empty() {
        return Ok(());
    }
    objects.update(key, |object| move_to_annotation(object, &unresolved)).await?;
    tracing::warn!(
        resource = %key.resource,
        namespace = %key.namespace,
        name = %key.name,
        "moved references to owners that do not exist into the annotation {ANNOTATION}"
    );
    Ok(())
}

fn references(object: &Value) -> &[Value] {
    object["metadata"]["ownerReferences"].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns where an owner would be stored, or `None` if its absence does not cause a deletion.
fn owner_key(served: &[ServedKind], reference: &Value, namespace: &str) -> Option<Key> {
    let owner = served.iter().find(|served| {
        served.is_durable && reference["kind"] == served.kind.name && reference["apiVersion"] == served.kind.api_version
    })?;
    let key = resource(owner.kind)?.key(namespace, reference["name"].as_str().unwrap_or_default());
    (!owner.is_namespaced || !namespace.is_empty()).then_some(key)
}

/// Returns whether the object has changed.
fn move_to_annotation(object: &mut Value, unresolved: &[Value]) -> bool {
    let (moved, kept): (Vec<Value>, Vec<Value>) =
        references(object).iter().cloned().partition(|reference| unresolved.contains(reference));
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
