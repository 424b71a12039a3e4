//! Reads everything that a pod depends on, so that two versions of it can be compared.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use husk_engine::Image;
use husk_images::{ImageStore, ImageTable};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::PodKey;
use crate::manifest::{ManifestPod, Manifests};
use crate::run::{Sources, bundles};

/// The fields of a pod that refer to a ConfigMap.
const CONFIG_MAP_FIELDS: [&str; 3] = ["configMap", "configMapKeyRef", "configMapRef"];
/// The fields of a pod that refer to a Secret.
const SECRET_FIELDS: [&str; 3] = ["secret", "secretKeyRef", "secretRef"];

/// The content of a run's files at one time.
pub(super) struct Snapshot {
    pub(super) manifests: Manifests,
    /// The identity and the version of each pod of `manifests`.
    pub(super) versions: Vec<(PodKey, Version)>,
    /// The paths at which the manifests and the pods' modules are, or would be.
    pub(super) paths: BTreeSet<PathBuf>,
}

/// The inputs of a pod. It restarts when they differ.
#[derive(PartialEq)]
pub(super) struct Version {
    /// The pod or workload as written, without its number of replicas.
    object: Value,
    /// The data of the ConfigMaps and Secrets that the pod refers to.
    references: Vec<Value>,
    /// The digest of each image, by name. `None` if the image is unreadable or not a file.
    images: BTreeMap<String, Option<String>>,
}

impl Version {
    /// Names the input in which this version differs from another.
    pub(super) fn difference(&self, previous: &Self) -> &str {
        let image = self.images.iter().find(|(name, digest)| previous.images.get(*name) != Some(digest));
        match image {
            _ if self.object != previous.object => "the manifest",
            Some((name, _)) => name,
            None => "a ConfigMap or Secret",
        }
    }
}

impl Snapshot {
    /// Reads the manifests and their modules, and unpacks the bundles into the run's private store. This blocks.
    pub(super) fn read(sources: &Sources, table: &ImageTable, store: Option<&ImageStore>) -> Self {
        let (mut manifests, paths) = sources.read(table);
        bundles::unpack(&mut manifests, store);

        let mut images = ImageReader { table, digests: HashMap::new(), paths: BTreeSet::from_iter(paths) };
        let mut occurrences = HashMap::<String, usize>::new();
        let mut versions = Vec::new();
        for found in &manifests.pods {
            let name = stable_name(found);
            let occurrence = occurrences.entry(name.clone()).and_modify(|count| *count += 1).or_default();

            let mut object = found.written().clone();
            if let Some(spec) = object["spec"].as_object_mut() {
                spec.remove("replicas");
            }

            let mut references = Vec::new();
            collect_references(&object, found, &manifests, &mut references);

            let digests = found.images().into_iter().map(|name| (name.to_owned(), images.digest(name, &found.base)));
            versions.push(((name, *occurrence), Version { object, references, images: digests.collect() }));
        }
        Self { manifests, versions, paths: images.paths }
    }
}

/// Returns `namespace/name`, without the random suffix of a generated name.
fn stable_name(found: &ManifestPod) -> String {
    let metadata = &found.written()["metadata"];
    match (metadata["name"].as_str(), metadata["generateName"].as_str()) {
        (None | Some(""), Some(prefix)) => format!("{}/{prefix}", namespace(&found.pod.metadata)),
        _ => found.name(),
    }
}

fn namespace(metadata: &ObjectMeta) -> &str {
    metadata.namespace.as_deref().filter(|name| !name.is_empty()).unwrap_or(husk_api::DEFAULT_NAMESPACE)
}

fn full_name(metadata: &ObjectMeta) -> (&str, &str) {
    (namespace(metadata), metadata.name.as_deref().unwrap_or_default())
}

/// Returns the namespaces and names of the objects that are in `before` but not in `after`.
pub(super) fn removed<'a, T>(before: &'a [T], after: &[T], metadata: fn(&T) -> &ObjectMeta) -> Vec<(&'a str, &'a str)> {
    let kept: BTreeSet<_> = after.iter().map(|object| full_name(metadata(object))).collect();
    before.iter().map(|object| full_name(metadata(object))).filter(|name| !kept.contains(name)).collect()
}

/// Appends the data of the ConfigMaps and Secrets that a part of a pod's manifest refers to.
fn collect_references(part: &Value, found: &ManifestPod, manifests: &Manifests, data: &mut Vec<Value>) {
    for (field, value) in part.as_object().into_iter().flatten() {
        let name = value["name"].as_str().or(value["secretName"].as_str()).unwrap_or_default();
        let is_named = |metadata: &ObjectMeta| full_name(metadata) == (namespace(&found.pod.metadata), name);

        if CONFIG_MAP_FIELDS.contains(&field.as_str()) {
            let named = manifests.config_maps.iter().filter(|object| is_named(&object.metadata));
            data.extend(named.map(|object| json!([object.data, object.binary_data])));
        } else if SECRET_FIELDS.contains(&field.as_str()) {
            let named = manifests.secrets.iter().filter(|object| is_named(&object.metadata));
            data.extend(named.map(|object| json!([object.data, object.string_data])));
        } else {
            collect_references(value, found, manifests, data);
        }
    }
    for item in part.as_array().into_iter().flatten() {
        collect_references(item, found, manifests, data);
    }
}

/// Opens each image once, and collects the paths that it depends on.
struct ImageReader<'a> {
    table: &'a ImageTable,
    digests: HashMap<PathBuf, Option<String>>,
    paths: BTreeSet<PathBuf>,
}

impl ImageReader<'_> {
    fn digest(&mut self, name: &str, base: &Path) -> Option<String> {
        // A missing file cannot be resolved, but may appear here.
        self.paths.insert(base.join(name));

        let path = self.table.resolve(name, base).ok()?;
        let digest = self.digests.entry(path).or_insert_with_key(|path| {
            self.paths.insert(path.clone());
            let image = Image::open(path).ok()?;
            self.paths.extend(image.module_files().map(|(module, _)| module.to_owned()));
            Some(image.id().to_owned())
        });
        digest.clone()
    }
}
