//! The warnings of kube-apiserver, located in a manifest.

use super::Manifest;
use crate::validate::warnings::{Warnings, check};
use crate::{Problem, default_pod};

/// Returns the warnings that the creation of a manifest's objects would cause. A manifest with errors has none.
pub fn for_manifest(manifest: &Manifest, file: &str) -> Vec<Problem> {
    let mut problems = Vec::new();
    if !manifest.errors.is_empty() {
        return problems;
    }

    for entry in &manifest.entries {
        let mut object = entry.named_json();
        // Only the defaults of a Pod affect the result: its requests and host ports.
        if let ("Pod", Some(pod)) = (entry.kind, &entry.pod) {
            let mut pod = pod.clone();
            default_pod(&mut pod);
            object["spec"] = serde_json::to_value(pod).unwrap_or_default()["spec"].take();
        }

        let Warnings { fields, texts } = check(&object, None);
        for (field, text) in fields.iter().zip(&texts) {
            let message = text.strip_prefix(&format!("{field}: ")).unwrap_or(text);
            problems.push(entry.written.problem(file, field, message.into()));
        }
    }
    problems
}
