//! Conversion of a manifest's text to static pods.

use std::ffi::OsString;
use std::fmt;
use std::path::Path;

use husk_core::io::PodUid;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::bundle::{DATA_ANNOTATION, Head, IMAGES_ANNOTATION};
use crate::k8s::{Pod, Toleration};
use crate::manifest::{Entry, Manifest, content_digest, template_path};
use crate::{DEFAULT_NAMESPACE, Document, Gates, Object, Problem, missing_files};

pub use crate::bundle::{BUNDLE_PREFIX, images_line};

/// Maximum number of warnings that are logged per file. `husk check` shows all of them.
const MAX_WARNINGS: usize = 20;

/// The identity of a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodName {
    /// `metadata.namespace`.
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
    /// The pod's `metadata.uid`.
    pub uid: String,
}

/// The namespace and name of a static pod, including the node suffix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    namespace: String,
    name: String,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A static pod from a manifest.
#[derive(Clone, Debug)]
pub struct StaticPod {
    /// Namespace and name of the pod on this node.
    pub identity: Identity,
    /// The UID from the manifest or, if it has none, the content digest.
    pub uid: PodUid,
    /// A digest of the node name, the identity and the content.
    pub content: String,
    /// The defaulted and validated pod, with the static pod annotations.
    pub pod: Pod,
}

impl StaticPod {
    /// Returns the pod's namespace, name and UID.
    pub fn name(&self) -> PodName {
        let Identity { namespace, name } = self.identity.clone();
        PodName { namespace, name, uid: self.uid.0.to_string() }
    }

    /// Returns the pod's manifest file, from its annotation.
    pub fn file(&self) -> Option<OsString> {
        Some(self.pod.metadata.annotations.as_ref()?.get(FILE_ANNOTATION)?.into())
    }

    /// Returns whether this pod can keep running as `other`. An explicit UID does not reflect changes, so the images and
    /// the data are compared too, and for a pod from a bundle its whole content.
    pub fn can_continue_as(&self, other: &Self) -> bool {
        let annotations = |key| [self, other].map(|pod| pod.pod.metadata.annotations.as_ref()?.get(key));
        let is_bound_alike =
            [IMAGES_ANNOTATION, DATA_ANNOTATION].map(annotations).iter().all(|[own, other]| own == other);
        let is_bundled = other.file().is_some_and(|file| file.to_string_lossy().starts_with(BUNDLE_PREFIX));

        self.uid == other.uid && is_bound_alike && (self.content == other.content || !is_bundled)
    }

    /// Returns the same pod with the manifest file of `to`.
    pub fn moved(self, to: &Self) -> Self {
        match file(&to.pod) {
            Some(file) => self.in_file(file),
            None => self,
        }
    }

    /// Returns the same pod with another manifest file.
    pub fn in_file(mut self, file: &str) -> Self {
        self.pod.metadata.annotations.get_or_insert_default().insert(FILE_ANNOTATION.into(), file.into());
        self
    }

    /// Returns the pod that replaces this one when its data gets this stamp.
    pub fn with_data(mut self, stamp: &str) -> Self {
        let content = content_digest(&format!("{} {stamp}", self.content));
        if *self.uid.0 == *self.content {
            self.uid = PodUid::from(content.as_str());
        }

        self.pod.metadata.annotations.get_or_insert_default().insert(DATA_ANNOTATION.into(), stamp.into());
        mark_as_static(&mut self.pod, &self.uid.0, &content);
        Self { content, ..self }
    }

    /// Returns the pod of the node `old` for the node `new`, which has restored its backup.
    pub fn on_node(mut self, old: &str, new: &str) -> Self {
        if let Some(name) = self.identity.name.strip_suffix(&old.to_lowercase()) {
            self.identity.name = format!("{name}{}", new.to_lowercase());
            self.pod.metadata.name = Some(self.identity.name.clone());
        }
        self
    }

    /// Recovers a static pod from its stored mirror pod.
    pub fn from_mirror(pod: Pod) -> Option<Self> {
        let meta = &pod.metadata;
        let identity = Identity { namespace: meta.namespace.clone()?, name: meta.name.clone()? };
        let content = meta.annotations.as_ref()?.get(HASH_ANNOTATION)?.clone();
        Some(Self { identity, uid: PodUid::from(meta.uid.as_deref()?), content, pod })
    }
}

/// Returns the pods of a manifest, or all its problems. `file` is the name that is recorded in the pods' annotation.
pub fn read(
    text: &str,
    path: &Path,
    file: &str,
    node_name: &str,
    gates: &Gates,
) -> Result<Vec<StaticPod>, Vec<Problem>> {
    let decoded = crate::check_for_agent(text, &path.display().to_string(), gates);
    let pods =
        convert(&decoded.documents, decoded.errors, &Source { text, path, file }, node_name, gates, &REFERENCES)?;
    log_warnings(&decoded.warnings);
    Ok(pods)
}

/// A manifest file.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The content of the file.
    pub text: &'a str,
    /// The path under which problems are reported.
    pub path: &'a Path,
    /// The name that is recorded in annotations.
    pub file: &'a str,
}

impl Source<'_> {
    /// Returns the head of the file, which is empty unless the file is that of a bundle.
    pub fn head(&self) -> Head<'_> {
        if self.file.starts_with(BUNDLE_PREFIX) { Head::new(self.text) } else { Head::default() }
    }

    /// Annotates the pod template in `object` with the digest of its images, if the file is that of a bundle. A bundle
    /// with new content under the same image names therefore causes a rollout.
    pub fn annotate_template(&self, entry: &Entry, object: &mut Value) {
        let Some(path) = template_path(entry.kind) else { return };
        let template = path.split('.').try_fold(object, |value, key| value.get_mut(key));
        if let (Some(template), Some(digest)) = (template, self.head().images_digest(&images_key(entry))) {
            template["metadata"]["annotations"][IMAGES_ANNOTATION] = digest.into();
        }
    }
}

/// Returns the name of a pod or a workload in a bundle: `namespace/name` or `Kind/namespace/name`.
pub fn images_key(entry: &Entry) -> String {
    let Entry { kind, namespace, name, .. } = entry;
    if *kind == "Pod" { format!("{namespace}/{name}") } else { format!("{kind}/{namespace}/{name}") }
}

/// Returns the Pods among the objects of a manifest as static pods, or all problems of the manifest.
///
/// Unlike [`read`], this is for a node with an API server, so the pods may refer to other objects.
pub fn from_manifest(
    manifest: &Manifest,
    source: &Source<'_>,
    node_name: &str,
    gates: &Gates,
) -> Result<Vec<StaticPod>, Vec<Problem>> {
    let pod = |entry: &Entry| {
        let mut document = entry.document.clone()?;
        let Object::Pod(pod) = &mut document.object else { return None };
        pod.metadata.name = Some(entry.name.clone());
        Some(document)
    };
    let documents: Vec<Document> =
        manifest.entries.iter().filter(|entry| entry.kind == "Pod").filter_map(pod).collect();
    convert(&documents, manifest.errors.clone(), source, node_name, gates, &["ephemeral", "ephemeralContainers"])
}

/// Logs the first warnings about a manifest.
pub fn log_warnings(warnings: &[Problem]) {
    for warning in warnings.iter().take(MAX_WARNINGS).cloned().map(Problem::redacted) {
        tracing::warn!(%warning, "manifest");
    }
}

/// Converts documents to static pods, which may not use the `forbidden` fields. Fails if there is any problem.
fn convert(
    documents: &[Document],
    mut problems: Vec<Problem>,
    source: &Source<'_>,
    node_name: &str,
    gates: &Gates,
    forbidden: &[&str],
) -> Result<Vec<StaticPod>, Vec<Problem>> {
    let Source { path, file, .. } = *source;
    let mut pods = Vec::new();
    for document in documents {
        match from_document(document, source, node_name, gates, forbidden) {
            Ok(mut pod) => {
                pod.pod.metadata.annotations.get_or_insert_default().insert(FILE_ANNOTATION.into(), file.into());
                pods.push(pod);
            }
            Err(errors) => {
                for (field, message) in errors {
                    let line = Some(document.line_of(&field));
                    let field = if document.prefix.is_empty() { field } else { format!("{}.{field}", document.prefix) };
                    // Skip the problems that decoding has already reported.
                    if !problems.iter().any(|known| (known.document, &known.path) == (document.index, &field)) {
                        problems.push(Problem {
                            document: document.index,
                            line,
                            path: field,
                            ..problem(path, message)
                        });
                    }
                }
            }
        }
    }
    if problems.is_empty() { Ok(pods) } else { Err(problems.into_iter().map(Problem::redacted).collect()) }
}

/// Returns the name and the content digest of each pod in a manifest. The digest does not depend on which file holds
/// the pod.
pub fn identities(
    text: &str,
    path: &Path,
    node_name: &str,
    gates: &Gates,
) -> Result<Vec<(String, String)>, Vec<Problem>> {
    let pods = read(text, path, "", node_name, gates)?;
    Ok(pods.into_iter().map(|pod| (pod.identity.to_string(), pod.content)).collect())
}

/// Returns the manifest file of a static pod, or `None` for any other pod.
pub fn file(pod: &Pod) -> Option<&str> {
    pod.metadata.annotations.as_ref()?.get(FILE_ANNOTATION).map(String::as_str)
}

/// Returns a problem that concerns a whole file.
pub fn problem(path: &Path, message: String) -> Problem {
    Problem { file: path.display().to_string(), document: 1, line: None, path: String::new(), message }
}

/// The field path and the message of a problem.
type FieldProblem = (String, String);

/// Converts a document to a static pod.
fn from_document(
    document: &Document,
    source: &Source<'_>,
    node_name: &str,
    gates: &Gates,
    forbidden: &[&str],
) -> Result<StaticPod, Vec<FieldProblem>> {
    let failed = |field: &str, message: String| vec![(field.to_owned(), message)];
    let Object::Pod(pod) = &document.object else {
        let kind = document.object.kind();
        return Err(failed("kind", format!("a {kind} needs a controller: write its Pod into the file")));
    };
    let mut pod = (**pod).clone();
    let meta = &mut pod.metadata;
    let Some(name) = meta.name.clone().filter(|name| !name.is_empty()) else {
        return Err(failed("metadata.name", "a static pod must have a name".into()));
    };
    let namespace = meta.namespace.take().filter(|namespace| !namespace.is_empty());
    let namespace = namespace.unwrap_or_else(|| DEFAULT_NAMESPACE.into());
    meta.namespace = Some(namespace.clone());
    if let Some(images) = source.head().images_digest(&format!("{namespace}/{name}")) {
        meta.annotations.get_or_insert_default().insert(IMAGES_ANNOTATION.into(), images.into());
    }
    let name = format!("{name}-{}", node_name.to_lowercase());
    meta.name = Some(name.clone());
    let explicit_uid = meta.uid.take();
    if explicit_uid.as_deref().is_some_and(|uid| !is_uid(uid)) {
        return Err(failed("metadata.uid", "may have letters, digits and `-` only; leave it out".into()));
    }
    pod.status = None;
    for (field, gate) in crate::drop_disabled_fields(&mut pod, gates) {
        let gate = gate.name();
        tracing::warn!(pod = name, field, gate, "static pod: ignoring a field whose feature gate is off");
    }
    crate::default_pod(&mut pod);
    if projects_token(&pod) && !forbidden.contains(&"serviceAccountToken") {
        // The API's admission also names the default account, without which the projection is invalid.
        let spec = pod.spec.get_or_insert_default();
        if spec.service_account_name.as_deref().is_none_or(str::is_empty) {
            (spec.service_account_name, spec.service_account) = (Some("default".into()), Some("default".into()));
        }
    }
    let errors = crate::validate_pod_with(&pod, gates);
    if !errors.is_empty() {
        return Err(errors.into_iter().map(|error| (error.field.clone(), error.message())).collect());
    }
    let json = serde_json::to_value(&pod).map_err(|error| failed("", error.to_string()))?;
    let references = references(&json["spec"], "spec", forbidden);
    if !references.is_empty() {
        let message = |field: &str| match field.ends_with(".ephemeral") {
            true => "a static pod cannot own a claim; use an emptyDir or a PersistentVolumeClaim".to_owned(),
            false => "a static pod may not refer to other objects: there may be no API server to get them from".into(),
        };
        return Err(references.into_iter().map(|field| (field.clone(), message(&field))).collect());
    }
    let content = digest(node_name, &namespace, &name, &json);
    let uid = explicit_uid.unwrap_or_else(|| content.clone());
    mark_as_static(&mut pod, &uid, &content);
    Ok(StaticPod { identity: Identity { namespace, name }, uid: PodUid::from(uid.as_str()), content, pod })
}

/// Returns an error for each Pod of a new manifest that requests a token, which it gets only through the API.
pub fn token_errors(manifest: &Manifest, file: &str) -> Vec<Problem> {
    let mut errors = Vec::new();
    for Entry { written, .. } in &manifest.entries {
        let missing = missing_files::for_static_pod(&written.json);
        errors.extend(missing.into_iter().map(|error| written.problem(file, &error.field, error.detail)));
    }
    errors
}

fn projects_token(pod: &Pod) -> bool {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut sources = volumes.filter_map(|volume| volume.projected.as_ref()?.sources.as_ref()).flatten();
    sources.any(|source| source.service_account_token.is_some())
}

/// Returns whether a UID is safe to use as a directory name.
fn is_uid(uid: &str) -> bool {
    !uid.is_empty() && uid.len() <= 128 && uid.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Returns a digest of the pod that is independent of its file name and formatting. The JSON has a fixed field order.
fn digest(node_name: &str, namespace: &str, name: &str, pod: &Value) -> String {
    let mut digest = Sha256::new();
    for part in [node_name, namespace, name, &pod.to_string()] {
        digest.update((part.len() as u64).to_le_bytes());
        digest.update(part);
    }
    husk_text::text::hex(&digest.finalize()[..16])
}

/// The annotation that holds the content digest.
const HASH_ANNOTATION: &str = "kubernetes.io/config.hash";

/// The annotation that holds the file name. After a restart, it identifies the pod of a file that cannot be read.
pub const FILE_ANNOTATION: &str = "husk.dev/config.file";

/// Marks a pod as static with upstream's annotations.
fn mark_as_static(pod: &mut Pod, uid: &str, content: &str) {
    let seen = jiff::Timestamp::now().to_string();
    let meta = &mut pod.metadata;
    meta.uid = Some(uid.to_owned());
    meta.generation = Some(1);
    let marks =
        [("config.hash", content), ("config.mirror", content), ("config.seen", &seen), ("config.source", "file")];
    let annotations = meta.annotations.get_or_insert_default();
    annotations.extend(marks.map(|(name, value)| (format!("kubernetes.io/{name}"), value.to_owned())));
    // A static pod is never evicted by node taints.
    let no_execute_toleration =
        Toleration { operator: Some("Exists".into()), effect: Some("NoExecute".into()), ..Toleration::default() };
    let tolerations = pod.spec.get_or_insert_default().tolerations.get_or_insert_default();
    if !tolerations.contains(&no_execute_toleration) {
        tolerations.push(no_execute_toleration);
    }
}

/// The fields that refer to objects in an API server.
const REFERENCES: [&str; 12] = [
    "configMap",
    "configMapKeyRef",
    "configMapRef",
    "ephemeralContainers",
    "imagePullSecrets",
    "persistentVolumeClaim",
    "resourceClaims",
    "secret",
    "secretKeyRef",
    "secretRef",
    "serviceAccountName",
    "serviceAccountToken",
];

/// Returns the paths of the `forbidden` fields. User-chosen keys, such as label names, have string values and are
/// therefore not matched.
fn references(value: &Value, path: &str, forbidden: &[&str]) -> Vec<String> {
    match value {
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, value)| {
                let path = format!("{path}.{name}");
                let is_reference = match value {
                    Value::Object(_) => true,
                    Value::Array(items) => !items.is_empty(),
                    Value::String(text) => name == "serviceAccountName" && !text.is_empty(),
                    _ => false,
                };
                if is_reference && forbidden.contains(&name.as_str()) {
                    vec![path]
                } else {
                    references(value, &path, forbidden)
                }
            })
            .collect(),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .flat_map(|(n, item)| references(item, &format!("{path}[{n}]"), forbidden))
            .collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_one(text: &str) -> Result<StaticPod, Vec<Problem>> {
        read(text, Path::new("a.yaml"), "a.yaml", "Edge-7", &Gates::default()).map(|mut pods| pods.remove(0))
    }

    fn pod(spec: &str) -> String {
        format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: web}}\nspec: {spec}\n")
    }

    #[test]
    fn static_pod_has_upstream_annotations() {
        let pod = read_one(&pod("{containers: [{name: app, image: x}]}")).expect("valid");
        assert_eq!(pod.identity.to_string(), "default/web-edge-7");
        let meta = &pod.pod.metadata;
        let annotations = meta.annotations.as_ref().expect("some");
        let of = |name: &str| annotations[&format!("kubernetes.io/config.{name}")].as_str();
        assert_eq!((of("source"), of("hash"), of("mirror")), ("file", &*pod.content, &*pod.content));
        assert!(of("seen").parse::<jiff::Timestamp>().is_ok());
        assert_eq!((meta.uid.as_deref(), pod.content.len()), (Some(&*pod.content), 32));
        assert!(crate::core_meta(&pod.pod).is_static);
        let tolerations = pod.pod.spec.and_then(|spec| spec.tolerations).expect("some");
        assert_eq!(tolerations[0].effect.as_deref(), Some("NoExecute"));
    }

    #[test]
    fn uid_is_derived_from_node_and_content() {
        let uid = |text: &str, node: &str| {
            read(text, Path::new("x.yaml"), "x.yaml", node, &Gates::default()).expect("valid")[0].uid.clone()
        };
        let plain = pod("{containers: [{name: app, image: x}]}");
        let defaults_written = pod("{restartPolicy: Always, containers: [{image: x, name: app}]}");
        assert_eq!(uid(&plain, "a"), uid(&defaults_written, "a"));
        assert_ne!(uid(&plain, "a"), uid(&plain, "b"));
        assert_ne!(uid(&plain, "a"), uid(&plain.replace("web", "wob"), "a"));
        assert_ne!(uid(&plain, "a"), uid(&plain.replace("image: x", "image: z"), "a"));
        assert_eq!(uid(&plain.replace("name: web", "name: web, uid: my-own"), "a"), PodUid::from("my-own"));
    }

    #[test]
    fn references_to_api_objects_are_rejected() {
        for (spec, field) in [
            ("{serviceAccountName: robot, containers: [{name: app, image: x}]}", "spec.serviceAccountName"),
            ("{imagePullSecrets: [{name: key}], containers: [{name: app, image: x}]}", "spec.imagePullSecrets"),
            (
                "{containers: [{name: app, image: x}], volumes: [{name: v, secret: {secretName: s}}]}",
                "spec.volumes[0].secret",
            ),
        ] {
            let problems = read_one(&pod(spec)).expect_err(spec);
            assert!(problems.iter().any(|problem| problem.path == field), "{problems:?}");
        }
        let labelled = "{nodeSelector: {secret: x}, containers: [{name: app, image: x}]}";
        assert!(read_one(&pod(labelled)).is_ok());
    }

    #[test]
    fn validation_depends_on_feature_gates() {
        let text = pod("{tolerations: [{key: k, operator: Lt, value: '5'}], containers: [{name: app, image: x}]}");
        let read = |gates: &Gates| read(&text, Path::new("a.yaml"), "a.yaml", "node", gates).map(|pods| pods.len());
        assert!(read(&Gates::default()).is_err());
        assert_eq!(read(&Gates::ALL).expect("valid"), 1);
    }

    #[test]
    fn each_error_is_reported_once() {
        let problems =
            read_one(&pod("{restartPolicy: Often, containers: [{name: app, image: x}]}")).expect_err("wrong");
        assert_eq!(problems.iter().map(|problem| &*problem.path).collect::<Vec<_>>(), ["spec.restartPolicy"]);
    }

    #[test]
    fn static_pod_requires_a_name() {
        let nameless =
            "apiVersion: v1\nkind: Pod\nmetadata: {generateName: web-}\nspec: {containers: [{name: a, image: x}]}";
        let problems = read_one(nameless).expect_err("nameless");
        assert_eq!(problems[0].path, "metadata.name");
    }
}
