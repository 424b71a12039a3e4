//! Performs the writes of a plan, and records its events.

use husk_api::RawObject;
use husk_apiserver::{
    ApiError, DeleteOptions, FieldValidation, ObjectRef, Preconditions, Registry, Resource, Shared, WriteOptions,
};
use husk_controllers::{Event, Failure, Kind, Propagation, Target, Write, merge_patch};
use husk_core::event::EventKind;
use serde_json::{Value, json};

use super::watches::resource;

/// Name of the controllers in `metadata.managedFields`, as upstream.
const FIELD_MANAGER: &str = "kube-controller-manager";

/// Performs a write and returns the written object.
pub(super) async fn perform(registry: &Registry, write: &Write) -> Result<Shared, Failure> {
    let result = match write {
        Write::Create { kind, object } => create(registry, *kind, object).await,
        Write::Status { target, status } => {
            update_directly(registry, target, &|object| object["status"].clone_from(status)).await
        }
        // Upstream writes the revision through the status, so that it does not increment the generation.
        Write::Patch { target, patch }
            if target.kind.name == "Deployment" && !patch["metadata"]["annotations"].is_null() =>
        {
            update_directly(registry, target, &|object| merge_patch(object, patch)).await
        }
        Write::Patch { target, patch } => update(registry, target, patch).await,
        Write::Delete { target, propagation } => delete(registry, target, *propagation).await,
    };
    result.map_err(|error| Failure { is_conflict: matches!(error.code, 404 | 409), message: error.message })
}

fn served(kind: Kind) -> Result<&'static Resource, ApiError> {
    resource(kind).ok_or_else(|| ApiError::bad_request(format!("the kind {} is not served", kind.name)))
}

fn options() -> WriteOptions {
    let field_manager = Some(FIELD_MANAGER.into());
    WriteOptions { field_manager, field_validation: FieldValidation::Ignore, ..WriteOptions::default() }
}

async fn create(registry: &Registry, kind: Kind, object: &Value) -> Result<Shared, ApiError> {
    let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
    let mut raw = RawObject { value: object.clone(), repeated: Vec::new() };
    (raw.value["apiVersion"], raw.value["kind"]) = (kind.api_version.into(), kind.name.into());
    // Without a manager, the object has no `managedFields`, which would double its size in memory and on flash.
    let options = WriteOptions { field_manager: None, ..options() };
    Ok(registry.create(ObjectRef::new(served(kind)?, namespace, ""), raw, &options).await?.object)
}

/// Changes fields that only a controller sets. It bypasses the registry, which would record the time of the write in
/// `managedFields` and thereby turn each change of a volatile status into a write to flash.
async fn update_directly(
    registry: &Registry,
    target: &Target,
    change: &(dyn Fn(&mut Value) + Sync),
) -> Result<Shared, ApiError> {
    let resource = served(target.kind)?;
    let is_target = |object: &Value| object["metadata"]["uid"] == target.uid;
    let key = resource.key(&target.namespace, &target.name);
    let written = registry.objects().update(&key, |object| {
        let is_changed = is_target(object);
        if is_changed {
            change(object);
        }
        is_changed
    });
    let written = written.await.map_err(|error| ApiError::internal(error.to_string()))?;
    written.filter(|object| is_target(object)).ok_or_else(|| ApiError::not_found(resource, &target.name))
}

async fn update(registry: &Registry, target: &Target, patch: &Value) -> Result<Shared, ApiError> {
    let resource = served(target.kind)?;
    let current = registry.objects().get(&resource.key(&target.namespace, &target.name)).await;
    let current = current.map_err(|error| ApiError::internal(error.to_string()))?;
    let mut value = Shared::unwrap_or_clone(current.ok_or_else(|| ApiError::not_found(resource, &target.name))?);
    merge_patch(&mut value, patch);
    value["metadata"]["uid"] = target.uid.as_str().into();
    let reference = ObjectRef::new(resource, &target.namespace, &target.name);
    Ok(registry.update(reference, RawObject { value, repeated: Vec::new() }, &options()).await?.object)
}

async fn delete(registry: &Registry, target: &Target, propagation: Propagation) -> Result<Shared, ApiError> {
    let policy = match propagation {
        Propagation::Background => "Background",
        Propagation::Foreground => "Foreground",
        Propagation::Orphan => "Orphan",
    };
    let options = DeleteOptions {
        preconditions: Some(Preconditions { uid: Some(target.uid.clone()), resource_version: None }),
        propagation_policy: Some(policy.into()),
        ..DeleteOptions::default()
    };
    Ok(registry.delete(ObjectRef::new(served(target.kind)?, &target.namespace, &target.name), &options).await?.object)
}

/// Records an event about an object.
pub(super) async fn record(registry: &Registry, node: &str, about: &Target, event: &Event) {
    let mut object = json!({"apiVersion": about.kind.api_version, "metadata": {"name": about.name, "uid": about.uid}});
    if !about.namespace.is_empty() {
        object["metadata"]["namespace"] = about.namespace.as_str().into();
    }
    let kind = if event.is_warning { EventKind::Warning } else { EventKind::Normal };
    let recorded = registry.objects().record_about(about.kind.name, &object, node, kind, event.reason, &event.message);
    if let Err(error) = recorded.await {
        tracing::warn!(%error, reason = event.reason, "cannot record an event");
    }
}
