//! Makes the API's objects match those of the manifest files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use husk_api::bundle::is_kept;
use husk_api::manifest::template_path;
use husk_api::{RawObject, placeholder, view};
use husk_apiserver::{
    ApiError, FieldValidation, Key, NAMESPACES, Object, ObjectRef, Objects, Registry, Resource, Scope, WriteOptions,
};
use husk_util::{Backoff, RestartableLoop, idle};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::prune::{delete, prune};
use super::{
    Applied, DIGEST_ANNOTATION, Failure, FileObject, MANAGER, MANIFEST_ANNOTATION, Subscriber, describe, file_of,
};
use crate::node_events::{self, NodeEvent};

/// Delay before a deleted object is recreated, and before the first retry. It limits the rate of writes if a client
/// keeps deleting an object.
const MIN_DELAY: Duration = Duration::from_secs(1);
/// Delays between retries.
const BACKOFF: Backoff = Backoff::new(MIN_DELAY, Duration::from_mins(5));
/// Interval at which a persistent error is reported again, because events are kept for only an hour.
const REPEAT_INTERVAL: Duration = Duration::from_mins(30);
/// Maximum number of errors that are logged at once.
const MAX_LOGGED: usize = 20;

/// The definitions of each object. There are several if several files define it.
type Desired<'a> = BTreeMap<&'a Key, Vec<&'a FileObject>>;

/// The definitions that are not in effect.
type Failures<'a> = Vec<(&'a FileObject, Failure)>;

/// Applies and prunes objects for as long as the agent runs. It sets a timer only while there is an error.
pub(crate) async fn run(mut snapshots: Subscriber, registry: Registry, node: String) {
    let mut supervised = RestartableLoop::new("manifest-objects");
    while supervised.run(follow(&mut snapshots, &registry, &node)).await.is_none() {}
}

async fn follow(snapshots: &mut Subscriber, registry: &Registry, node: &str) {
    // The API server does this too, but may not have started yet. An error shows when the objects are applied.
    let _ = registry.create_default_namespaces().await;
    let mut reporter = Reporter { reported: BTreeSet::new(), since: Instant::now() };
    let mut retries = 0_u32;
    let mut needs_pruning = true;
    loop {
        let snapshot = snapshots.current.borrow_and_update().clone();
        let mut desired = Desired::new();
        for object in &snapshot.objects {
            desired.entry(&object.key).or_default().push(object);
        }
        let mut disturbances = watch_objects(registry.objects(), &desired);
        // Prune first, so that a renamed Service can reuse its addresses.
        let mut errors = Vec::new();
        if needs_pruning && snapshot.is_settled {
            errors = prune(registry, &snapshot, &|key| desired.contains_key(key)).await;
            needs_pruning = !errors.is_empty();
        }
        let mut failures = BTreeMap::new();
        for (object, failure) in apply_all(registry, &desired).await {
            let (Failure::Conflict(cause) | Failure::Error(cause)) = &failure;
            errors.push(object.problem(format!("{} {cause}", object.describe())));
            failures.insert((object.file.clone(), object.digest.clone()), failure);
        }
        snapshots.applied.send_replace(Arc::new(Applied { snapshot: snapshot.clone(), failures }));
        reporter.report(registry.objects(), node, &errors).await;
        tokio::select! {
            changed = idle(snapshots.current.changed()) => match changed {
                Ok(()) => (retries, needs_pruning) = (0, true),
                // The scan has stopped, because the agent is shutting down.
                Err(_) => idle(std::future::pending()).await,
            },
            Some(_) = disturbances.join_next() => {}
            () = sleep(BACKOFF.after(retries)), if !errors.is_empty() => retries = retries.saturating_add(1),
        }
    }
}

/// Starts tasks that end shortly after a desired object is deleted or its file annotation is changed, or after a
/// namespace is created that a desired object needs.
fn watch_objects(objects: &Objects, desired: &Desired<'_>) -> JoinSet<()> {
    let mut keys: BTreeMap<Arc<str>, BTreeSet<Key>> = BTreeMap::new();
    for key in desired.keys() {
        let namespace = (!key.namespace.is_empty()).then(|| NAMESPACES.key("", &key.namespace));
        for key in namespace.into_iter().chain([(*key).clone()]) {
            keys.entry(key.resource.clone()).or_default().insert(key);
        }
    }
    let mut tasks = JoinSet::new();
    for (resource, keys) in keys {
        let watch = objects.watch_from_now(Scope { resource, namespace: None });
        tasks.spawn(async move {
            if let Ok(mut watch) = watch {
                while let Ok(change) = watch.next_update().await {
                    let (before, after) = (change.before.as_ref().map(file_of), change.after.as_ref().map(file_of));
                    let is_own_write = before.is_none() && after.flatten().is_some();
                    if keys.contains(&change.key) && before != after && !is_own_write {
                        break;
                    }
                }
            }
            sleep(MIN_DELAY).await;
        });
    }
    tasks
}

/// Applies all objects, each after the kinds that it may depend on.
async fn apply_all<'a>(registry: &Registry, desired: &Desired<'a>) -> Failures<'a> {
    let stage = |resource: &Resource| match resource.kind {
        "Namespace" => 0,
        "LimitRange" | "ResourceQuota" => 1,
        _ if !resource.namespaced => 1,
        kind if template_path(kind).is_none() => 2,
        _ => 3,
    };
    let all: Vec<_> = desired.values().filter_map(|found| Some((found.first()?.resource()?, found))).collect();
    let mut failures = Vec::new();
    for current_stage in 0..4 {
        for (resource, definitions) in &all {
            if stage(resource) == current_stage {
                apply_one(registry, resource, definitions, &mut failures).await;
            }
        }
    }
    failures
}

/// Applies an object unless its stored version is up to date. Among the definitions of bundles, the lowest rank wins.
/// Otherwise the one in use does, so that a stray copy of a file changes nothing.
async fn apply_one<'a>(
    registry: &Registry,
    resource: &'static Resource,
    definitions: &[&'a FileObject],
    failures: &mut Failures<'a>,
) {
    let lowest = definitions.iter().filter_map(|found| found.rank).min();
    let mut eligible = definitions.iter().copied().filter(|found| found.rank.is_none() || found.rank == lowest);
    let Some(first) = eligible.clone().next() else { return };

    let stored = match registry.objects().storage(&first.key.resource).read_summary(&first.key).await {
        Ok(stored) => stored,
        Err(error) => return failures.push((first, Failure::Error(format!("cannot be read: {error}")))),
    };
    let stored = stored.as_ref();
    let chosen = eligible.find(|found| Some(&*found.file) == stored.and_then(file_of)).unwrap_or(first);

    // Bundles may share an object, such as their namespace.
    let is_shared = |other: &FileObject| other.rank.and(chosen.rank).is_some() && other.digest == chosen.digest;
    for &object in definitions.iter().filter(|other| other.file != chosen.file && !is_shared(other)) {
        let cause = format!("is in {} already; remove one of them, or rename it", chosen.file);
        failures.push((object, Failure::Conflict(cause)));
    }

    let is_of_client = |it: &&Object| file_of(it).is_none() && !it.is_placeholder() && !it.is_terminating();
    if let Some(stored) = stored.filter(is_of_client).filter(|_| !is_built_in(resource, &chosen.key)) {
        failures.extend(conflict_with_client(resource, chosen, stored).map(|cause| (chosen, Failure::Conflict(cause))));
    } else if let Err(cause) = apply(registry, resource, chosen, stored).await {
        failures.push((chosen, Failure::Error(format!("is not applied: {cause}"))));
    }
}

/// Describes the conflict with an object that a client has created, unless it is a namespace that suits the file.
fn conflict_with_client(resource: &Resource, desired: &FileObject, stored: &Object) -> Option<String> {
    let is_suitable = || serde_json::from_str(&desired.json).is_ok_and(|object| contains(&stored.to_value(), &object));
    let remedy = format!("annotate it with {MANIFEST_ANNOTATION}={} to let the file manage it", desired.file);

    (resource.kind != "Namespace" || !is_suitable())
        .then(|| format!("is not applied: it exists and does not come from a file; {remedy}"))
}

/// Returns the cause as text if the object cannot be applied.
async fn apply(
    registry: &Registry,
    resource: &'static Resource,
    desired: &FileObject,
    stored: Option<&Object>,
) -> Result<(), String> {
    if let Some(stored) = stored {
        let digest = stored.meta().annotations().get(DIGEST_ANNOTATION);
        let is_current = file_of(stored) == Some(&desired.file) && digest == Some(desired.digest.as_str());
        // An object that is being deleted is created again once it is gone.
        if is_current || stored.is_terminating() {
            return Ok(());
        }
        let problem = placeholder::problem(&stored.metadata_only().without_managed_fields());
        match problem.filter(|_| !placeholder::is_repairable(resource.kind)) {
            // The Job may have finished, and a new one would run again.
            Some(problem) if resource.kind == "Job" => return Err(problem),
            Some(_) => return delete(registry, resource, stored).await.map_err(|error| error.message),
            None => {}
        }
    }
    let stored = stored.filter(|stored| !stored.is_placeholder());
    let mut object: Value = serde_json::from_str(&desired.json).map_err(|error| error.to_string())?;
    stored.into_iter().for_each(|stored| keep_size(resource, stored, &mut object));
    object["metadata"]["annotations"][MANIFEST_ANNOTATION] = desired.file.as_str().into();
    object["metadata"]["annotations"][DIGEST_ANNOTATION] = desired.digest.as_str().into();
    let target = ObjectRef::new(resource, &desired.key.namespace, &desired.key.name);
    let options = write_options();
    if let Some(switched) = stored.and_then(|stored| with_new_strategy(stored, &object)) {
        // The apply that follows reports any error.
        let _ = registry.update_object(target, RawObject { value: switched, repeated: Vec::new() }, &options).await;
    }
    match (registry.server_side_apply(target, object, &options).await, stored) {
        (Ok(_), _) => tracing::info!("applied {} from {}", describe(resource, &desired.key), desired.file),
        // The file is valid, so it changes an immutable field. The new Job is created when the old one is gone.
        (Err(error), Some(stored)) if error.code == 422 && resource.kind == "Job" => {
            delete(registry, resource, stored).await.map_err(|error| error.message)?;
        }
        (Err(error), Some(stored)) if error.code == 422 => return Err(explain_invalid(resource, stored, &error)),
        (Err(error), _) => return Err(error.message),
    }
    Ok(())
}

/// Leaves a claim at its size if its manifest asks for less, because no claim can shrink.
fn keep_size(resource: &Resource, stored: &Object, desired: &mut Value) {
    fn size(spec: view::Json<'_>) -> view::Json<'_> {
        spec.get("resources").get("requests").get("storage")
    }

    let present = size(stored.spec());
    let wanted = size(view::Object::new(desired).spec()).quantity();
    if resource.kind == "PersistentVolumeClaim" && wanted.is_some() && wanted < present.quantity() {
        desired["spec"]["resources"]["requests"]["storage"] = present.to_value();
    }
}

/// Adds the remedy to the rejection of a change. Deleting an object that holds data is none.
fn explain_invalid(resource: &Resource, stored: &Object, error: &ApiError) -> String {
    match is_kept(resource.kind, stored.spec()) {
        true => format!("{error}; keep the field as it is, or add an object with another name"),
        false => format!("{error}; rename the object, or remove it in one release and add it in the next"),
    }
}

/// Returns the reason why the API would reject the change of a stored object, as it does for an immutable field.
pub(crate) async fn refusal(registry: &Registry, desired: &FileObject) -> Option<String> {
    let resource = desired.resource().filter(|resource| resource.kind != "Job")?;
    let stored = registry.objects().read(&desired.key).await.ok()??;
    let mut object: Value = serde_json::from_str(&desired.json).ok()?;

    let is_own = file_of(&stored) == Some(&desired.file) && !stored.is_placeholder();
    if !is_own || with_new_strategy(&stored, &object).is_some() {
        return None;
    }
    keep_size(resource, &stored, &mut object);

    // A Service may take the address or the port of one that the same release removes.
    let error = try_out(registry, desired, object).await?.err()?;
    (error.code == 422 && !error.message.contains("already allocated"))
        .then(|| explain_invalid(resource, &stored, &error))
}

/// Returns the object that applying a definition would produce, unless the API rejects it.
pub(crate) async fn dry_run(registry: &Registry, desired: &FileObject) -> Option<Arc<Value>> {
    try_out(registry, desired, serde_json::from_str(&desired.json).ok()?).await?.ok()
}

async fn try_out(registry: &Registry, desired: &FileObject, object: Value) -> Option<Result<Arc<Value>, ApiError>> {
    let target = ObjectRef::new(desired.resource()?, &desired.key.namespace, &desired.key.name);
    let options = WriteOptions { dry_run: true, ..write_options() };
    Some(registry.server_side_apply(target, object, &options).await.map(|written| written.object))
}

fn write_options() -> WriteOptions {
    // The reader of the file has judged its fields.
    let field_validation = FieldValidation::Ignore;
    WriteOptions {
        field_manager: Some(MANAGER.into()),
        field_validation,
        force: true,
        is_from_file: true,
        ..WriteOptions::default()
    }
}

/// Returns a workload with the strategy `Recreate` or `OnDelete`, if its manifest switches to that. Server-side apply
/// would keep the defaulted `rollingUpdate`, which those strategies forbid.
fn with_new_strategy(stored: &Object, desired: &Value) -> Option<Value> {
    ["strategy", "updateStrategy"].into_iter().find_map(|field| {
        let strategy = view::Object::new(desired).spec().get(field);
        let is_rolling = !matches!(strategy.get("type").as_str(), Some("Recreate" | "OnDelete"));
        if is_rolling || stored.spec().get(field).get("type").as_str() != Some("RollingUpdate") {
            return None;
        }

        let mut switched = stored.to_value();
        switched["spec"][field] = strategy.to_value();
        Some(switched)
    })
}

/// Returns whether the agent creates the object by itself. A file may then take it over.
pub(crate) fn is_built_in(resource: &Resource, key: &Key) -> bool {
    match resource.kind {
        "Namespace" => matches!(&*key.name, "default" | "kube-node-lease" | "kube-public" | "kube-system"),
        "ServiceAccount" => key.name == "default",
        _ => false,
    }
}

/// Returns whether `whole` has every field of `part` with the same value.
fn contains(whole: &Value, part: &Value) -> bool {
    match part {
        Value::Object(fields) => fields.iter().all(|(key, value)| contains(&whole[key], value)),
        value => value.is_null() || value == whole,
    }
}

/// Logs new errors and records one node event for them.
struct Reporter {
    reported: BTreeSet<String>,
    since: Instant,
}

impl Reporter {
    async fn report(&mut self, objects: &Objects, node: &str, errors: &[String]) {
        if self.since.elapsed() >= REPEAT_INTERVAL {
            (self.reported, self.since) = (BTreeSet::new(), Instant::now());
        }
        let new: Vec<&String> = errors.iter().filter(|error| !self.reported.contains(*error)).collect();
        new.iter().take(MAX_LOGGED).for_each(|problem| tracing::warn!(%problem, "manifest"));
        if let [first, more @ ..] = new.as_slice() {
            let more = if more.is_empty() { String::new() } else { format!(" (and {} more)", more.len()) };
            node_events::record(objects, node, vec![NodeEvent::warning("FailedApply", format!("{first}{more}"))]).await;
        }
        self.reported = errors.iter().cloned().collect();
    }
}
