//! Finds the misspelt names of ConfigMaps and Secrets. Any other missing object may already be on the node.

use std::collections::BTreeSet;

use husk_api::manifest::{Entry, Manifest};
use husk_api::{Problem, nearest, view};
use serde_json::json;

use crate::references::references;

/// Returns a warning for each undefined name that resembles that of an unused object. Each manifest has its file name.
pub(crate) fn misspelt(manifests: &[(String, Manifest)]) -> Vec<Problem> {
    let entries = Vec::from_iter(manifests.iter().flat_map(|(file, it)| it.entries.iter().map(move |it| (file, it))));
    let mut warnings = Vec::new();

    for kind in ["ConfigMap", "Secret"] {
        let defined = entries.iter().filter(|(_, it)| it.kind == kind);
        let mut unused = BTreeSet::from_iter(defined.map(|(_, it)| (it.namespace.as_str(), it.name.clone())));
        let uses =
            entries.iter().flat_map(|(file, it)| names(it, kind).into_iter().map(move |name| (*file, *it, name)));

        let mut undefined = Vec::from_iter(uses);
        let used = BTreeSet::from_iter(undefined.iter().map(|(_, it, name)| (it.namespace.as_str(), name.clone())));
        undefined.retain(|(_, it, name)| !unused.contains(&(it.namespace.as_str(), name.clone())));
        unused.retain(|key| !used.contains(key));

        for (file, user, name) in undefined {
            let candidates = unused.iter().filter(|(namespace, _)| *namespace == user.namespace);
            if let Some(meant) = nearest(&name, candidates.map(|(_, name)| name.as_str())) {
                let message = format!("the {kind} {name} is not defined here; did you mean {meant}?");
                warnings.push(user.written.problem(file, "", message));
            }
        }
    }
    warnings
}

fn names(entry: &Entry, kind: &str) -> BTreeSet<String> {
    entry.pod.as_ref().map(|pod| references(view::PodTemplateSpec::new(&json!(pod)), kind)).unwrap_or_default()
}
