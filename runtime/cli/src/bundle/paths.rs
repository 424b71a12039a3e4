//! Names the manifests of a bundle, and the images that they give as paths, which a node could not open.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use husk_api::Problem;
use husk_api::manifest::Entry;
use husk_images::ImageTable;
use husk_util::parent_dir;
use serde_json::Value;

use crate::manifest;

/// The registry in the names. Its domain is reserved, so no public registry can serve them.
const REGISTRY: &str = "husk.internal";

/// The images of one bundle that were paths.
pub(super) struct PathImages<'a> {
    bundle: &'a str,
    table: &'a ImageTable,
    /// The file or directory of each name.
    pub(super) named: BTreeMap<String, PathBuf>,
    pub(super) errors: Vec<Problem>,
}

impl<'a> PathImages<'a> {
    pub(super) fn new(bundle: &'a str, table: &'a ImageTable) -> Self {
        Self { bundle, table, named: BTreeMap::new(), errors: Vec::new() }
    }

    /// Returns the text of the valid manifest at `path`, with a name in place of each image path.
    pub(super) fn rewrite(&mut self, text: &str, path: &Path) -> String {
        let file = path.display().to_string();
        let mut edited = text.to_owned();
        let mut objects = Vec::new();

        for written in husk_api::written(text, &file).unwrap_or_default() {
            let mut object = written.json.clone();
            let mut fields = Vec::new();
            Entry::visit_images(&mut object, &mut |field, image| match ImageTable::is_path(image)
                .then(|| self.table.resolve(image, parent_dir(path)))
            {
                Some(Ok(source)) => {
                    let name = self.name(source);
                    edited = edited.replace(image.as_str(), &name);
                    *image = name;
                    fields.push(field);
                }
                Some(Err(error)) => {
                    let message = format!("{error}; build it, or correct the path, which is relative to the manifest");
                    self.errors.push(written.problem(&file, &field, message));
                }
                None => {}
            });

            fields.iter().for_each(|field| prevent_pull(&mut object, field));
            objects.push(object);
        }

        // The edited text keeps its comments and line numbers, but a path may also occur in another field.
        let reread = husk_api::written(&edited, &file).unwrap_or_default();
        match reread.iter().map(|written| &written.json).eq(&objects) {
            true => edited,
            false => objects.iter().map(|object| format!("---\n{object}\n")).collect(),
        }
    }

    /// Returns the name of a file or directory. Its tag keeps it apart from the images of a node's other bundles.
    fn name(&mut self, source: PathBuf) -> String {
        let wanted = format!("{REGISTRY}/{}", manifest::label(&source));
        let tagged = |repository: &str| format!("{repository}:bundle-{}", self.bundle);
        let is_other = |known: &PathBuf| known.canonicalize().ok() != source.canonicalize().ok();

        let name = tagged(&unique(&wanted, "", |name| self.named.get(&tagged(name)).is_some_and(is_other)));
        self.named.entry(name.clone()).or_insert(source);
        name
    }
}

/// Removes the pull policy `Always` of the image in this field, since only the bundle has that image.
fn prevent_pull(object: &mut Value, field: &str) {
    let policy = field
        .strip_suffix("reference")
        .map_or_else(|| format!("{field}PullPolicy"), |volume| format!("{volume}pullPolicy"));
    let pointer = format!("/{}", policy.replace(['.', '['], "/").replace(']', ""));

    if let Some(policy) = object.pointer_mut(&pointer).filter(|policy| *policy == "Always") {
        *policy = "IfNotPresent".into();
    }
}

/// Returns the name of a manifest within a bundle. Files from several directories may have the same name.
pub(super) fn file_name(path: &Path, is_taken: impl Fn(&str) -> bool) -> String {
    let own = path.file_name().unwrap_or_default().to_string_lossy();
    match own == "-" || manifest::is_module(path) || is_taken(&own) {
        true => unique(&manifest::label(path), ".yaml", is_taken),
        false => own.into_owned(),
    }
}

/// Joins the parts of a name, with a number between them if the name is taken.
fn unique(stem: &str, suffix: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut name = format!("{stem}{suffix}");
    let mut number = 1;
    while is_taken(&name) {
        number += 1;
        name = format!("{stem}-{number}{suffix}");
    }
    name
}
