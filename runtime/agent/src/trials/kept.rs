//! Keeps the versions of ConfigMaps and Secrets that pods have had.
//!
//! A kept version never changes, and is named after its uid and revision. It is stored before a record refers to it,
//! and removed when nothing does, so a power cut leaves no record incomplete.

use std::collections::BTreeSet;

use husk_api::internal::json::{items, text};
use husk_api::internal::trial::{self, KEPT_OBJECTS, Usage};
use husk_api::internal::view;
use husk_api::replica::{ANNOTATION, is_replica};
use husk_apiserver::internal::Object;
use husk_apiserver::{Key, Objects, Scope, StorageError};
use husk_images::ImageStore;
use husk_util::internal::run_blocking;
use serde_json::{Value, json};

use super::record;
use crate::shipments::shipment_of;

/// The present versions of the objects that a pod refers to, by `RESOURCE/NAME`.
pub(super) struct Live(Vec<Source>);

struct Source {
    path: String,
    usage: Usage,
    /// The name of the version, which is empty if the object does not exist.
    id: String,
    key: Key,
}

impl Live {
    /// Reads the versions. One with the same data as in the last good version of `record` gets the same name.
    pub(super) async fn read(objects: &Objects, pod: &Value, record: &Value) -> Result<Self, StorageError> {
        let mut sources: Vec<Source> = Vec::new();
        trial::visit_configuration(view::Pod::new(pod).spec(), &mut |resource, name, usage| {
            let path = format!("{resource}/{name}");
            // Volumes are visited last. The CA is not part of a release, and must follow a rotation.
            sources.retain(|known| known.path != path);
            if path != "configmaps/kube-root-ca.crt" {
                let key = Key::new(resource, view::meta(pod).namespace(), name);
                sources.push(Source { path, usage, id: String::new(), key });
            }
        });

        for source in &mut sources {
            let Key { resource, namespace, name } = &source.key;
            let hidden = Key::new(format!("{resource}.cluster.husk.dev"), namespace, name);
            for key in [hidden, source.key.clone()] {
                let found = objects.storage(&key.resource).read_summary(&key).await?;
                if let Some(found) = found.filter(|found| found.is_replica() == is_replica(pod)) {
                    source.id = id(&found);
                    source.key = key;
                }
            }

            let good = text(&record["good"]["kept"]["objects"][&source.path]);
            if ![good, ""].contains(&source.id.as_str())
                && let Ok(Some(old)) = objects.read(&source.kept_key(good)).await
                && objects.read(&source.key).await?.is_some_and(|new| has_same_data(&new, &old))
            {
                good.clone_into(&mut source.id);
            }
        }
        Ok(Self(sources))
    }

    /// Returns the field `objects` of a kept configuration.
    pub(super) fn ids(&self) -> Value {
        let mut ids = json!({});
        self.0.iter().for_each(|source| ids[&source.path] = source.id.as_str().into());
        ids
    }

    /// Stores those of the versions that `kept` refers to.
    pub(super) async fn store(&self, objects: &Objects, kept: &Value) -> Result<(), StorageError> {
        for source in &self.0 {
            let key = source.kept_key(&source.id);
            if source.id.is_empty() || kept["objects"][&source.path] != source.id || objects.read(&key).await?.is_some()
            {
                continue;
            }

            let object = objects.read(&source.key).await?.filter(|object| id(object) == source.id);
            let object = object.ok_or(StorageError::Conflict)?;
            let mut copy = object.without_managed_fields();
            copy["metadata"] = record::new(&key)["metadata"].take();
            if object.is_replica() {
                copy["metadata"]["annotations"][ANNOTATION] = "true".into();
            }
            objects.insert(&key, copy).await?;
        }
        Ok(())
    }

    /// Returns the paths of the objects whose changes reach a running pod.
    pub(super) fn mounted(&self) -> Vec<&str> {
        self.0.iter().filter(|source| source.usage == Usage::Volume).map(|source| source.path.as_str()).collect()
    }
}

impl Source {
    fn kept_key(&self, id: &str) -> Key {
        Key::new(KEPT_OBJECTS, &self.key.namespace, id)
    }
}

fn id(object: &Object) -> String {
    format!("{}.{}", object.uid(), object.revision())
}

fn has_same_data(new: &Object, old: &Object) -> bool {
    ["data", "binaryData"].into_iter().all(|field| new.field(field).to_value() == old.field(field).to_value())
}

/// Returns the IDs of those images of a pod that are in the store, by their names. A later release may move their tags.
pub(super) async fn images(store: &ImageStore, pod: &Value) -> Value {
    let mut ids = json!({});
    for (specs, statuses) in [("initContainers", "initContainerStatuses"), ("containers", "containerStatuses")] {
        for container in items(&pod["spec"][specs]) {
            let status = items(&pod["status"][statuses]).iter().find(|status| status["name"] == container["name"]);
            if let Some(status) = status.filter(|status| text(&status["imageID"]).contains('@')) {
                ids[text(&container["image"])] = status["imageID"].clone();
            }
        }
    }

    let shipment = shipment_of(view::Pod::new(pod).json().view());
    for volume in items(&pod["spec"]["volumes"]) {
        let Some(name) = volume["image"]["reference"].as_str() else { continue };
        let store = store.clone();
        let shipment = shipment.clone();
        let wanted = name.to_owned();
        if let Ok(Some(image)) = run_blocking(move || store.find_for_pod(shipment.as_ref(), &wanted)).await {
            ids[name] = format!("{}@{image}", name.split('@').next().unwrap_or(name)).into();
        }
    }
    ids
}

/// Adds the versions that a kept configuration refers to.
pub(super) fn mark(kept: &Value, used: &mut BTreeSet<String>) {
    used.extend(kept["objects"].as_object().into_iter().flatten().map(|(_, id)| text(id).to_owned()));
}

/// Removes all other versions.
pub(super) async fn sweep(objects: &Objects, used: &BTreeSet<String>) -> Result<(), StorageError> {
    for object in objects.read_all(&Scope { resource: KEPT_OBJECTS.into(), namespace: None }).await? {
        if !used.contains(object.name()) {
            objects.remove(&Key::new(KEPT_OBJECTS, object.namespace(), object.name()), object.uid()).await?;
        }
    }
    Ok(())
}
