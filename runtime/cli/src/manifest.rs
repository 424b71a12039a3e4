//! Reads manifest files into runnable pods, and collects their errors and warnings.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use husk_api::k8s::{ConfigMap, Pod, Secret};
use husk_api::{Document, NetworkObjects, Object, Problem};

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
    /// The document it came from.
    document: Document,
    /// Path of the pod within its document: empty, or `spec.template.`.
    prefix: &'static str,
}

impl ManifestPod {
    /// Creates a problem for a field of this pod.
    pub(crate) fn problem(&self, field: &str, message: String) -> Problem {
        let path = format!("{}{field}", self.prefix);
        let line = Some(self.document.line_of(&path));
        Problem { file: self.file.clone(), document: self.document.index, line, path, message }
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

/// Reads all files; `-` is standard input.
pub(crate) fn read(files: &[PathBuf]) -> Manifests {
    let mut manifests = Manifests::default();
    for path in files {
        let file = path.display().to_string();
        match read_text(path) {
            Ok(text) => manifests.add(path, &file, &text),
            Err(message) => {
                let problem = Problem { file, document: 1, line: None, path: String::new(), message };
                manifests.errors.push(problem);
            }
        }
    }
    if let ([first, ..], true, true) = (files, manifests.pods.is_empty(), manifests.errors.is_empty()) {
        let message = "contains no pod: pass a manifest that has one".to_owned();
        let file = first.display().to_string();
        manifests.errors.push(Problem { file, document: 1, line: None, path: String::new(), message });
    }
    manifests
}

/// Reads a manifest file as text, enforcing the size limit.
pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    let limit = u64::try_from(husk_api::MAX_BYTES).unwrap_or(u64::MAX);
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => io::stdin().lock().take(limit + 1).read_to_end(&mut bytes),
        _ => File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes)),
    };
    read.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => "no such file: pass an existing YAML or JSON manifest".to_owned(),
        io::ErrorKind::IsADirectory => "is a directory: pass the manifests in it".to_owned(),
        _ => format!("cannot be read: {error}"),
    })?;
    if bytes.len() > husk_api::MAX_BYTES {
        return Err(format!("is longer than {limit} bytes: split it into several files"));
    }
    String::from_utf8(bytes).map_err(|error| {
        let line = error.as_bytes()[..error.utf8_error().valid_up_to()].iter().filter(|byte| **byte == b'\n').count();
        format!("is not text: line {} is not UTF-8; save it as UTF-8, or pass a YAML file", line + 1)
    })
}

impl Manifests {
    fn add(&mut self, path: &Path, file: &str, text: &str) {
        let (decoded, network) = husk_api::check_manifest(text, file);
        self.network.extend(network);
        self.errors.extend(decoded.errors);
        self.warnings.extend(decoded.warnings);
        let base = match path.parent() {
            Some(dir) if !dir.as_os_str().is_empty() => dir.to_owned(),
            _ => PathBuf::from("."),
        };
        for document in decoded.documents {
            match &document.object {
                Object::ConfigMap(object) => self.config_maps.push((**object).clone()),
                Object::Secret(object) => self.secrets.push((**object).clone()),
                _ => {}
            }
            let Some(mut pod) = husk_api::pod_of(&document.object) else { continue };
            let prefix = if document.object.template().is_some() { "spec.template." } else { "" };
            fill_metadata(&mut pod);
            husk_api::default_pod(&mut pod);
            if let Some(spec) = &mut pod.spec {
                spec.service_account_name.get_or_insert_with(|| "default".into());
            }
            let found = ManifestPod { pod, base: base.clone(), file: file.to_owned(), document, prefix };
            self.pods.push(found);
        }
    }
}

/// Fills in the metadata that the API server would set on creation.
fn fill_metadata(pod: &mut Pod) {
    let meta = &mut pod.metadata;
    let uid = uuid::Uuid::new_v4().to_string();
    if let (None, Some(prefix)) = (&meta.name, &meta.generate_name) {
        meta.name = Some(format!("{prefix}{}", &uid[..5]));
    }
    if meta.namespace.as_deref().unwrap_or_default().is_empty() {
        meta.namespace = Some("default".into());
    }
    meta.uid = Some(uid);
    meta.generation = Some(1);
}
