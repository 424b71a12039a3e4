//! Validates the manifests of a bundle and joins them into one file for the agent.
//!
//! This crate does not know the API server's kinds, so it validates only pods, workloads, configuration and network
//! objects. `husk bundle build` and the agent validate the rest.

use std::collections::BTreeMap;
use std::path::Path;

use husk_api::bundle::Head;
use husk_api::manifest::{Audience, Manifest, Reader, Strictness};
use husk_api::static_pod::{self, Source};
use husk_api::{Gates, Problem};
use husk_engine::{Metering, can_compile};
use serde_json::Value;

use super::read::Image;
use crate::binding::{describe_content, full_name};
use crate::index::Binding;
use crate::{Digest, ImageTable};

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
        Self {
            name: "node".into(),
            gates: Gates::default(),
            metering: Metering::default(),
            has_compiler: can_compile(),
        }
    }
}

/// The validated pods of a bundle.
#[derive(Debug)]
pub(crate) struct Pods {
    /// The pods as `namespace/name`, and the workloads as `Kind/namespace/name`.
    pub(crate) names: Vec<String>,
    /// Images that the pods reference.
    pub(crate) images: Vec<ImageUse>,
}

/// A reference from a pod to an image.
#[derive(Clone, Debug)]
pub(crate) struct ImageUse {
    pub(crate) image: String,
    /// The referencing pod or workload, as in [`Pods::names`].
    pod: String,
    location: Problem,
}

impl ImageUse {
    /// Describes an image that is added to a bundle by name, without a manifest that uses it.
    pub(crate) fn added(image: &str) -> Self {
        let location =
            Problem { file: image.to_owned(), document: 1, line: None, path: String::new(), message: String::new() };
        Self { image: image.to_owned(), pod: String::new(), location }
    }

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
        let manifest = match read(&file.name, &file.text, node) {
            Ok(manifest) => manifest,
            Err(found) => {
                problems.extend(found);
                continue;
            }
        };
        if manifest.entries.is_empty() && manifest.skipped.is_empty() {
            problems.push(file_problem(&file.name, "the file contains no object: omit it or add one"));
        }
        for entry in &manifest.entries {
            let name = static_pod::images_key(entry);
            if let Some(first) = defined_in.insert(name.clone(), &file.name) {
                let kind = if entry.kind == "Pod" { "pod" } else { entry.kind };
                let message = format!(
                    "{kind} {}/{} is already defined in {first}: rename one of them",
                    entry.namespace, entry.name
                );
                problems.push(entry.written.problem(&file.name, "metadata.name", message));
            }
            for (path, image) in entry.images() {
                let location = entry.written.problem(&file.name, &path, String::new());
                pods.images.push(ImageUse { image, pod: name.clone(), location });
            }
            pods.names.extend(entry.pod.is_some().then_some(name));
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

/// Returns the objects of a file, or its errors.
pub(super) fn read(name: &str, text: &str, node: &ForNode) -> Result<Manifest, Vec<Problem>> {
    read_with(name, text, node, Strictness::Lenient)
}

/// Fails if a file has a mistake that is allowed only in a bundle that is already installed.
pub(super) fn check_new(files: &[PodFile], node: &ForNode) -> Result<(), Vec<Problem>> {
    files.iter().try_for_each(|file| read_with(&file.name, &file.text, node, Strictness::Strict).map(drop))
}

fn read_with(name: &str, text: &str, node: &ForNode, strictness: Strictness) -> Result<Manifest, Vec<Problem>> {
    let mut manifest = Reader::new(None, Audience::Agent, node.gates).with_strictness(strictness).read(text, name);
    if strictness == Strictness::Strict {
        manifest.errors.extend(static_pod::token_errors(&manifest, name));
    }

    let source = Source { text, path: Path::new(name), file: "" };
    static_pod::from_manifest(&manifest, &source, &node.name, &node.gates)?;
    Ok(manifest)
}

impl Pods {
    /// Returns the binding of each pod and workload to the images of a bundle, in the order of their names.
    pub(super) fn bindings(&self, bundle: &str, images: &[Image]) -> Vec<Binding> {
        let by_name = BTreeMap::from_iter(images.iter().map(|image| (image.name.tagged(), image)));

        let bind = |pod: &String| {
            let uses = self.images.iter().filter(|image_use| image_use.pod == *pod);
            let used = Vec::from_iter(uses.filter_map(|image_use| by_name.get_key_value(&full_name(&image_use.image))));

            let content = String::from_iter(used.iter().map(|(_, image)| describe_content(&image.manifest)));
            let images = used.iter().map(|(name, image)| ((*name).clone(), image.descriptor.digest)).collect();
            Binding { content: Digest::of(content.as_bytes()), bundle: bundle.to_owned(), images }
        };
        self.names.iter().map(bind).collect()
    }
}

/// Returns one comment line per pod, which changes when the content of its images changes.
pub(super) fn images_lines(pods: &[String], bindings: &[Binding]) -> String {
    let lines = pods.iter().zip(bindings).map(|(pod, it)| static_pod::images_line(pod, &it.content.to_string()));
    lines.map(|line| line + "\n").collect()
}

/// Joins the files into one, preceded by the comments in `head`. Fails unless the result defines the same objects.
pub(crate) fn join(
    bundle: &str,
    digest: Digest,
    head: &str,
    files: &[PodFile],
    node: &ForNode,
) -> Result<String, Vec<Problem>> {
    let mut joined = Head::title(bundle, &digest.to_string()) + head;
    let mut separate = Vec::new();
    for file in files {
        let defined = objects(&file.name, &file.text)?;
        let text = file.text.trim_start_matches('\u{feff}').trim_end();
        let mut part = format!("---\n# {}\n{text}\n", file.name.escape_debug());
        // Some texts change their meaning here, such as one that ends inside a block scalar. JSON never does.
        if objects(&file.name, &part).ok().as_ref() != Some(&defined) {
            part = defined.iter().map(|object| format!("---\n{object}\n")).collect();
        }
        joined.push_str(&part);
        separate.extend(defined);
    }
    let name = format!("{bundle}.yaml");
    let together = read(&name, &joined, node).and_then(|_| objects(&name, &joined)).map_err(|problems| {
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

fn objects(name: &str, text: &str) -> Result<Vec<Value>, Vec<Problem>> {
    Ok(husk_api::written(text, name)?.into_iter().map(|written| written.json).collect())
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
            (vec![deployment.to_owned(); 2], "Deployment default/d is already defined in 1.yaml"),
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
