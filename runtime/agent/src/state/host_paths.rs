//! Records the host paths that a node's objects used before those paths were limited, so that their pods keep running.
//!
//! The record is a fact in the store, which backups carry. A file has a copy, because the agent confines itself before it
//! opens the store, and because static pods run even if the store is lost.

use std::path::Path;
use std::sync::Arc;

use husk_api::manifest::Entry;
use husk_api::storage;
use husk_api::trial::RECORDS;
use husk_core::Instant;
use husk_images::{HostPaths, ImageTable, RecordedPaths};
use husk_store::{Batch, Store};
use husk_util::{Durability, FileMode, Replacement};
use serde_json::{Value, json};

use crate::pod_object::is_mirror_pod;

/// Name of the fact that holds the record, as JSON.
const FACT: &str = "node.host-paths";
/// Name prefix of the facts that hold the static pods which a restore has dropped before they were recorded.
const DROPPED_POD_FACT: &str = "node.host-paths.pod.";
/// Name of the copy in the data directory.
const COPY: &str = "host-paths";

/// The source of `husk.allowedHostPaths`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    /// The field is unset, so an earlier release has allowed every path.
    Default,
    Configured,
}

/// Returns the record as of the last start, if there was one.
pub(crate) fn read_copy(data_dir: &Path) -> Option<RecordedPaths> {
    serde_json::from_slice(&std::fs::read(data_dir.join(COPY)).ok()?).ok()
}

/// Removes the copy, which must not stand in for the record that a backup lacks.
pub(crate) fn remove_copy(data_dir: &Path) {
    // On a disk that takes no writes, the restore fails too.
    let _ = std::fs::remove_file(data_dir.join(COPY));
}

/// Adds a static pod to the facts of a backup that has no record yet.
pub(crate) fn keep_dropped_pod(facts: &mut Vec<(Arc<str>, Arc<[u8]>)>, uid: &str, pod: &Arc<[u8]>) {
    if facts.iter().all(|(name, _)| &**name != FACT) {
        facts.push((format!("{DROPPED_POD_FACT}{uid}").into(), pod.clone()));
    }
}

/// Returns the record. If there is none, it is computed from the stored objects and saved.
pub(crate) fn load(store: &Store, now: Instant, data_dir: &Path, rules: &HostPaths, limit: Limit) -> RecordedPaths {
    let fact: Option<RecordedPaths> = store.fact(FACT).and_then(|fact| serde_json::from_slice(&fact).ok());
    let copy = read_copy(data_dir);
    let in_use = || paths_in_use(store, data_dir, rules.manifests.as_deref());

    let mut recorded = fact.clone().or_else(|| copy.clone()).unwrap_or_else(|| {
        let mut found = in_use();
        if limit == Limit::Configured && rules.allowed.is_some() {
            // The list was in force before, so only the protection of private paths is new.
            found.retain(|path| rules.is_listed(path) && rules.is_private(path));
        }
        found
    });

    // The objects that cannot be read yet may have further paths.
    if store.is_incomplete() {
        return recorded;
    }
    if limit == Limit::Configured && fact.is_some() && recorded.paths().next().is_some() {
        // Setting the list is the way to revoke the paths of deleted workloads.
        let in_use = in_use();
        recorded.retain(|path| in_use.paths().any(|used| used == path));
    }

    let json = serde_json::to_vec(&recorded).unwrap_or_default();
    if fact.as_ref() != Some(&recorded) {
        let dropped = store.facts(DROPPED_POD_FACT);
        let batch =
            || dropped.iter().fold(Batch::new(), |batch, (name, _)| batch.drop_fact(name)).fact(FACT, json.clone());
        if store.commit(now, batch().essential()).is_err() {
            // The fact becomes durable with the next change of the store.
            let _ = store.apply_unwritten(batch());
        }
    }
    if copy.as_ref() != Some(&recorded) {
        // The next start repeats a failed write.
        let _ = Replacement::new(&data_dir.join(COPY), FileMode::DEFAULT, Durability::New).write(&json);
    }
    recorded
}

fn paths_in_use(store: &Store, data_dir: &Path, manifests: Option<&Path>) -> RecordedPaths {
    let has_paths = |resource: &str| {
        matches!(resource, "persistentvolumes" | "pods" | "podtemplates" | "replicationcontrollers" | RECORDS)
            || matches!(resource.split_once('.'), Some((_, "apps" | "batch")))
    };
    let objects = store.contents().objects.into_iter().filter(|object| has_paths(object.key.resource()));
    let bodies = objects.filter_map(|object| Some(store.load(&object).ok()?.body.clone()));

    let mut survey = Survey { found: RecordedPaths::default(), data_dir, manifests };
    for body in bodies.chain(store.facts(DROPPED_POD_FACT).into_iter().map(|(_, pod)| pod)) {
        let object: Value = serde_json::from_slice(&body).unwrap_or_default();
        survey.add_volume(&object);
        survey.add_specs(&object, &object);
    }
    survey.found
}

struct Survey<'a> {
    found: RecordedPaths,
    data_dir: &'a Path,
    manifests: Option<&'a Path>,
}

impl Survey<'_> {
    /// Adds the path of an object if that is a PersistentVolume which a user has created.
    fn add_volume(&mut self, object: &Value) {
        if let Some(path) = storage::path(object).filter(|_| storage::provisioned_directory(object).is_none()) {
            let claim = &object["spec"]["claimRef"];
            self.found.add_volume(Path::new(path), claim["namespace"].as_str().zip(claim["name"].as_str()));
        }
    }

    /// Adds the paths of all pod specs in a part of `owner`, such as a template, a revision or the pod of a trial.
    fn add_specs(&mut self, part: &Value, owner: &Value) {
        let is_pod = ["name", "namespace"].iter().all(|field| part["metadata"][field].is_string());
        let owner = if is_pod { part } else { owner };
        match part {
            Value::Object(_) if part["containers"].is_array() => self.add_spec(part, owner),
            Value::Object(fields) => fields.values().for_each(|field| self.add_specs(field, owner)),
            Value::Array(items) => items.iter().for_each(|item| self.add_specs(item, owner)),
            _ => {}
        }
    }

    fn add_spec(&mut self, spec: &Value, owner: &Value) {
        let Ok(metadata) = husk_api::from_json(&owner["metadata"]) else { return };
        let node = spec["nodeName"].as_str().unwrap_or_default();

        for volume in spec["volumes"].as_array().into_iter().flatten() {
            if let Some(path) = volume["hostPath"]["path"].as_str() {
                self.found.add_workload(Path::new(path), &metadata, node);
            }
        }

        let base = self.manifests.filter(|_| is_mirror_pod(owner)).unwrap_or(self.data_dir);
        Entry::visit_images(&mut json!({"kind": "Pod", "spec": spec}), &mut |_, image| {
            // A plain name may be that of a file too.
            let path = base.join(&*image);
            if ImageTable::is_path(image) || path.exists() {
                self.found.add_workload(&path, &metadata, node);
            }
        });
    }
}
