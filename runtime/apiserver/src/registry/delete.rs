//! Deletion of objects: immediately, after a grace period, or after their contents are deleted.

use husk_api::view;
use husk_core::deletion::{self, Deletion, Target, Verdict};
use husk_core::status::Phase;
use husk_util::task::BoxFuture;
use serde::Deserialize;
use serde_json::Value;

use crate::metadata::{instant, is_removable, now, timestamp};
use crate::registry::{Registry, SYSTEM_NAMESPACES, replicas};
use crate::resource::{Removal, Resource};
use crate::resources::workloads::{JOBS, REPLICATION_CONTROLLERS};
use crate::resources::{EVENTS, items, put};
use crate::status::{ApiError, Cause, api_error};
use crate::storage::{Expected, Key, Shared, StorageError, parsed, revision_of, set_revision};

/// Maximum number of attempts for a deletion that conflicts with concurrent writes.
const ATTEMPTS: usize = 8;
/// The finalizer that keeps an object until the garbage collector has detached its dependents.
const ORPHAN: &str = "orphan";
/// The finalizer that keeps an object until the garbage collector has deleted its dependents.
const FOREGROUND: &str = "foregroundDeletion";
/// The annotation that marks a mirror pod.
const MIRROR: &str = "kubernetes.io/config.mirror";

/// Options of a delete request.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeleteOptions {
    /// Overrides the grace period of a pod.
    pub grace_period_seconds: Option<i64>,
    /// Conditions that the object must meet.
    pub preconditions: Option<Preconditions>,
    /// With `["All"]`, the deletion is checked but not performed.
    pub dry_run: Option<Vec<String>>,
    /// Treatment of the object's dependents: `Background`, `Foreground` or `Orphan`. The last two add a finalizer that
    /// a garbage collector must remove. The default is `Orphan` for Jobs and ReplicationControllers, and `Background`
    /// for all other kinds.
    pub propagation_policy: Option<String>,
}

/// Conditions that an object must meet to be deleted.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Preconditions {
    /// Required `metadata.uid`.
    pub uid: Option<String>,
    /// Required `metadata.resourceVersion`.
    pub resource_version: Option<String>,
}

impl DeleteOptions {
    /// Decodes the options of a request. The deprecated `orphanDependents` is converted to a propagation policy.
    pub(crate) fn from_json(json: &Value) -> Result<Self, ApiError> {
        let malformed = |why: &str| ApiError::bad_request(format!("DeleteOptions: {why}"));
        let mut options: Self = husk_api::from_json(json).map_err(|error| malformed(&error.to_string()))?;
        let policy = match json["orphanDependents"] {
            Value::Null => return Ok(options),
            Value::Bool(true) => "Orphan",
            Value::Bool(false) => "Background",
            _ => return Err(malformed("orphanDependents: expected a boolean")),
        };
        if options.propagation_policy.replace(policy.into()).is_none() {
            return Ok(options);
        }
        let field = "propagationPolicy";
        let message = "Invalid value: orphanDependents and deletionPropagation cannot be both set";
        let error =
            ApiError::new(422, "Invalid", format!("DeleteOptions.meta.k8s.io \"\" is invalid: {field}: {message}"));
        Err(error.causes([Cause { reason: "FieldValueInvalid", message: message.into(), field: field.into() }]))
    }

    pub(crate) fn check(&self) -> Result<(), ApiError> {
        if let Some(other) = self.dry_run.iter().flatten().find(|value| *value != "All") {
            return Err(ApiError::bad_request(format!("dryRun: {other:?} is not supported, only \"All\" is")));
        }
        match self.propagation_policy.as_deref() {
            None | Some("" | "Background" | "Foreground" | "Orphan") => Ok(()),
            Some(other) => Err(ApiError::bad_request(format!(
                "propagationPolicy: {other:?} is not supported; Background, Foreground and Orphan are"
            ))),
        }
    }

    pub(crate) fn is_dry(&self) -> bool {
        self.dry_run.as_ref().is_some_and(|values| !values.is_empty())
    }
}

/// Result of a deletion.
#[derive(Clone, Debug)]
pub struct Deleted {
    /// Last state of the object.
    pub object: Shared,
    /// Whether the object was removed. Otherwise a grace period or a finalizer delays its removal.
    pub is_gone: bool,
}

/// Deletes an object or marks it for deletion.
pub(super) fn remove<'a>(
    registry: &'a Registry,
    resource: &'a Resource,
    key: &'a Key,
    options: &'a DeleteOptions,
) -> BoxFuture<'a, Result<Deleted, ApiError>> {
    Box::pin(async move {
        let storage = registry.objects().storage(&key.resource);
        let failed = |error| api_error(error, resource, &key.name);
        if resource.strategy.removal == Removal::WithContents && SYSTEM_NAMESPACES.contains(&&*key.name) {
            return Err(ApiError::forbidden(resource, &key.name, "this namespace may not be deleted"));
        }
        for _ in 0..ATTEMPTS {
            // An object whose body cannot be read can still be removed, because that needs only its metadata.
            let (current, read_error) = match storage.read(key).await {
                Ok(current) => (current, None),
                Err(error) => (storage.read_summary(key).await.map_err(failed)?, Some(error)),
            };
            let current = current.ok_or_else(|| ApiError::not_found(resource, &key.name))?.to_value();
            replicas::check_writable(resource, &current)?;
            preconditions(resource, &key.name, &current, options)?;

            let object = marked(registry, resource, &current, options);
            let is_gone = object.as_ref().is_some_and(is_removable);
            if let Some(error) = read_error.filter(|_| !is_gone) {
                return Err(failed(error));
            }
            let Some(object) = object else { return Ok(Deleted { object: Shared::new(current), is_gone }) };

            let written = if options.is_dry() {
                Ok(Shared::new(object))
            } else if is_gone {
                storage.erase(key, revision_of(&current)).await.map(|removed| {
                    let mut object = object;
                    set_revision(&mut object, removed.revision());
                    Shared::new(object)
                })
            } else {
                storage.write(key, Expected::Revision(revision_of(&current)), object).await.map(parsed)
            };
            match written {
                Ok(object) => return Ok(Deleted { object, is_gone }),
                Err(StorageError::Conflict) => tokio::task::yield_now().await,
                Err(error) => return Err(failed(error)),
            }
        }
        Err(ApiError::outdated(resource, &key.name))
    })
}

/// Returns the object marked for deletion, or `None` if the request changes nothing.
fn marked(registry: &Registry, resource: &Resource, current: &Value, options: &DeleteOptions) -> Option<Value> {
    let mut object = current.clone();
    let is_marked = view::meta(current).is_terminating();
    let is_being_emptied = is_marked && resource.strategy.removal == Removal::WithContents;
    if registry.has_garbage_collector() && !is_being_emptied {
        set_propagation(resource, &mut object, options.propagation_policy.as_deref().unwrap_or_default());
    }
    match resource.strategy.removal {
        // A mirror pod has no containers to wait for. If it were still there after the response, kubectl could mistake
        // its replacement for it.
        Removal::Graceful if view::meta(current).annotations().contains_key(MIRROR) => {
            object = graceful(object, Some(0))?;
        }
        Removal::Graceful => object = graceful(object, options.grace_period_seconds)?,
        Removal::WithContents => object["status"]["phase"] = "Terminating".into(),
        Removal::AtOnce => {}
    }
    if !is_marked && resource.strategy.removal != Removal::Graceful {
        object["metadata"]["deletionTimestamp"] = now().to_string().into();
        if resource.strategy.removal == Removal::AtOnce {
            object["metadata"]["deletionGracePeriodSeconds"] = 0.into();
        }
        if !is_removable(&object) {
            increment_generation(&mut object);
        }
    }
    (is_removable(&object) || object["metadata"] != current["metadata"]).then_some(object)
}

/// Adds the finalizer of a propagation policy and removes that of any other. Without a policy, an existing finalizer
/// takes precedence over the resource's default.
fn set_propagation(resource: &Resource, object: &mut Value, policy: &str) {
    let mut finalizers = items(&object["metadata"]["finalizers"]).to_vec();
    let is_propagation = |finalizer: &Value| *finalizer == ORPHAN || *finalizer == FOREGROUND;
    let wanted = match policy {
        // As upstream, events are exempt from garbage collection.
        _ if resource.kind == EVENTS.kind => return,
        "" if finalizers.iter().any(is_propagation) => return,
        "" => [JOBS.kind, REPLICATION_CONTROLLERS.kind].contains(&resource.kind).then_some(ORPHAN),
        "Orphan" => Some(ORPHAN),
        "Foreground" => Some(FOREGROUND),
        _ => None,
    };
    finalizers.retain(|finalizer| !is_propagation(finalizer) || finalizer.as_str() == wanted);
    if !finalizers.iter().any(is_propagation) {
        finalizers.extend(wanted.map(Value::from));
    }
    if finalizers != items(&object["metadata"]["finalizers"]) {
        put(&mut object["metadata"], "finalizers", if finalizers.is_empty() { Value::Null } else { finalizers.into() });
    }
}

/// Increments the generation, if the object has one, because its deletion changes the desired state.
fn increment_generation(object: &mut Value) {
    if let Some(generation) = view::meta(object).generation() {
        object["metadata"]["generation"] = (generation + 1).into();
    }
}

/// Applies the core's graceful deletion rules to a pod. Returns `None` if its current grace period continues.
fn graceful(mut pod: Value, requested: Option<i64>) -> Option<Value> {
    let current = view::Pod::new(&pod);
    let deletion = current.meta().deletion_timestamp().map(|timestamp| Deletion {
        grace_seconds: current.meta().deletion_grace_period_seconds().unwrap_or(0),
        timestamp: instant(timestamp.parse().unwrap_or_else(|_| now())),
    });
    let phase = match current.status().phase() {
        "Running" => Phase::Running,
        "Succeeded" => Phase::Succeeded,
        "Failed" => Phase::Failed,
        "Unknown" => Phase::Unknown,
        _ => Phase::Pending,
    };
    let target = Target {
        deletion,
        spec_grace_seconds: current.spec().termination_grace_period_seconds(),
        scheduled: !current.spec().node_name().is_empty(),
        phase,
    };
    let set = match deletion::decide(&target, requested, instant(now())) {
        Verdict::Begin(deletion) => {
            increment_generation(&mut pod);
            deletion
        }
        Verdict::Shorten(deletion) => deletion,
        Verdict::Pending => return None,
        Verdict::RemoveNow => return Some(pod),
    };
    pod["metadata"]["deletionTimestamp"] = timestamp(set.timestamp).to_string().into();
    pod["metadata"]["deletionGracePeriodSeconds"] = set.grace_seconds.into();
    Some(pod)
}

/// Checks the UID and resource version preconditions.
pub(crate) fn preconditions(
    resource: &Resource,
    name: &str,
    current: &Value,
    options: &DeleteOptions,
) -> Result<(), ApiError> {
    let Some(Preconditions { uid, resource_version }) = &options.preconditions else { return Ok(()) };
    let meta = view::meta(current);
    for (expected, actual, what) in
        [(uid, meta.uid(), "UID"), (resource_version, meta.resource_version(), "ResourceVersion")]
    {
        if let Some(expected) = expected.as_ref().filter(|expected| *expected != actual) {
            let why =
                format!("Precondition failed: {what} in precondition: {expected}, {what} in object meta: {actual}");
            return Err(ApiError::conflict(resource, name, &why));
        }
    }
    Ok(())
}
