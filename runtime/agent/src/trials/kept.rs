//! Keeps the versions of ConfigMaps and Secrets that pods have had.
//!
//! A kept version never changes, and is named after its uid and revision. It is stored before a record refers to it,
//! and removed when nothing does, so a power cut leaves no record incomplete.

use std::collections::BTreeMap;

use husk_api::replica::{ANNOTATION, is_replica};
use husk_api::trial::{KEPT_OBJECTS, Kept, Record, STATIC_HASH, Usage};
use husk_api::{trial, view};
use husk_apiserver::{Key, Object, Objects, Scope, StorageError};
use husk_images::ImageStore;
use husk_util::run_blocking;
use serde_json::{Value, json};

use crate::shipments::shipment_of;

/// The names of versions, by `RESOURCE/NAME`.
type Ids = BTreeMap<String, String>;

/// The present versions of the objects that a pod refers to.
pub(super) struct Live(Vec<Source>);

struct Source {
    path: String,
    usage: Usage,
    presence: Presence,
    /// The name of the version, which is empty if there is none.
    id: String,
    key: Key,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Optional,
    Required,
    /// The object was deleted, and the pod cannot start without its kept version.
    OnlyKept,
}

impl Live {
    /// Reads the versions. One with the same data as a version in `record` gets the same name.
    pub(super) async fn read(objects: &Objects, pod: &Value, record: &Record) -> Result<Self, StorageError> {
        let meta = view::meta(pod);
        let mut sources: Vec<Source> = Vec::new();
        for reference in trial::references(view::Pod::new(pod).spec()) {
            let path = reference.path();
            let is_required = |known: &Source| known.path == path && known.presence == Presence::Required;
            let is_optional = reference.is_optional && !sources.iter().any(is_required);
            let presence = if is_optional { Presence::Optional } else { Presence::Required };

            // Volumes come last. The CA is not part of a release, and must follow a rotation.
            sources.retain(|known| known.path != path);
            if path != "configmaps/kube-root-ca.crt" {
                let key = Key::new(reference.resource, meta.namespace(), reference.name);
                sources.push(Source { path, usage: reference.usage(), presence, id: String::new(), key });
            }
        }

        // A static pod cannot be pinned.
        let own = own_objects(record, trial::version(meta)).filter(|_| !meta.annotations().contains_key(STATIC_HASH));
        for source in &mut sources {
            source.find(objects, is_replica(pod)).await?;
            source.reuse_name(objects, record).await?;

            let known = own.and_then(|own| own.get(&source.path)).filter(|id| !id.is_empty());
            if let Some(id) = known.filter(|_| source.id.is_empty() && source.presence == Presence::Required) {
                source.id.clone_from(id);
                source.presence = Presence::OnlyKept;
            }
        }
        Ok(Self(sources))
    }

    pub(super) fn ids(&self) -> Ids {
        self.select(&|_| true)
    }

    /// Returns the pin with which the pod starts although objects were deleted, as by the pruning of kustomize.
    pub(super) fn pin(&self) -> Option<Kept> {
        let objects = self.select(&|source| source.presence == Presence::OnlyKept);
        (!objects.is_empty()).then(|| Kept { objects, ..Kept::default() })
    }

    /// Stores those of the versions that `kept` refers to.
    pub(super) async fn store(&self, objects: &Objects, kept: &Kept) -> Result<(), StorageError> {
        for source in self.0.iter().filter(|source| source.presence != Presence::OnlyKept && !source.id.is_empty()) {
            let key = source.kept_key(&source.id);
            if kept.objects.get(&source.path) != Some(&source.id) || objects.read(&key).await?.is_some() {
                continue;
            }

            let object = objects.read(&source.key).await?.filter(|object| id(object) == source.id);
            let object = object.ok_or(StorageError::Conflict)?;
            let mut meta = json!({"namespace": key.namespace, "name": key.name, "uid": key.name});
            if object.is_replica() {
                meta["annotations"] = json!({ANNOTATION: "true"});
            }

            let mut copy = object.without_managed_fields();
            copy["metadata"] = meta;
            objects.insert(&key, copy).await?;
        }
        Ok(())
    }

    /// Returns the paths of the objects whose changes reach a running pod.
    pub(super) fn mounted(&self) -> Vec<String> {
        self.select(&|source| source.usage == Usage::Volume).into_keys().collect()
    }

    fn select(&self, is_wanted: &dyn Fn(&Source) -> bool) -> Ids {
        let mut ids = Ids::new();
        for source in self.0.iter().filter(|source| is_wanted(source)) {
            ids.insert(source.path.clone(), source.id.clone());
        }
        ids
    }
}

impl Source {
    async fn find(&mut self, objects: &Objects, is_replica: bool) -> Result<(), StorageError> {
        let Key { resource, namespace, name } = &self.key;
        let hidden = Key::new(format!("{resource}.cluster.husk.dev"), namespace, name);

        for key in [hidden, self.key.clone()] {
            let found = objects.storage(&key.resource).read_summary(&key).await?;
            if let Some(found) = found.filter(|found| found.is_replica() == is_replica) {
                self.id = id(&found);
                self.key = key;
            }
        }
        Ok(())
    }

    /// A change of the metadata, or a return to earlier data, makes no new version.
    async fn reuse_name(&mut self, objects: &Objects, record: &Record) -> Result<(), StorageError> {
        for known in all_objects(record).into_iter().filter_map(|ids| ids.get(&self.path)) {
            if self.id.is_empty() || self.id == *known {
                break;
            }
            if let Ok(Some(old)) = objects.read(&self.kept_key(known)).await
                && objects.read(&self.key).await?.is_some_and(|new| has_same_data(&new, &old))
            {
                self.id.clone_from(known);
                break;
            }
        }
        Ok(())
    }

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

/// Returns the objects with which a template has last run.
fn own_objects<'a>(record: &'a Record, version: &str) -> Option<&'a Ids> {
    let candidate = record.candidate.as_ref().filter(|it| it.version == version).map(|it| &it.kept);
    candidate.or(record.good.first().filter(|it| it.version == version).map(|it| &it.kept)).map(|kept| &kept.objects)
}

/// Returns the objects of each version in a record, the good ones first.
pub(super) fn all_objects(record: &Record) -> Vec<&Ids> {
    let mut all = Vec::from_iter(record.good.iter().map(|good| &good.kept.objects));
    all.extend(record.candidate.as_ref().map(|candidate| &candidate.kept.objects));
    all.extend(record.failed.as_ref().map(|failed| &failed.objects));
    all
}

/// Returns the IDs of those images of a pod that are in the store, by their names. A later release may move their tags.
pub(super) async fn images(store: &ImageStore, pod: &Value) -> BTreeMap<String, String> {
    let pod = view::Pod::new(pod);
    let mut ids = BTreeMap::new();
    for status in pod.status().init_container_statuses().chain(pod.status().container_statuses()) {
        let container = pod.spec().all_containers().find(|container| container.name() == status.name());
        if let Some(container) = container.filter(|_| status.image_id().contains('@')) {
            ids.insert(container.image().into(), status.image_id().into());
        }
    }

    let shipment = shipment_of(pod.json().view());
    let names = Vec::from_iter(pod.spec().volumes().map(|volume| volume.image().reference()));
    for name in names.into_iter().filter(|name| !name.is_empty()) {
        let store = store.clone();
        let shipment = shipment.clone();
        let wanted = name.to_owned();
        if let Ok(Some(image)) = run_blocking(move || store.find_for_pod(shipment.as_ref(), &wanted)).await {
            ids.insert(name.into(), format!("{}@{image}", name.split('@').next().unwrap_or(name)));
        }
    }
    ids
}

/// Removes the versions whose names are not `used`.
pub(super) async fn sweep(objects: &Objects, used: &[String]) -> Result<(), StorageError> {
    for object in objects.read_all(&Scope { resource: KEPT_OBJECTS.into(), namespace: None }).await? {
        if !used.iter().any(|name| name == object.name()) {
            objects.remove(&Key::new(KEPT_OBJECTS, object.namespace(), object.name()), object.uid()).await?;
        }
    }
    Ok(())
}
