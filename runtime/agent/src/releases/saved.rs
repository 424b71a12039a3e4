//! Keeps the releases in the store: one record for each source, and one encrypted row for each definition.
//!
//! One transaction writes a record with its rows, so a power cut leaves none incomplete.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use husk_api::bundle::{RELEASE_CONTENTS, RELEASES};
use husk_api::manifest::content_digest;
use husk_api::static_pod::{StaticPod, problem};
use husk_apiserver::Key;
use husk_release::{Record, Trial};
use husk_store::{Batch, Expect, ObjectKey, Scope, Store};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::data::DataVersions;
use super::edition::Edition;
use super::item::{Body, Item};
use super::source::{Import, Jobs, Logs, Source};
use crate::sources::contents::FilePod;
use crate::sources::objects::FileObject;

/// The name of the row with the [`DataVersions`]. The others are named after a digest.
const DATA_ROW: &str = "data";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedSource {
    file: String,
    /// The node whose name the static pods have.
    node: String,
    import: Import,
    current: SavedEdition,
    previous: Option<SavedEdition>,
    trial: Record,
    jobs: Jobs,
    logs: Logs,
    /// The digests that keep the images of both releases on the node.
    images: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedEdition {
    label: String,
    /// The name of each row, with the rank of the bundle's claim.
    items: Vec<(String, Option<i32>)>,
    has_own_trials: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Row {
    /// The JSON of a static pod.
    Pod(String),
    Object {
        resource: String,
        namespace: String,
        name: String,
        json: String,
        images: Option<String>,
    },
}

#[derive(Deserialize)]
struct Stored<T> {
    spec: T,
}

fn read<T: DeserializeOwned>(store: &Store, resource: &str, name: &str) -> Option<T> {
    let object = store.object(&ObjectKey::new(resource, "", name))?;
    Some(serde_json::from_slice::<Stored<T>>(&object.body).ok()?.spec)
}

fn put(batch: Batch, resource: &str, name: &str, spec: &impl Serialize) -> Batch {
    let body = husk_api::object::encode(&json!({"metadata": {"name": name, "uid": name}, "spec": spec}));
    batch.put(ObjectKey::new(resource, "", name), name, body, Expect::Any)
}

fn names(store: &Store, resource: &str) -> Vec<String> {
    store.list(Scope { resource, namespace: None }).objects.iter().map(|it| it.key.name().to_owned()).collect()
}

pub(super) fn load_data_versions(store: &Store) -> DataVersions {
    read(store, RELEASE_CONTENTS, DATA_ROW).unwrap_or_default()
}

/// Returns the sources by file name. One that cannot be read is left out, so that its file runs as a first release.
pub(super) fn load_sources(store: &Store, node_name: &str) -> BTreeMap<String, Source> {
    let load = |name: &String| {
        let saved: SavedSource = read(store, RELEASES, name)?;
        let current = saved.load_edition(&saved.current, store, node_name)?;
        let previous = match &saved.previous {
            Some(previous) => Some(saved.load_edition(previous, store, node_name)?),
            None => None,
        };

        let SavedSource { file, node, import, trial, jobs, logs, .. } = saved;
        let saved = (node == node_name).then(|| trial.clone());
        Some((
            file,
            Source { current, import, previous, trial: Trial::resume(trial), jobs, logs, saved, ..Source::default() },
        ))
    };

    let report = |name: &String| {
        load(name).or_else(|| {
            tracing::warn!("cannot read the record {name} of a release; the node cannot return to its predecessor");
            None
        })
    };
    names(store, RELEASES).iter().filter_map(report).collect()
}

impl SavedSource {
    fn load_edition(&self, saved: &SavedEdition, store: &Store, node_name: &str) -> Option<Edition> {
        let load = |(id, rank): &(String, Option<i32>)| {
            let body = match read(store, RELEASE_CONTENTS, id)? {
                Row::Pod(json) => {
                    let pod = StaticPod::from_mirror(husk_api::from_json(&serde_json::from_str(&json).ok()?).ok()?)?;
                    let pod = pod.on_node(&self.node, node_name).in_file(&self.file);
                    Body::Pod(Arc::new(FilePod { pod, rank: *rank }))
                }
                Row::Object { resource, namespace, name, json, images } => Body::Object(Arc::new(FileObject {
                    key: Key::new(resource, &namespace, &name),
                    file: self.file.clone(),
                    json,
                    digest: id.clone(),
                    rank: *rank,
                    images,
                    location: problem(Path::new(&self.file), String::new()),
                })),
            };
            Item::new(body, node_name).map(Arc::new)
        };

        let items = saved.items.iter().map(load).collect::<Option<_>>()?;
        Some(Edition { label: saved.label.clone(), items, has_own_trials: saved.has_own_trials })
    }
}

/// Returns the writes that bring the store up to date. `data` is given if it has changed.
pub(super) fn changes(
    store: &Store,
    sources: &BTreeMap<String, Source>,
    data: Option<&DataVersions>,
    node_name: &str,
) -> Batch {
    let mut batch = data.into_iter().fold(Batch::new(), |batch, data| put(batch, RELEASE_CONTENTS, DATA_ROW, data));
    let stored_rows = names(store, RELEASE_CONTENTS);
    let mut rows = BTreeSet::from_iter(stored_rows.iter().map(String::as_str));

    let items = || sources.values().flat_map(Source::kept).flat_map(|edition| &edition.items);
    for item in items().filter(|item| rows.insert(&item.id)) {
        batch = put(batch, RELEASE_CONTENTS, &item.id, &Row::new(item));
    }
    let has_new_rows = rows.len() > stored_rows.len();

    for (file, source) in sources.iter().filter(|(_, source)| source.saved.as_ref() != Some(source.trial.record())) {
        batch = put(batch, RELEASES, &content_digest(file), &SavedSource::new(file, source, node_name));
    }

    let used_rows = BTreeSet::from_iter(items().map(|item| item.id.clone()).chain([DATA_ROW.into()]));
    let used_records = BTreeSet::from_iter(sources.keys().map(|file| content_digest(file)));
    for (resource, used) in [(RELEASE_CONTENTS, used_rows), (RELEASES, used_records)] {
        for name in names(store, resource).iter().filter(|name| !used.contains(*name)) {
            batch = batch.delete(ObjectKey::new(resource, "", name), Expect::Any);
        }
    }

    // A return must work on a full disk.
    if has_new_rows { batch } else { batch.essential() }
}

impl SavedSource {
    fn new(file: &str, source: &Source, node_name: &str) -> Self {
        let save = |edition: &Edition| SavedEdition {
            label: edition.label.clone(),
            items: edition.items.iter().map(|item| (item.id.clone(), item.body.rank())).collect(),
            has_own_trials: edition.has_own_trials,
        };

        Self {
            file: file.to_owned(),
            node: node_name.to_owned(),
            import: source.import.clone(),
            current: save(&source.current),
            previous: source.previous.as_ref().map(save),
            trial: source.trial.record().clone(),
            jobs: source.jobs.clone(),
            logs: source.logs.clone(),
            images: source.kept().flat_map(Edition::templates).filter_map(|it| it.images.clone()).collect(),
        }
    }
}

impl Row {
    fn new(item: &Item) -> Self {
        match &item.body {
            Body::Pod(_) => Self::Pod(item.body.to_value().to_string()),
            Body::Object(object) => Self::Object {
                resource: object.key.resource.to_string(),
                namespace: object.key.namespace.to_string(),
                name: object.key.name.to_string(),
                json: object.json.clone(),
                images: object.images.clone(),
            },
        }
    }
}
