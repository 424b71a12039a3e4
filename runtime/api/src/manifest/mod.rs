//! The manifest reader that `husk check`, `husk run`, `husk apply`, manifest directories and bundles share.
//!
//! It unfolds lists, skips the kinds that are not served, and validates all other objects. Kinds that have a schema in
//! this crate are checked against it. A [`Catalog`] adds the kinds and the rules of an API server.

mod classes;
mod entry;
mod kinds;
pub(crate) mod rollouts;
mod saved;
pub(crate) mod warnings;

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::check::{check_object, field_problem};
use crate::k8s::{Pod, PodTemplateSpec};
use crate::schema::{Runner, Struct, all_kinds};
use crate::strict::{self, Finding, Findings};
use crate::written::collect;
use crate::{DEFAULT_NAMESPACE, ErrorKind, FieldError, Gates, NetworkObjects, Problem, Written, keys, mistakes};

pub use self::classes::Classes;
pub use self::entry::Entry;
use self::kinds::Verdict;
pub use self::kinds::{Catalog, Review, ServedKind};
pub use crate::typed_object::{content_digest, template_path};

/// Kinds that a client must always specify completely.
const COMPLETE_KINDS: [&str; 3] = ["Pod", "ConfigMap", "Secret"];

/// The objects of a manifest, and its problems.
#[derive(Debug, Default)]
pub struct Manifest {
    /// The objects of served kinds, in file order.
    pub entries: Vec<Entry>,
    /// The objects of other kinds, each with the warning that reports it.
    pub skipped: Vec<(Written, Problem)>,
    /// The valid Services, endpoints and NetworkPolicies among the entries, in typed form.
    pub network: NetworkObjects,
    /// Problems that must be fixed before any object of the file is used.
    pub errors: Vec<Problem>,
    /// Warnings about the syntax of the file and the fields of the entries.
    pub warnings: Vec<Problem>,
}

impl Manifest {
    /// Returns the warnings about fields and about skipped objects, in file order.
    pub fn all_warnings(&self) -> Vec<Problem> {
        let mut all = self.warnings.clone();
        all.extend(self.skipped.iter().map(|(_, warning)| warning.clone()));
        all.sort_by_key(|problem| (problem.document, problem.line));
        all
    }

    /// Returns the list for the problems that only a new file is refused for.
    fn mistakes(&mut self, strictness: Strictness) -> &mut Vec<Problem> {
        match strictness {
            Strictness::Strict => &mut self.errors,
            Strictness::Lenient => &mut self.warnings,
        }
    }

    /// Skips an object, and turns the errors from the index `first_error` on into the warning about it.
    fn skip(&mut self, entry: Entry, file: &str, first_error: usize) {
        let describe = |error: Problem| format!("{}: {}", error.path, error.message);
        let causes: Vec<String> = self.errors.drain(first_error..).map(describe).collect();
        let message =
            format!("{} {:?} is skipped, because it is invalid: {}", entry.kind, entry.name, causes.join("; "));

        let warning = entry.written.problem(file, "kind", message);
        self.skipped.push((entry.written, warning));
    }
}

/// The consumer of a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// An agent.
    Agent,
    /// A command that runs pods without an agent. Fields that only an agent supports cause warnings.
    Standalone,
    /// A client that sends the objects to an agent. A missing field is left for the server to report, because a
    /// server-side apply may specify only a part of an object.
    Client,
}

/// The treatment of mistakes that Kubernetes accepts, such as a misplaced `husk.dev/` key or a repeated field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// They are errors, as in every new or changed file.
    Strict,
    /// They are warnings, because a node has already accepted the file.
    Lenient,
}

/// The settings with which manifests are read.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    catalog: Option<&'a dyn Catalog>,
    audience: Audience,
    gates: Gates,
    strictness: Strictness,
}

impl<'a> Reader<'a> {
    /// Creates a lenient reader. Without a catalog, it knows only pods, workloads, configuration and network objects.
    pub fn new(catalog: Option<&'a dyn Catalog>, audience: Audience, gates: Gates) -> Self {
        Self { catalog, audience, gates, strictness: Strictness::Lenient }
    }

    /// Returns the reader with another treatment of mistakes.
    pub fn with_strictness(self, strictness: Strictness) -> Self {
        Self { strictness, ..self }
    }

    /// Reads and validates all objects of a manifest. `file` is the name under which problems are reported.
    pub fn read(&self, text: &str, file: &str) -> Manifest {
        let parsed = crate::yaml::parse_manifest(text);
        let mut manifest = Manifest::default();
        for warning in &parsed.warnings {
            let strictness = if warning.kind.is_mistake() { self.strictness } else { Strictness::Lenient };
            manifest.mistakes(strictness).push(Problem { file: file.into(), ..warning.problem.clone() });
        }

        let is_empty = parsed.documents.is_empty();
        let (objects, mut errors) = collect(parsed, file);
        manifest.errors.append(&mut errors);
        if is_empty && manifest.errors.is_empty() {
            let message = crate::decode::NO_OBJECT.to_owned();
            manifest.errors.push(Problem { file: file.into(), document: 1, line: None, path: String::new(), message });
        }
        let served = kinds::served(self.catalog);
        let (mut lines, mut renamed) = (BTreeMap::new(), BTreeMap::new());
        for written in objects {
            let kind = match kinds::classify(&written.json, &served) {
                Verdict::Served(kind) => kind,
                Verdict::Skipped(message) => {
                    let warning = written.problem(file, "kind", message);
                    manifest.skipped.push((written, warning));
                    continue;
                }
                Verdict::Mistyped(field, message) => {
                    manifest.errors.push(written.problem(file, field, message));
                    continue;
                }
            };
            let known_errors = manifest.errors.len();
            let known_warnings = manifest.warnings.len();
            let is_named =
                ["name", "generateName"].into_iter().any(|field| written.json["metadata"][field].is_string());
            let is_skippable = is_named && kinds::SKIPPABLE_KINDS.contains(&kind.kind);
            let mut entry = self.entry(written, kind, file, &mut manifest);
            if is_skippable && manifest.errors.len() > known_errors {
                manifest.skip(entry, file, known_errors);
                manifest.warnings.truncate(known_warnings);
                continue;
            }
            let key = |entry: &Entry| (kind.kind, entry.namespace.clone(), entry.name.clone());
            // Identical objects with `generateName` get different names.
            let first_name = entry.name.clone();
            while entry.has_generated_name() && lines.contains_key(&key(&entry)) {
                let attempt: &mut u64 = renamed.entry(first_name.clone()).or_default();
                *attempt += 1;
                entry.name = entry::generated_name(&entry.written.json, *attempt);
            }
            if let Some(line) = lines.insert(key(&entry), entry.written.line).filter(|_| !entry.name.is_empty()) {
                let message =
                    format!("{} {:?} is already defined at line {line}; rename one of them", kind.kind, entry.name);
                manifest.errors.push(entry.written.problem(file, "metadata.name", message));
                if is_skippable {
                    manifest.skip(entry, file, known_errors);
                    manifest.warnings.truncate(known_warnings);
                    continue;
                }
            }

            for keys::Warning { field, message } in mistakes::find(&entry.written.json) {
                manifest.mistakes(self.strictness).push(entry.written.problem(file, &field, message));
            }
            manifest.entries.push(entry);
        }
        manifest.errors.sort_by_key(|problem| (problem.document, problem.line));
        manifest
    }

    /// Validates an object of a served kind, and adds its problems to `manifest`.
    fn entry(&self, written: Written, kind: &ServedKind, file: &str, manifest: &mut Manifest) -> Entry {
        let text = |field: &str| written.json["metadata"][field].as_str().filter(|text| !text.is_empty());
        let namespace = if kind.is_namespaced { text("namespace").unwrap_or(DEFAULT_NAMESPACE) } else { "" };
        let (namespace, name) = (namespace.to_owned(), text("name").unwrap_or_default().to_owned());
        let mut entry = Entry { written, kind: kind.kind, namespace, name, pod: None, document: None };
        saved::remove_server_fields(&mut entry.written.json, kind.is_namespaced);
        if entry.has_generated_name() {
            entry.name = entry::generated_name(&entry.written.json, 0);
        }

        let runner = if self.audience == Audience::Standalone { Runner::Standalone } else { Runner::Agent };
        let (template, findings) = read_template(&mut entry.written, runner);
        let schema = all_kinds().find(|known| known.kind == kind.kind);
        let is_workload = template_path(kind.kind).is_some();
        let may_be_partial = self.audience == Audience::Client && !is_workload && !COMPLETE_KINDS.contains(&kind.kind);
        let is_reported = |error: &&FieldError| !may_be_partial || error.kind != ErrorKind::Required;

        let (mut errors, mut warnings);
        if let Some(schema) = schema {
            let (mut decoded, network) = check_object(&entry.written, schema, file, runner, &self.gates, &is_reported);
            manifest.network.extend(network);
            entry.document = decoded.documents.pop();
            entry.pod = entry.document.as_ref().and_then(|document| crate::pod_of(&document.object));
            (errors, warnings) = (decoded.errors, decoded.warnings);
        } else {
            let locate = |Finding { line, path, message, .. }| Problem {
                line: Some(line),
                ..entry.written.problem(file, &path, message)
            };
            errors = findings.errors.into_iter().map(&locate).collect::<Vec<_>>();
            warnings = findings.warnings.into_iter().map(&locate).collect::<Vec<_>>();
            entry.pod = template.and_then(|template| pod_of_template(&entry, template));
        }
        // The schema has all rules of its kinds, except for those of workloads.
        if let Some(catalog) = self.catalog.filter(|_| errors.is_empty() && (schema.is_none() || is_workload)) {
            let review = catalog.review(&entry.named_json(), &self.gates);
            let written = &entry.written;
            errors.extend(review.malformed.into_iter().map(|(path, message)| written.problem(file, &path, message)));
            errors.extend(
                review.errors.iter().filter(is_reported).map(|error| field_problem(written, kind.kind, file, error)),
            );
            for (path, message) in review.warnings {
                let warning = written.problem(file, &path, message);
                warnings.extend(warnings.iter().all(|known| known.path != warning.path).then_some(warning));
            }
        }

        let is_new = self.strictness == Strictness::Strict;
        for error in crate::missing_files::for_object(&entry.written.json).into_iter().filter(|_| is_new) {
            let error = entry.written.problem(file, &error.field, error.detail);
            warnings.retain(|warning| warning.path != error.path);
            errors.push(error);
        }

        manifest.errors.append(&mut errors);
        manifest.warnings.append(&mut warnings);
        entry
    }
}

impl std::fmt::Debug for Reader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("audience", &self.audience).finish_non_exhaustive()
    }
}

/// Checks an object's pod template against the schema, and replaces it with its canonical form, which it also returns.
fn read_template(written: &mut Written, runner: Runner) -> (Option<Json>, Findings) {
    let mut findings = Findings::default();
    let mut read = || {
        let path = template_path(written.json["kind"].as_str()?)?;
        let node = path.split('.').try_fold(&written.node, |node, key| Some(&node.entry(key)?.value))?;
        let mut template = strict::read(node, Struct::POD_TEMPLATE_SPEC, runner, path, &mut findings);
        let current = written.json.pointer_mut(&entry::pointer(path)).filter(|_| !findings.has_type_errors)?;
        // The labels of a saved Job have already been removed from `current`.
        if let Some(labels) = template.pointer_mut("/metadata/labels").and_then(Json::as_object_mut) {
            labels.retain(|key, _| current["metadata"]["labels"].get(key).is_some());
        }
        current.clone_from(&template);
        Some(template)
    };
    (read(), findings)
}

/// Returns a pod that is made from a template and named after its owner.
fn pod_of_template(owner: &Entry, template: Json) -> Option<Pod> {
    let PodTemplateSpec { metadata, spec } = crate::from_json(&template).ok()?;
    let mut metadata = metadata.unwrap_or_default();
    (metadata.name, metadata.namespace) = (Some(owner.name.clone()), Some(owner.namespace.clone()));
    Some(Pod { metadata, spec, status: None })
}
