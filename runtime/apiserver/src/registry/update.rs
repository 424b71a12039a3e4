//! The `update` and `patch` verbs, for objects and their subresources.

use husk_api::{ErrorKind, FieldError, RawObject, placeholder, view};
use serde_json::Value;

use crate::metadata::{is_removable, remove_metadata, take_managed_fields};
use crate::registry::admission::limits;
use crate::registry::candidate::{Desired, Ownership, candidate};
use crate::registry::incoming::{self, Origin};
use crate::registry::live::Live;
use crate::registry::managed::{FieldManager, Owners};
use crate::registry::patch::Patch;
use crate::registry::{ObjectRef, Registry, Stored, WriteOptions, create, replicas, services};
use crate::status::{ApiError, api_error};
use crate::storage::{Expected, Object, StorageError};

/// Maximum number of attempts for an unconditional update that conflicts with concurrent writes.
const ATTEMPTS: usize = 8;
/// The kinds that a client's update creates if they do not exist, as upstream.
const CREATED_BY_UPDATE: [&str; 10] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "Endpoints",
    "Event",
    "Lease",
    "LimitRange",
    "Role",
    "RoleBinding",
    "RuntimeClass",
    "Service",
];
/// The kinds whose updates by clients must have a resource version, as upstream.
const VERSION_REQUIRED: [&str; 3] = ["Lease", "PodDisruptionBudget", "RuntimeClass"];

/// Replaces an object.
pub(super) async fn replace(
    registry: &Registry,
    target: ObjectRef<'_>,
    decoded: RawObject,
    options: &WriteOptions,
) -> Result<Stored, ApiError> {
    let raw = || RawObject { value: decoded.value.clone(), repeated: decoded.repeated.clone() };
    let desired = |_: &Live| Ok(Desired { raw: raw(), ownership: Ownership::Updated(Origin::Body) });
    change(registry, target, options, &desired).await
}

/// Replaces an object for a client. Some kinds are created if they do not exist, and some need a resource version.
pub(crate) async fn put(
    registry: &Registry,
    target: ObjectRef<'_>,
    decoded: RawObject,
    options: &WriteOptions,
) -> Result<Stored, ApiError> {
    let resource = target.resource;
    if CREATED_BY_UPDATE.contains(&resource.kind) && is_creatable(registry, target).await? {
        return create_missing(registry, target, decoded, options, None).await;
    }

    let has_version = !view::meta(&decoded.value).resource_version().is_empty();
    let is_missing = !exists(registry, target).await?;
    let needs_version = VERSION_REQUIRED.contains(&resource.kind) && !has_version;
    if is_missing || needs_version {
        // As upstream, a body that cannot be decoded is reported first.
        incoming::read(resource, &decoded, Origin::Body, options.field_validation)?;
    }

    if needs_version && !is_missing {
        let detail = "0: must be specified for an update".into();
        let error = FieldError { field: "metadata.resourceVersion".into(), kind: ErrorKind::Invalid, detail };
        return Err(ApiError::invalid(resource, target.name, &[error]));
    }
    replace(registry, target, decoded, options).await
}

/// Patches an object. A server-side apply creates the object if it does not exist.
pub(crate) async fn patch(
    registry: &Registry,
    target: ObjectRef<'_>,
    patch: &Patch,
    options: &WriteOptions,
) -> Result<Stored, ApiError> {
    let Patch::Apply { object: applied, duplicates } = patch else {
        let patched = |live: &Live| {
            let raw = RawObject { value: patch.apply_to(target.resource, live.document())?, repeated: Vec::new() };
            Ok(Desired { raw, ownership: Ownership::Updated(Origin::Patch) })
        };
        return change(registry, target, options, &patched).await;
    };
    if options.field_manager.is_none() {
        return Err(ApiError::missing_field_manager());
    }

    let apply = |live: Option<&Live>| {
        let mut owners = live.map(|live| live.owners.clone()).unwrap_or_default();
        let mut value =
            FieldManager::new(target, options).apply(live.map(|live| &live.object), applied, &mut owners)?;
        take_managed_fields(&mut value);
        Ok((RawObject { value, repeated: duplicates.clone() }, owners))
    };
    if is_creatable(registry, target).await? {
        let (raw, owners) = apply(None)?;
        match create_missing(registry, target, raw, options, Some(owners)).await {
            // Another client was faster, so the configuration is applied to its object.
            Err(error) if error.is_already_exists() => {}
            result => return result,
        }
    }
    let merged =
        |live: &Live| apply(Some(live)).map(|(raw, owners)| Desired { raw, ownership: Ownership::Known(owners) });
    change(registry, target, options, &merged).await
}

async fn exists(registry: &Registry, target: ObjectRef<'_>) -> Result<bool, ApiError> {
    let key = target.key();
    let found = registry.objects().storage(&key.resource).read_summary(&key).await;
    Ok(found.map_err(|error| api_error(error, target.resource, target.name))?.is_some())
}

/// Returns whether the target is an object that does not exist, as opposed to a subresource.
async fn is_creatable(registry: &Registry, target: ObjectRef<'_>) -> Result<bool, ApiError> {
    Ok(target.subresource.is_none() && !exists(registry, target).await?)
}

/// Creates the object of an update or an apply. A uid shows that the client means an object that is gone.
async fn create_missing(
    registry: &Registry,
    target: ObjectRef<'_>,
    mut raw: RawObject,
    options: &WriteOptions,
    applied: Option<Owners>,
) -> Result<Stored, ApiError> {
    let uid = view::meta(&raw.value).uid();
    if !uid.is_empty() {
        let why = format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
        return Err(ApiError::conflict(target.resource, target.name, &why));
    }
    let version = view::meta(&raw.value).resource_version().to_owned();
    if raw.value["metadata"].is_object() {
        remove_metadata(&mut raw.value, &["resourceVersion"]);
    }

    let mut written = Box::pin(create::create(registry, target, raw, options, applied)).await?;
    // As upstream, a dry run returns the client's version, because it gets none of its own.
    if options.dry_run && !version.is_empty() {
        let mut object = written.object.to_value();
        object["metadata"]["resourceVersion"] = version.into();
        written.object = Object::from_value(&object);
    }
    Ok(written)
}

/// Updates the target object. The closure computes the desired object from the current one, and is called again after a
/// conflict.
pub(super) async fn change(
    registry: &Registry,
    target: ObjectRef<'_>,
    options: &WriteOptions,
    desired: &(dyn Fn(&Live) -> Result<Desired, ApiError> + Sync),
) -> Result<Stored, ApiError> {
    let (resource, key) = (target.resource, target.key());
    let updated = |object, warnings| Stored { object, warnings, is_created: false };
    let storage = registry.objects().storage(&key.resource);
    let failed = |error| api_error(error, resource, target.name);
    for _ in 0..ATTEMPTS {
        let current = storage.read(&key).await.map_err(failed)?;
        let current = current.ok_or_else(|| ApiError::not_found(resource, target.name))?;
        let live = Live::new(resource, current.to_value());
        replicas::check_writable(resource, &live.stored)?;

        let desired = desired(&live)?;
        let (mut object, owners, warnings) =
            match placeholder::problem(&live.stored).filter(|_| !placeholder::is_repairable(resource.kind)) {
                None => candidate(registry, target, options, &live, desired).await?,
                Some(problem) => {
                    (finalized_placeholder(&live.object, &desired.raw.value, problem)?, Owners::default(), Vec::new())
                }
            };
        if object == live.object && owners.has_same_fields(&live.owners) {
            return Ok(updated(current, warnings));
        }

        (resource.strategy.settle)(&mut object, registry.node_info());
        let allocation = services::allocate(registry, resource, &mut object, Some(&live.object)).await?;
        let allocation = limits::enforce(registry, resource, &object, Some(&live.object), allocation).await?;
        let stored = live.finish(resource, &mut object);
        owners.write_if_fitting(resource, &mut object, Some(&stored))?;
        drop(stored);
        if options.dry_run {
            return Ok(updated(Object::from_value(&object), warnings));
        }

        let written = if is_removable(&object) {
            // The update removed the last finalizer of an object that is being deleted.
            storage.erase(&key, current.revision()).await.map(|_| Object::from_value(&object))
        } else if let Some(allocation) = allocation {
            allocation.put(registry, &key, Expected::Revision(current.revision()), object).await
        } else {
            storage.write(&key, Expected::Revision(current.revision()), object).await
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
