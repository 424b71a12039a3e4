//! Reads manifest files into runnable pods, and collects their errors and warnings.

mod bundled;
pub(crate) mod hidden;
mod inputs;
mod packed;
mod replicas;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use husk_api::k8s::{ConfigMap, Pod, Secret};
use husk_api::manifest::{Audience, Entry, Reader, template_path};
pub(crate) use husk_api::static_pod::problem as file_problem;
use husk_api::{Gates, NetworkObjects, Object, Problem, Written};
use husk_apiserver::ManifestKinds;
use serde_json::Value;

pub(crate) use self::bundled::InputBundle;
#[cfg(all(target_os = "linux", feature = "tools"))]
pub(crate) use self::inputs::is_packed;
pub(crate) use self::inputs::{Depth, Inputs, Purpose, is_module, label, read_text};

/// The result of reading manifest files.
#[derive(Default)]
pub(crate) struct Manifests {
    /// The valid pods, in order.
    pub(crate) pods: Vec<ManifestPod>,
    /// The `ConfigMap`s that the pods may reference.
    pub(crate) config_maps: Vec<ConfigMap>,
    /// The `Secret`s that the pods may reference.
    pub(crate) secrets: Vec<Secret>,
    /// The Services, endpoints and NetworkPolicies, without allocated addresses.
    pub(crate) network: NetworkObjects,
    /// The PersistentVolumes and the claims, including those made from claim templates.
    pub(crate) claims: Vec<Value>,
    /// The bundles that some of the pods come from.
    pub(crate) bundles: Vec<InputBundle>,
    /// Number of objects of any kind.
    objects: usize,
    /// Problems that must be fixed before anything runs.
    pub(crate) errors: Vec<Problem>,
    /// Fields that are accepted but do not have their usual effect.
    pub(crate) warnings: Vec<Problem>,
}

/// A pod and its source location.
pub(crate) struct ManifestPod {
    /// The pod: defaulted, validated and with a new UID.
    pub(crate) pod: Pod,
    /// Directory that its image paths are relative to.
    pub(crate) base: PathBuf,
    /// File name, as given on the command line.
    file: String,
    /// The object it came from.
    source: Arc<Written>,
    /// Path of the pod template within that object, if the object is not a Pod.
    template: Option<&'static str>,
}

impl ManifestPod {
    /// Creates a problem for a field of this pod.
    pub(crate) fn problem(&self, field: &str, message: String) -> Problem {
        let path = self.template.map_or_else(|| field.to_owned(), |template| format!("{template}.{field}"));
        self.source.problem(&self.file, &path, message)
    }

    /// Returns the Pod or the workload that it came from, as written.
    pub(crate) fn written(&self) -> &Value {
        &self.source.json
    }

    /// Returns the images of its containers, without duplicates.
    pub(crate) fn images(&self) -> Vec<&str> {
        let Some(spec) = &self.pod.spec else { return Vec::new() };
        let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
        let mut images: Vec<_> = containers.filter_map(|container| container.image.as_deref()).collect();
        images.sort_unstable();
        images.dedup();
        images
    }

    /// Returns `namespace/name`.
    pub(crate) fn name(&self) -> String {
        let meta = &self.pod.metadata;
        let part = |part: &Option<String>| part.clone().unwrap_or_default();
        format!("{}/{}", part(&meta.namespace), part(&meta.name))
    }
}

/// Returns the reader for manifests, which knows every kind that an agent of this version serves.
pub(crate) fn reader(audience: Audience) -> Reader<'static> {
    // A client does not know the feature gates of its agent.
    let gates = if audience == Audience::Client { Gates::ALL } else { Gates::default() };
    Reader::new(Some(&ManifestKinds), audience, gates).with_strictness(husk_api::manifest::Strictness::Strict)
}

/// Reads the files for `husk run`, with one pod per replica. There may be no pod if there are other objects.
pub(crate) fn read_for_run(inputs: &Inputs) -> Manifests {
    let mut manifests = read_all(inputs, true);
    if manifests.objects == 0 && inputs.bundles.is_empty() {
        manifests.require_pod(&inputs.files);
    }
    manifests
}

/// Reads the files with one pod per workload. There must be at least one pod.
#[cfg(feature = "tools")]
pub(crate) fn read(files: &[PathBuf]) -> Manifests {
    let mut manifests = read_all(&Inputs::find(files, Depth::default(), Purpose::Simulate), false);
    manifests.require_pod(files);
    manifests
}

fn read_all(inputs: &Inputs, with_replicas: bool) -> Manifests {
    let mut manifests =
        Manifests { errors: inputs.errors.clone(), warnings: inputs.warnings.clone(), ..Manifests::default() };
    for path in &inputs.files {
        let Ok(text) = read_text(path).map_err(|error| manifests.errors.push(error)) else { continue };
        manifests.add_text(path, &text, with_replicas);
    }
    manifests
}

impl Manifests {
    /// Adds the objects of a manifest, with one pod per replica. Problems are reported under `path`.
    pub(crate) fn add_replicated(&mut self, path: &Path, text: &str) {
        self.add_text(path, text, true);
    }

    fn add_text(&mut self, path: &Path, text: &str, with_replicas: bool) {
        let file = path.display().to_string();
        let read = reader(Audience::Standalone).read(text, &file);
        let first_warning = self.warnings.len();

        self.objects += read.entries.len() + read.skipped.len();
        self.warnings.extend(read.all_warnings());
        self.warnings.extend(husk_api::warnings::for_manifest(&read, &file));
        self.network.extend(read.network);
        self.errors.extend(read.errors);

        for entry in read.entries {
            self.add(path, entry, with_replicas);
        }
        self.warnings[first_warning..].sort_by_key(|warning| warning.line);
    }

    fn require_pod(&mut self, files: &[PathBuf]) {
        if let ([first, ..], true) = (files, self.pods.is_empty() && self.errors.is_empty()) {
            self.errors.push(file_problem(first, "contains no pod: pass a manifest that has one".into()));
        }
    }

    fn add(&mut self, path: &Path, mut entry: Entry, with_replicas: bool) {
        let file = path.display().to_string();
        match (entry.object(), entry.kind) {
            (Some(Object::ConfigMap(object)), _) => self.config_maps.push((**object).clone()),
            (Some(Object::Secret(object)), _) => self.secrets.push((**object).clone()),
            (_, "PersistentVolume" | "PersistentVolumeClaim") => self.claims.push(entry.named_json()),
            (_, "Service" | "Endpoints" | "EndpointSlice" | "NetworkPolicy") => {}
            // Without an API server every namespace exists, but has no labels.
            (_, "Namespace") if entry.written.json["metadata"]["labels"].is_null() => {}
            (_, kind) if entry.pod.is_none() || matches!(kind, "CronJob" | "PodTemplate") => {
                let what = if kind == "CronJob" { "is not run" } else { "has no effect" };
                let message =
                    format!("{kind} {:?} {what} without an agent; use `husk apply` with `husk agent`", entry.name);
                return self
                    .warnings
                    .extend(self.errors.is_empty().then(|| entry.written.problem(&file, "kind", message)));
            }
            _ => {}
        }
        let Some(pod) = entry.pod.take() else { return };
        let pods = match with_replicas {
            true => replicas::expand(&entry, pod, &mut self.claims),
            false => Ok(vec![pod]),
        };
        let pods = match pods {
            Ok(pods) => pods,
            Err(message) => return self.errors.push(entry.written.problem(&file, "spec.replicas", message)),
        };
        let base = husk_util::parent_dir(path);
        let (source, template) = (Arc::new(entry.written), template_path(entry.kind));
        for mut pod in pods {
            fill_metadata(&mut pod);
            husk_api::default_pod(&mut pod);
            if let Some(spec) = &mut pod.spec {
                spec.service_account_name.get_or_insert_with(|| "default".into());
            }
            self.pods.push(ManifestPod {
                pod,
                base: base.to_owned(),
                file: file.clone(),
                source: source.clone(),
                template,
            });
        }
    }
}

/// Fills in the metadata that the API server would set on creation.
fn fill_metadata(pod: &mut Pod) {
    let meta = &mut pod.metadata;
    let uid = uuid::Uuid::new_v4().to_string();
    if let (None | Some(""), Some(prefix)) = (meta.name.as_deref(), &meta.generate_name) {
        meta.name = Some(format!("{prefix}{}", &uid[..5]));
    }
    if meta.namespace.as_deref().unwrap_or_default().is_empty() {
        meta.namespace = Some("default".into());
    }
    meta.uid = Some(uid);
    meta.generation = Some(1);
}
