//! The `update` and `patch` verbs, for objects and their subresources.

use std::collections::BTreeSet;

use husk_api::RawObject;
use husk_api::internal::placeholder;
use serde_json::Value;

use crate::metadata::is_removable;
use crate::registry::admission::{Admission, limits};
use crate::registry::incoming::{self, FieldValidation, apply_path_identity};
use crate::registry::patch::{Applier, Patch};
use crate::registry::{ObjectRef, Registry, WriteOptions, Written, create, replicas, services};
use crate::resource::{Endpoint, Resource};
use crate::resources::put;
use crate::resources::workloads::trim_status_write;
use crate::size;
use crate::status::{ApiError, api_error};
use crate::storage::{Expected, Shared, StorageError, revision_of};

/// Maximum number of attempts for an unconditional update that conflicts with concurrent writes.
const ATTEMPTS: usize = 8;
/// Metadata that only the server changes, apart from `managedFields`.
const SERVER_MANAGED_FIELDS: [&str; 5] =
    ["creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generation", "selfLink"];

/// Replaces an object.
pub(super) async fn replace(
    registry: &Registry,
    target: ObjectRef<'_>,
    decoded: RawObject,
    options: &WriteOptions,
) -> Result<Written, ApiError> {
    let requested = UpdateOptions::new(target, options, decoded.repeated);
    change(registry, target, requested, |_| Ok(decoded.value.clone())).await
}

/// Patches an object. A server-side apply creates the object if it does not exist.
pub(super) async fn patch(
    registry: &Registry,
    target: ObjectRef<'_>,
    patch: &Patch,
    options: &WriteOptions,
) -> Result<Written, ApiError> {
    let resource = target.resource;
    let mut requested = UpdateOptions::new(target, options, Vec::new());
    if let Patch::Apply { object, duplicates } = patch {
        if options.field_manager.is_none() {
            let message =
                "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch";
            return Err(ApiError::bad_request(message));
        }
        (requested.is_apply, requested.repeated) = (true, duplicates.clone());
        let current = registry.objects().get(&target.key()).await;
        let current = current.map_err(|error| api_error(error, resource, target.name))?;
        if current.is_none() && target.subresource.is_none() {
            let decoded = RawObject { value: object.clone(), repeated: duplicates.clone() };
            return create::create(registry, target, decoded, options, Some(&requested.applier)).await;
        }
    }
    let applier = requested.applier.clone();
    change(registry, target, requested, |current| patch.apply_to(&applier, resource, current)).await
}

/// Properties of an update request other than the change itself.
struct UpdateOptions {
    /// Paths of duplicate keys in the body.
    repeated: Vec<String>,
    applier: Applier,
    is_apply: bool,
    dry_run: bool,
    validation: FieldValidation,
}

impl UpdateOptions {
    fn new(target: ObjectRef<'_>, options: &WriteOptions, repeated: Vec<String>) -> Self {
        let applier = Applier {
            manager: options.field_manager.as_deref().unwrap_or("unknown").into(),
            force: options.force,
            subresource: target.subresource.map_or("", |subresource| subresource.name).into(),
        };
        Self { repeated, applier, is_apply: false, dry_run: options.dry_run, validation: options.field_validation }
    }
}

/// Updates the target object. The closure computes the desired object from the current one, and is called again after a
/// conflict.
async fn change(
    registry: &Registry,
    target: ObjectRef<'_>,
    requested: UpdateOptions,
    desired: impl Fn(&Value) -> Result<Value, ApiError>,
) -> Result<Written, ApiError> {
    let (resource, key) = (target.resource, target.key());
    let updated = |object, warnings| Written { object, warnings, is_created: false };
    let storage = registry.objects().storage(&key.resource);
    let failed = |error| api_error(error, resource, target.name);
    for _ in 0..ATTEMPTS {
        let current = storage.get(&key).await.map_err(failed)?;
        let current = current.ok_or_else(|| ApiError::not_found(resource, target.name))?;
        replicas::check_writable(resource, &current)?;
        let mut decoded = RawObject { value: desired(&current)?, repeated: requested.repeated.clone() };
        trim_status_write(resource, target.subresource, &mut decoded.value);
        let (object, warnings) =
            match placeholder::problem(&current).filter(|_| !placeholder::is_repairable(resource.kind)) {
                None => candidate(registry, target, &requested, &current, decoded).await?,
                Some(problem) => (Some(finalized_placeholder(&current, &decoded.value, problem)?), Vec::new()),
            };
        let Some(mut object) = object else { return Ok(updated(current, warnings)) };
        (resource.strategy.settle)(&mut object, registry.node_info());
        let allocation = services::allocate(registry, resource, &mut object, Some(&current)).await?;
        let allocation = limits::enforce(registry, resource, &object, Some(&current), allocation).await?;
        size::check(resource, target.name, &object, Some(&current))?;
        if requested.dry_run {
            return Ok(updated(Shared::new(object), warnings));
        }
        let written = if is_removable(&object) {
            // The update removed the last finalizer of an object that is being deleted.
            storage.delete(&key, revision_of(&current)).await.map(|_| Shared::new(object))
        } else if let Some(allocation) = allocation {
            allocation.put(registry, &key, Expected::Revision(revision_of(&current)), object).await
        } else {
            storage.put(&key, Expected::Revision(revision_of(&current)), object).await
        };
        match written {
            // The next attempt checks the client's preconditions again.
            Err(StorageError::Conflict) => tokio::task::yield_now().await,
            Err(error) => return Err(failed(error)),
            Ok(object) => return Ok(updated(object, warnings)),
        }
    }
    Err(ApiError::outdated(resource, target.name))
}

/// Returns a deleted placeholder without its finalizers, if the update removes them. Any other update fails, because
/// it would turn the placeholder into a valid object that lacks the original's content.
fn finalized_placeholder(current: &Value, desired: &Value, problem: String) -> Result<Value, ApiError> {
    let mut object = current.clone();
    object["metadata"]["finalizers"] = desired["metadata"]["finalizers"].clone();
    if is_removable(&object) { Ok(object) } else { Err(ApiError::bad_request(problem)) }
}

/// Computes and validates the updated object. Returns `None` for a no-op update, and also returns warnings for the
/// client.
async fn candidate(
    registry: &Registry,
    target: ObjectRef<'_>,
    requested: &UpdateOptions,
    current: &Shared,
    mut decoded: RawObject,
) -> Result<(Option<Value>, Vec<String>), ApiError> {
    let (resource, validation) = (target.resource, requested.validation);
    let endpoint = target.subresource.map_or(Endpoint::Main, |subresource| subresource.door);
    if placeholder::is_placeholder(current) {
        put(&mut decoded.value, placeholder::FIELD, Value::Null);
    }
    // `managedFields` comes from the server and can be most of the object, so it bypasses decoding.
    let submitted = decoded.value.pointer_mut("/metadata/managedFields").map(Value::take);
    let managed = if requested.is_apply { submitted } else { current["metadata"].get("managedFields").cloned() };

    let (reading, mut warnings) = incoming::read(resource, &decoded, validation)?;
    drop(decoded);
    let mut object = reading.object;
    apply_path_identity(resource, &mut object, target.namespace, target.name)?;
    preconditions(resource, target.name, current, &object)?;
    replicas::remove_marks(&mut object);
    let has_findings = !warnings.is_empty() || !reading.refused.is_empty();
    let old = has_findings.then(|| (resource.strategy.read)(current).ok()).flatten().unwrap_or_default();
    let old_remarks = BTreeSet::from_iter(old.remarks);
    let old_refused = BTreeSet::from_iter(old.refused);
    warnings.retain(|warning| !old_remarks.contains(warning));
    for field in SERVER_MANAGED_FIELDS {
        let kept = current["metadata"].get(field).cloned();
        if let Some(metadata) = object["metadata"].as_object_mut() {
            match kept {
                Some(kept) => metadata.insert(field.into(), kept),
                None => metadata.remove(field),
            };
        }
    }
    let mut strategy_warnings = (resource.strategy.prepare_update)(current, &mut object, endpoint);
    strategy_warnings.extend((resource.strategy.drop_disabled)(Some(current), &mut object, registry.node_info()));
    // Most subresources replace the new object with the old one, but `managedFields` must be preserved for all of them.
    put(&mut object["metadata"], "managedFields", managed.unwrap_or_default());
    if validation != FieldValidation::Ignore {
        warnings.extend(strategy_warnings);
    }
    (resource.strategy.default)(&mut object);
    let subresource = target.subresource.map_or("", |subresource| subresource.name);
    let admission =
        Admission { registry, resource, subresource, object: &mut object, old: Some(current), warnings: &mut warnings };
    admission.run().await?;
    for field in ["uid", "resourceVersion"] {
        object["metadata"][field] = current["metadata"][field].clone();
    }
    let has_generation = current["metadata"]["generation"].as_i64();
    if let Some(generation) = has_generation.filter(|_| object["spec"] != current["spec"]) {
        object["metadata"]["generation"] = (generation + 1).into();
    }
    if !requested.is_apply && object != **current {
        requested.applier.record_update(current, &mut object, resource);
    }
    if object == **current {
        return Ok((None, warnings));
    }
    if requested.is_apply {
        requested.applier.record_change(&mut object);
    }

    let mut errors: Vec<_> = reading.refused.into_iter().filter(|error| !old_refused.contains(error)).collect();
    errors.extend((resource.strategy.validate_update)(current, &object, endpoint, registry.node_info()));
    if errors.is_empty() {
        Ok((Some(object), warnings))
    } else {
        Err(ApiError::invalid(resource, target.name, &errors))
    }
}

/// Checks the UID and the resource version, if the client specified them.
fn preconditions(resource: &Resource, name: &str, current: &Value, object: &Value) -> Result<(), ApiError> {
    let text = |object: &Value, field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
    let (requested, actual) = (text(object, "uid"), text(current, "uid"));
    if !requested.is_empty() && requested != actual {
        let why = format!("Precondition failed: UID in precondition: {requested}, UID in object meta: {actual}");
        return Err(ApiError::conflict(resource, name, &why));
    }
    let requested = text(object, "resourceVersion");
    if !requested.is_empty() && requested != text(current, "resourceVersion") {
        return Err(ApiError::outdated(resource, name));
    }
    Ok(())
}
