//! Validates the pod manifests of a bundle and joins them into one static pod file.

use std::collections::BTreeMap;
use std::path::Path;

use husk_api::k8s::PodSpec;
use husk_api::{Document, Gates, Object, Problem, static_pod};
use husk_engine::{HAS_COMPILER, Metering};

use super::read::Image;
use crate::{Digest, ImageTable, Reference};

/// Maximum number of problems reported, since a file may consist entirely of errors.
const MAX_PROBLEMS: usize = 50;

/// A pod manifest file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodFile {
    /// File name, without a directory.
    pub name: String,
    /// File contents: YAML or JSON.
    pub text: String,
}

/// Properties of the node that affect pod validation and import.
#[derive(Clone, Debug)]
pub struct ForNode {
    /// Node name, which becomes part of the static pods' names.
    pub name: String,
    /// Enabled feature gates.
    pub gates: Gates,
    /// Metering mode that the node uses to preempt guests.
    pub metering: Metering,
    /// Whether the node can run modules that have no precompiled code.
    pub has_compiler: bool,
}

impl Default for ForNode {
    fn default() -> Self {
        Self { name: "node".into(), gates: Gates::default(), metering: Metering::default(), has_compiler: HAS_COMPILER }
    }
}

/// The validated pods of a bundle.
#[derive(Debug)]
pub(crate) struct Pods {
    /// Pod names as written in the manifests, as `namespace/name`.
    pub(crate) names: Vec<String>,
    /// Images that the pods reference.
    pub(crate) images: Vec<ImageUse>,
}

/// A reference from a pod to an image.
#[derive(Clone, Debug)]
pub(crate) struct ImageUse {
    pub(crate) image: String,
    /// The referencing pod, as `namespace/name`.
    pod: String,
    location: Problem,
}

impl ImageUse {
    /// Creates a problem located at this reference in its manifest.
    pub(crate) fn problem(&self, message: impl Into<String>) -> Problem {
        Problem { message: message.into(), ..self.location.clone() }
    }
}

/// Validates files by the rules of a static pod directory, and returns the problems of all files.
pub(crate) fn check(files: &[PodFile], node: &ForNode) -> Result<Pods, Vec<Problem>> {
    let mut problems = Vec::new();
    let mut pods = Pods { names: Vec::new(), images: Vec::new() };
    let mut defined_in: BTreeMap<String, &str> = BTreeMap::new();
    for file in files {
        if let Err(found) = static_pod::identities(&file.text, Path::new(&file.name), &node.name, &node.gates) {
            problems.extend(found);
            continue;
        }
        let decoded = husk_api::check_for_agent(&file.text, &file.name, &node.gates);
        if decoded.documents.is_empty() {
            problems.push(file_problem(&file.name, "the file contains no pod: omit it or add one"));
        }
        for document in &decoded.documents {
            let Object::Pod(pod) = &document.object else { continue };
            let meta = &pod.metadata;
            let namespace = meta.namespace.as_deref().filter(|name| !name.is_empty());
            let name = meta.name.as_deref().unwrap_or_default();
            let name = format!("{}/{name}", namespace.unwrap_or(husk_api::DEFAULT_NAMESPACE));
            if let Some(first) = defined_in.insert(name.clone(), &file.name).filter(|first| *first != file.name) {
                let message = format!("pod {name} is already defined in {first}: rename one of them");
                problems.push(field_problem(file, document, "metadata.name", message));
            }
            for (path, image) in images(pod.spec.as_ref()) {
                let location = field_problem(file, document, &path, String::new());
                pods.images.push(ImageUse { image: image.to_owned(), pod: name.clone(), location });
            }
            pods.names.push(name);
        }
    }
    problems.extend(pods.images.iter().filter(|image_use| ImageTable::is_path(&image_use.image)).map(|wanted| {
        let message = "a path cannot be resolved on the node: give the image a name and map it with --image NAME=PATH";
        wanted.problem(message)
    }));
    if problems.is_empty() {
        return Ok(pods);
    }
    problems.truncate(MAX_PROBLEMS);
    Err(problems)
}

impl Pods {
    /// Returns one comment line per pod that changes when the content of its images changes. Precompiled code is
    /// ignored.
    pub(super) fn images_lines(&self, images: &[Image]) -> String {
        let mut lines = String::new();
        for pod in &self.names {
            let mut content = String::new();
            for image_use in self.images.iter().filter(|wanted| wanted.pod == *pod) {
                let name = image_use.image.parse::<Reference>().map(|name| name.tagged()).unwrap_or_default();
                let Some(image) = images.iter().find(|image| image.name.tagged() == name) else { continue };
                for blob in image.manifest.blobs() {
                    content.push_str(&format!("{} {}\n", blob.digest, blob.title().unwrap_or_default()));
                }
            }
            lines.push_str(&static_pod::images_line(pod, &Digest::of(content.as_bytes()).to_string()));
            lines.push('\n');
        }
        lines
    }
}

/// Joins the files into one, preceded by the comments in `head`. Fails unless the result defines the same pods.
pub(crate) fn join(
    bundle: &str,
    digest: Digest,
    head: &str,
    files: &[PodFile],
    node: &ForNode,
) -> Result<String, Vec<Problem>> {
    let mut joined = format!(
        "# Pods of the bundle {bundle} ({digest}), written by `husk bundle import`: the next import overwrites any edits.\n{head}"
    );
    let mut separate = Vec::new();
    for file in files {
        let text = file.text.trim_start_matches('\u{feff}').trim_end();
        joined.push_str(&format!("---\n# {}\n{text}\n", file.name.escape_debug()));
        separate.extend(static_pod::identities(&file.text, Path::new(&file.name), &node.name, &node.gates)?);
    }
    let name = format!("{bundle}.yaml");
    let together = static_pod::identities(&joined, Path::new(&name), &node.name, &node.gates).map_err(|problems| {
        let message = problems.first().map(|problem| problem.message.clone()).unwrap_or_default();
        vec![file_problem(&name, format!("the manifests cannot be joined into one file: {message}"))]
    })?;
    match together == separate {
        true => Ok(joined),
        false => Err(vec![file_problem(
            &name,
            "joining the manifests changes their meaning: remove lines that begin with % or ..., and end each document",
        )]),
    }
}

/// Returns the images of a pod, each with its field path.
fn images(spec: Option<&PodSpec>) -> Vec<(String, &str)> {
    let Some(spec) = spec else { return Vec::new() };
    let lists =
        [("initContainers", spec.init_containers.as_deref().unwrap_or_default()), ("containers", &spec.containers)];
    let container_images = lists.into_iter().flat_map(|(list, containers)| {
        containers.iter().enumerate().filter_map(move |(n, container)| {
            let path = format!("spec.{list}[{n}].image");
            Some((path, container.image.as_deref()?))
        })
    });
    let volume_images = spec.volumes.iter().flatten().enumerate().filter_map(|(n, volume)| {
        Some((format!("spec.volumes[{n}].image.reference"), volume.image.as_ref()?.reference.as_deref()?))
    });
    container_images.chain(volume_images).collect()
}

fn field_problem(file: &PodFile, document: &Document, path: &str, message: String) -> Problem {
    let line = Some(document.line_of(path));
    Problem { file: file.name.clone(), document: document.index, line, path: path.to_owned(), message }
}

fn file_problem(file: &str, message: impl Into<String>) -> Problem {
    Problem { file: file.to_owned(), document: 1, line: None, path: String::new(), message: message.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, text: &str) -> PodFile {
        PodFile { name: name.into(), text: text.into() }
    }

    fn pod(name: &str, image: &str) -> String {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  containers:\n  - name: app\n    image: {image}\n"
        )
    }

    #[test]
    fn files_are_joined_regardless_of_document_markers() {
        let marked = format!("---\n{}", pod("b", "x:1"));
        let several = format!("{}---\n{}...\n", pod("c", "x:1"), pod("d", "y:1"));
        let json = r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "e"},
            "spec": {"containers": [{"name": "app", "image": "z:1"}]}}"#;
        let bom = format!("\u{feff}{}", pod("f", "x:1"));
        let files = [
            file("a.yaml", pod("a", "x:1").trim_end()),
            file("b.yaml", &marked),
            file("c.yaml", &several),
            file("e.json", json),
            file("f.yaml", &bom),
        ];
        let node = ForNode::default();
        let pods = check(&files, &node).expect("valid");
        assert_eq!(pods.names, ["default/a", "default/b", "default/c", "default/d", "default/e", "default/f"]);
        let joined = join("edge", Digest::of(b""), "", &files, &node).expect("one file");
        assert!(joined.starts_with("# Pods of the bundle edge (sha256:"), "{joined}");
        assert_eq!(check(&[file("edge.yaml", &joined)], &node).expect("valid").names, pods.names);
    }

    #[test]
    fn problems_name_file_and_field() {
        let deployment = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d}\nspec:\n  selector: {matchLabels: {a: b}}\n  template:\n    metadata: {labels: {a: b}}\n    spec: {containers: [{name: app, image: x}]}\n";
        for (texts, expected) in [
            (
                vec![pod("a", "./app.wasm")],
                "1.yaml, document 1, line 7: spec.containers[0].image: a path cannot be resolved on the node",
            ),
            (
                vec![pod("a", "x"), pod("a", "z")],
                "2.yaml, document 1, line 3: metadata.name: pod default/a is already defined in 1.yaml",
            ),
            (vec![deployment.to_owned()], "a Deployment needs a controller"),
            (vec!["# nothing\n".to_owned()], "1.yaml, document 1: the file contains no object"),
            (vec![pod("A", "x")], "metadata.name"),
        ] {
            let files: Vec<_> = texts.iter().zip(1..).map(|(text, n)| file(&format!("{n}.yaml"), text)).collect();
            let problems = check(&files, &ForNode::default()).expect_err(expected);
            let message = problems.iter().map(Problem::to_string).collect::<Vec<_>>().join("\n");
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn all_images_of_a_pod_are_found() {
        let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec:\n  initContainers: [{name: i, image: init:1}]\n  containers: [{name: c, image: app:1}]\n  volumes: [{name: v, image: {reference: 'data:1'}}]\n";
        let pods = check(&[file("a.yaml", text)], &ForNode::default()).expect("valid");
        let found: Vec<_> =
            pods.images.iter().map(|image_use| (&*image_use.location.path, &*image_use.image)).collect();
        assert_eq!(
            found,
            [
                ("spec.initContainers[0].image", "init:1"),
                ("spec.containers[0].image", "app:1"),
                ("spec.volumes[0].image.reference", "data:1")
            ]
        );
    }
}
