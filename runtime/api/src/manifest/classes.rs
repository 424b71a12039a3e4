//! Removal of the warnings about a PriorityClass or a RuntimeClass that the manifests themselves define.

use std::collections::{BTreeMap, BTreeSet};

use super::entry::pointer;
use super::{Manifest, template_path};
use crate::Problem;

/// The fields of a pod spec that name a class, and the kind of that class.
const FIELDS: [(&str, &str); 2] = [("priorityClassName", "PriorityClass"), ("runtimeClassName", "RuntimeClass")];

/// The kind and the name of a class.
type Class = (&'static str, String);

/// The classes that a set of manifests defines, and the fields that name classes.
#[derive(Debug, Default)]
pub struct Classes {
    /// Whether bare Pods become static pods.
    has_static_pods: bool,
    defined: BTreeSet<Class>,
    /// The class that a field names, by file, document and field path.
    uses: BTreeMap<(String, usize, String), Class>,
}

impl Classes {
    /// Creates an empty set for a manifest directory or a bundle. Bare Pods keep their warnings, because no class
    /// applies to a static pod.
    pub fn with_static_pods() -> Self {
        Self { has_static_pods: true, ..Self::default() }
    }

    /// Adds the objects of a manifest that was read under the name `file`.
    pub fn add(&mut self, manifest: &Manifest, file: &str) {
        for entry in &manifest.entries {
            let spec = match template_path(entry.kind) {
                Some(template) => format!("{template}.spec"),
                None if entry.kind == "Pod" && !self.has_static_pods => "spec".to_owned(),
                None => {
                    if FIELDS.iter().any(|(_, kind)| *kind == entry.kind) {
                        self.defined.insert((entry.kind, entry.name.clone()));
                    }
                    continue;
                }
            };
            for (field, kind) in FIELDS {
                let field = format!("{spec}.{field}");
                if let Some(name) = entry.written.json.pointer(&pointer(&field)).and_then(|name| name.as_str()) {
                    let Problem { file, document, path, .. } = entry.written.problem(file, &field, String::new());
                    self.uses.insert((file, document, path), (kind, name.to_owned()));
                }
            }
        }
    }

    /// Removes the warnings about fields that name a defined class.
    pub fn remove_warnings(&self, warnings: &mut Vec<Problem>) {
        warnings.retain(|warning| {
            let class = self.uses.get(&(warning.file.clone(), warning.document, warning.path.clone()));
            class.is_none_or(|class| !self.defined.contains(class))
        });
    }
}
