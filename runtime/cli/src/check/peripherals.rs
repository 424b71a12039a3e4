//! Finds the pods that claim a peripheral which a node's configuration lacks.

use husk_agent::Configuration;
use husk_api::Problem;
use husk_api::manifest::Manifest;

/// Returns an error for each such pod. A configuration without any peripherals may get them from elsewhere, and a pod
/// with a selector or an affinity may be meant for other nodes.
pub(crate) fn unknown(manifest: &Manifest, file: &str, configuration: &Configuration) -> Vec<Problem> {
    let peripherals = configuration.husk.devices.peripherals();
    if peripherals.capacity().is_empty() {
        return Vec::new();
    }

    let problems = manifest.entries.iter().filter_map(|entry| {
        let pod = entry.pod.as_ref()?;
        pod.spec.as_ref().filter(|spec| spec.node_selector.is_none() && spec.affinity.is_none())?;
        Some(entry.written.problem(file, "", peripherals.missing_claim(pod)?))
    });
    problems.collect()
}
