//! The `-f` flag: reads objects from files, directories and standard input.

use std::path::PathBuf;

use clap::Args;
use husk_api::manifest::Audience;
use husk_api::{Problem, Written};
use husk_apiserver::ManifestKinds;

use super::failure::{Cause, Failure};
use super::images;
use super::output::{name_of, text};
use super::resources::{Resource, Resources};
use super::target::{Namespace, Target};
use crate::check;
use crate::manifest::{self, Depth, Inputs, Purpose};

/// Flags that select manifest files.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Files {
    /// Manifests, directories of them, or modules; `-` reads standard input
    #[arg(short, long, value_name = "FILE")]
    pub(crate) filename: Vec<PathBuf>,
    #[command(flatten)]
    depth: Depth,
}

/// An object read from a manifest.
#[derive(Clone, Debug)]
pub(crate) struct ManifestObject {
    file: String,
    /// The object as written in the manifest, with the line numbers of its fields.
    pub(crate) written: Written,
    /// The name that `apply` uses if the object has only a `generateName`. It is derived from the content.
    generated_name: Option<String>,
    /// The warning to print if the agent does not serve the kind. `None` for a kind that this client expects it to serve.
    skip_warning: Option<Problem>,
}

/// An object read from a manifest, with its resource and namespace on the server.
#[derive(Clone, Debug)]
pub(crate) struct ResolvedObject {
    pub(crate) source: ManifestObject,
    pub(crate) target: Target,
    pub(crate) namespace: Option<String>,
}

impl Files {
    /// Returns whether no file was given.
    pub(crate) fn is_empty(&self) -> bool {
        self.filename.is_empty()
    }

    /// Returns the objects in the files, without validating them.
    pub(crate) fn objects(&self) -> Result<Vec<ManifestObject>, Failure> {
        self.read(false).map(|(objects, _)| objects)
    }

    /// Returns the objects in the files if they pass client-side validation. Fails if no file was given.
    ///
    /// Prints all problems. The warnings are also returned, formatted as the server would send them.
    pub(crate) fn checked(&self) -> Result<(Vec<ManifestObject>, Vec<String>), Failure> {
        if self.is_empty() {
            return Err(Failure::other("must specify -f: a file, a directory, or - for standard input"));
        }
        self.read(true)
    }

    fn read(&self, validate: bool) -> Result<(Vec<ManifestObject>, Vec<String>), Failure> {
        let Inputs { files, mut warnings, mut errors, .. } = Inputs::find(&self.filename, self.depth, Purpose::Send);
        let mut objects = Vec::new();

        for path in files {
            let file = path.display().to_string();
            let Ok(text) = manifest::read_text(&path).map_err(|error| errors.push(error)) else { continue };
            match husk_api::written(&text, &file) {
                // An empty file is not an error, since other files may contain objects.
                Ok(written) if written.is_empty() => continue,
                Ok(_) => {}
                Err(found) => {
                    errors.extend(found);
                    continue;
                }
            }
            let read = manifest::reader(Audience::Client).read(&text, &file);
            #[cfg(feature = "compile")]
            if validate {
                warnings.extend(check::modules::for_agent(&read, &path));
            }
            #[cfg(feature = "tools")]
            if validate {
                warnings.extend(husk_api::warnings::blocked_rollouts(&read, &file));
            }

            let first = objects.len();
            for entry in read.entries {
                let generated_name = entry.has_generated_name().then(|| entry.name.clone());
                let mut written = entry.written;
                if validate {
                    errors.extend(images::make_absolute(&mut written, &path, &file));
                }
                objects.push(ManifestObject { file: file.clone(), written, generated_name, skip_warning: None });
            }
            for (written, warning) in read.skipped {
                objects.push(ManifestObject {
                    file: file.clone(),
                    written,
                    generated_name: None,
                    skip_warning: Some(warning),
                });
            }
            objects[first..].sort_by_key(|object| (object.written.index, object.written.line));
            if validate {
                warnings.extend(read.warnings);
                errors.extend(read.errors);
            } else {
                // An object of a mistyped kind cannot be identified.
                let is_type = |error: &Problem| matches!(path_in_object(&error.path), "kind" | "apiVersion");
                errors.extend(read.errors.into_iter().filter(is_type));
            }
        }

        // Only the agent has the classes. It warns about one that does not exist.
        let names_class = |path: &str| path.ends_with(".priorityClassName") || path.ends_with(".runtimeClassName");
        warnings.retain(|warning: &Problem| !names_class(&warning.path));
        check::problems(&warnings, &errors);
        if !errors.is_empty() {
            return Err(Failure::Reported);
        }
        if objects.is_empty() {
            return Err(Failure::other("no objects passed: the files given with -f contain none"));
        }
        let as_server = |warning: &Problem| format!("{}: {}", path_in_object(&warning.path), warning.message);
        Ok((objects, warnings.iter().map(as_server).collect()))
    }

    /// Returns the objects as named targets, each with its namespace.
    pub(crate) fn targets(
        &self,
        resources: &Resources,
        namespace: &Namespace,
    ) -> Result<Vec<(Target, Option<String>)>, Failure> {
        let resolve = |found: ManifestObject| found.with_generated_name().resolve(resources, namespace);
        let placed = served(self.objects()?, resources).into_iter().map(resolve).collect::<Result<Vec<_>, _>>()?;
        Ok(placed.into_iter().map(|placed| (placed.target, placed.namespace)).collect())
    }
}

/// Returns a field path without the leading `items[N]` of the lists that contain the object.
fn path_in_object(mut path: &str) -> &str {
    while let Some((_, rest)) = path.strip_prefix("items[").and_then(|rest| rest.split_once("].")) {
        path = rest;
    }
    path
}

/// Returns the objects without those that are skipped as invalid or of a kind that is not served, and prints a
/// warning for each of them.
pub(crate) fn served(mut objects: Vec<ManifestObject>, resources: &Resources) -> Vec<ManifestObject> {
    objects.retain(|object| {
        let json = &object.written.json;
        let is_unknown = resources.by_kind(text(&json["apiVersion"]), text(&json["kind"])).is_none();
        // The reader skips an object of one of its own kinds only if that object is invalid.
        let is_invalid = || ManifestKinds::resources().any(|resource| json["kind"] == resource.kind);
        let warning = object.skip_warning.as_ref().filter(|_| is_unknown || is_invalid());
        check::problems(warning.map(std::slice::from_ref).unwrap_or_default(), &[]);
        warning.is_none()
    });
    objects
}

impl ManifestObject {
    /// Names an object that has only a `generateName`, so that the same manifest always refers to the same object.
    pub(crate) fn with_generated_name(mut self) -> Self {
        if let Some(name) = self.generated_name.take() {
            self.written.json["metadata"]["name"] = name.into();
        }
        self
    }

    /// Resolves the object's resource and namespace on the server.
    pub(crate) fn resolve(self, resources: &Resources, namespace: &Namespace) -> Result<ResolvedObject, Failure> {
        let json = &self.written.json;
        let (version, kind, name) = (text(&json["apiVersion"]), text(&json["kind"]), name_of(json));
        let object_namespace =
            json["metadata"]["namespace"].as_str().filter(|object_namespace| !object_namespace.is_empty());
        let Some(resource) = resources.by_kind(version, kind) else {
            return Err(Failure::Other(format!(
                "resource mapping not found for name: {name:?} namespace: {:?} from {:?}: no matches for kind {kind:?} in version {version:?}\n{}",
                object_namespace.unwrap_or_default(),
                self.file,
                self.alternatives(resources)
            )));
        };
        if let (Some(object_namespace), Some(requested)) = (object_namespace, &namespace.namespace)
            && object_namespace != requested
            && resource.is_namespaced
        {
            return Err(Failure::Other(format!(
                "the namespace from the provided object {object_namespace:?} does not match the namespace {requested:?}. You must pass '--namespace={object_namespace}' to perform this operation."
            )));
        }
        let namespace = resource.is_namespaced.then(|| object_namespace.unwrap_or(namespace.name()).to_owned());
        let name = Some(name.to_owned()).filter(|name| !name.is_empty());
        Ok(ResolvedObject { target: Target { resource, name }, namespace, source: self })
    }

    /// Lists the versions or kinds that the agent does serve, for an error message.
    fn alternatives(&self, resources: &Resources) -> String {
        let kind = text(&self.written.json["kind"]);
        let kinds = resources.kinds();
        match kinds.get(kind) {
            Some(version) => format!("this agent has {kind} in version {version:?}"),
            None => format!("this agent has {}", kinds.into_keys().collect::<Vec<_>>().join(", ")),
        }
    }

    /// Returns the object with `metadata.namespace` set.
    pub(crate) fn object(&self, namespace: Option<&str>) -> serde_json::Value {
        let mut object = self.written.json.clone();
        if let (Some(namespace), Some(metadata)) = (namespace, object["metadata"].as_object_mut()) {
            metadata.insert("namespace".into(), namespace.into());
        }
        object
    }

    /// Adds the file to a server error. Field errors are printed with their line numbers.
    pub(crate) fn explain(&self, error: Failure, operation: &str) -> Failure {
        match error {
            Failure::Server(status) if status.reason == "Invalid" && !status.causes.is_empty() => {
                let problem = |cause: Cause| self.written.problem(&self.file, &cause.field, cause.message);
                let problems: Vec<Problem> = status.causes.into_iter().map(problem).collect();
                check::problems(&[], &problems);
                Failure::Reported
            }
            error => error.with_context(format!("error when {operation} {:?}", self.file)),
        }
    }
}

impl ResolvedObject {
    /// Returns `TYPE/NAME` for an object returned by the server.
    pub(crate) fn named(&self, object: &serde_json::Value) -> String {
        named(&self.target.resource, name_of(object))
    }
}

/// Formats `TYPE/NAME`.
pub(crate) fn named(resource: &Resource, name: &str) -> String {
    format!("{}/{name}", resource.prefix())
}
