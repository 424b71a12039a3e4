//! Warnings about valid pods that an agent does not start, or does not accept from every source.

use std::path::Path;

use husk_api::manifest::{Entry, Manifest, template_path};
use husk_api::static_pod::{self, Source};
use husk_api::{Gates, Problem};

/// The shortest node name, which is appended to the name of a static pod.
const NODE_NAME: &str = "n";

/// The labels that an agent derives from its machine, and their possible values.
const MACHINE_LABELS: [(&str, &[&str]); 2] = [
    ("kubernetes.io/arch", &["386", "amd64", "arm", "arm64", "loong64", "ppc64le", "riscv64", "s390x"]),
    ("kubernetes.io/os", &["linux"]),
];

/// Returns the warnings for a manifest that was read from `path`. A manifest with errors has none.
pub(super) fn warnings(manifest: &Manifest, path: &Path) -> Vec<Problem> {
    if !manifest.errors.is_empty() {
        return Vec::new();
    }
    let source = Source { text: "", path, file: "" };
    let mut warnings =
        static_pod::from_manifest(manifest, &source, NODE_NAME, &Gates::default()).err().unwrap_or_default();
    let file = path.display().to_string();
    warnings.extend(static_pod::token_errors(manifest, &file));
    for warning in &mut warnings {
        warning.message =
            format!("the pod cannot be a static pod in a manifest directory or a bundle: {}", warning.message);
    }
    warnings.extend(manifest.entries.iter().filter_map(|entry| unmatched_selector(entry, &file)));
    #[cfg(target_os = "linux")]
    warnings.extend(manifest.entries.iter().flat_map(|entry| invalid_annotations(entry, &file)));
    warnings
}

/// Returns a warning for each annotation that the API accepts and a node rejects.
#[cfg(target_os = "linux")]
fn invalid_annotations(entry: &Entry, file: &str) -> Vec<Problem> {
    let prefix = template_path(entry.kind).map(|path| format!("{path}.")).unwrap_or_default();
    let errors = entry.pod.iter().flat_map(husk_node::annotation_errors);

    let problems = errors.map(|error| {
        let message = format!("the pod cannot start: {}", error.message);
        entry.written.problem(file, &format!("{prefix}{}", error.field), message)
    });
    problems.collect()
}

/// Returns a warning if a `nodeSelector` requires an architecture or an operating system that no agent reports.
fn unmatched_selector(entry: &Entry, file: &str) -> Option<Problem> {
    let selector = entry.pod.as_ref()?.spec.as_ref()?.node_selector.as_ref()?;
    let (label, value) = MACHINE_LABELS.iter().find_map(|(label, possible)| {
        Some((label, selector.get(*label).filter(|value| !possible.contains(&value.as_str()))?))
    })?;
    let outcome = match entry.kind {
        "DaemonSet" => "no pod is created",
        "Pod" => "the pod stays Pending, or fails as a static pod",
        _ => "the pods stay Pending",
    };
    let field =
        template_path(entry.kind).map_or("spec.nodeSelector".into(), |path| format!("{path}.spec.nodeSelector"));
    let message = format!(
        "an agent sets {label} from its machine, never to {value:?}, so {outcome}; remove this label from the selector"
    );
    Some(entry.written.problem(file, &field, message))
}
