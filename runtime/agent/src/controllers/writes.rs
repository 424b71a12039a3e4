//! Performs the writes of a plan, and records its events.

use husk_api::{RawObject, node_marks, trial, view};
use husk_apiserver::{
    ApiError, DeleteOptions, FieldValidation, Object, ObjectRef, Preconditions, Registry, Resource, WriteOptions,
};
use husk_controllers::{Event, Failure, Kind, Propagation, Target, Write, merge_patch};
use husk_core::event::EventKind;
use serde_json::{Value, json};

use super::kinds::resource;
use crate::trials::creation;

/// Name of the controllers in `metadata.managedFields`, as upstream.
const FIELD_MANAGER: &str = "kube-controller-manager";

/// Performs a write and returns the written object.
pub(super) async fn perform(registry: &Registry, write: &Write) -> Result<Object, Failure> {
    let result = match write {
        Write::Create { kind, object } if kind.name == "Pod" => create_pod(registry, *kind, object).await,
        Write::Create { kind, object } => create(registry, *kind, object.clone()).await,
        Write::Status { target, status } => {
            update_directly(registry, target, &|object| object["status"].clone_from(status)).await
        }
        // Upstream writes the revision through the status, so that it does not increment the generation.
        Write::Patch { target, patch }
            if target.kind.name == "Deployment" && view::meta(patch).annotations().json().is_set() =>
        {
            update_directly(registry, target, &|object| merge_patch(object, patch)).await
        }
        Write::Patch { target, patch } => update(registry, target, patch).await,
        Write::Delete { target, propagation } => delete(registry, target, *propagation).await,
    };

    let is_conflict = |error: &ApiError| match write {
        Write::Create { .. } => error.is_already_exists(),
        _ => matches!(error.code, 404 | 409),
    };
    result.map_err(|error| Failure { is_conflict: is_conflict(&error), message: error.message })
}

fn served(kind: Kind) -> Result<&'static Resource, ApiError> {
    resource(kind).ok_or_else(|| ApiError::bad_request(format!("the kind {} is not served", kind.name)))
}

fn options() -> WriteOptions {
    let field_manager = Some(FIELD_MANAGER.into());
    WriteOptions { field_manager, field_validation: FieldValidation::Ignore, ..WriteOptions::default() }
}

/// Creates a pod, with the last good version if its own has failed a trial.
async fn create_pod(registry: &Registry, kind: Kind, pod: &Value) -> Result<Object, ApiError> {
    // Without the label, the pod might not match its workload's selector, and would be created again and again.
    if trial::is_restored(view::meta(pod)) {
        let message = format!("the label {} is set only by the node; remove it from the template", trial::RESTORED);
        return Err(ApiError::bad_request(message));
    }

    let mut unmarked = pod.clone();
    node_marks::reset(&mut unmarked, &Value::Null);
    let substitute = creation::substitute(registry.objects(), &unmarked).await;
    let created = create(registry, kind, substitute.unwrap_or(unmarked)).await;

    if let Some(error) = created.as_ref().err().filter(|error| matches!(error.code, 400 | 403 | 422)) {
        // The controller repeats the creation, and thereby this call.
        let _ = creation::note_refusal(registry.objects(), pod, &error.message).await;
    }
    created
}

async fn create(registry: &Registry, kind: Kind, object: Value) -> Result<Object, ApiError> {
    let namespace = view::meta(&object).namespace().to_owned();
    let mut raw = RawObject { value: object, repeated: Vec::new() };
    (raw.value["apiVersion"], raw.value["kind"]) = (kind.api_version.into(), kind.name.into());
    // Without a manager, the object has no `managedFields`, which would double its size in memory and on flash.
    let options = WriteOptions { field_manager: None, ..options() };
    Ok(registry.create_object(ObjectRef::new(served(kind)?, &namespace, ""), raw, &options).await?.object)
}

/// Changes fields that only a controller sets. It bypasses the registry, which would record the time of the write in
/// `managedFields` and thereby turn each change of a volatile status into a write to flash.
async fn update_directly(
    registry: &Registry,
    target: &Target,
    change: &(dyn Fn(&mut Value) + Sync),
) -> Result<Object, ApiError> {
    let resource = served(target.kind)?;
    let mut change_target = |object: &mut Value| {
        let is_target = view::meta(object).uid() == target.uid;
        if is_target {
            change(object);
        }
        is_target
    };

    let written = registry.objects().modify(&resource.key(&target.namespace, &target.name), &mut change_target).await;
    let written = written.map_err(|error| ApiError::internal(error.to_string()))?;
    written.filter(|object| object.uid() == target.uid).ok_or_else(|| ApiError::not_found(resource, &target.name))
}

async fn update(registry: &Registry, target: &Target, patch: &Value) -> Result<Object, ApiError> {
    let resource = served(target.kind)?;
    let current = registry.objects().read(&resource.key(&target.namespace, &target.name)).await;
    let current = current.map_err(|error| ApiError::internal(error.to_string()))?;
    let mut value = current.ok_or_else(|| ApiError::not_found(resource, &target.name))?.to_value();
    merge_patch(&mut value, patch);
    value["metadata"]["uid"] = target.uid.as_str().into();
    let reference = ObjectRef::new(resource, &target.namespace, &target.name);
    Ok(registry.update_object(reference, RawObject { value, repeated: Vec::new() }, &options()).await?.object)
}

async fn delete(registry: &Registry, target: &Target, propagation: Propagation) -> Result<Object, ApiError> {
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
    let deleted =
        registry.delete(ObjectRef::new(served(target.kind)?, &target.namespace, &target.name), &options).await?;
    Ok(Object::from_value(&deleted.object))
}

/// Records an event about an object.
pub(super) async fn record(registry: &Registry, node: &str, about: &Target, event: &Event) {
    let mut object = json!({"apiVersion": about.kind.api_version, "metadata": {"name": about.name, "uid": about.uid}});
    if !about.namespace.is_empty() {
        object["metadata"]["namespace"] = about.namespace.as_str().into();
    }
    record_about(registry, node, about.kind.name, &object, event).await;
}

/// Like [`record`], for an object in JSON form.
pub(crate) async fn record_about(registry: &Registry, node: &str, kind: &'static str, object: &Value, event: &Event) {
    let level = if event.is_warning { EventKind::Warning } else { EventKind::Normal };
    let recorded = registry.objects().record_about(kind, object, node, level, event.reason, &event.message);
    if let Err(error) = recorded.await {
        tracing::warn!(%error, reason = event.reason, "cannot record an event");
    }
}
