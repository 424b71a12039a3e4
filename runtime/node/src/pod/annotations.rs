//! Validates the annotations that a node reads when it starts a container.

use std::sync::Weak;

use husk_api::replica::is_replica_metadata;
use husk_api::{keys, mistakes};
use husk_engine::{Conventions, Warning};
use k8s_openapi::api::core::v1::Pod;

use super::preflight::PreflightError;
use super::tls_volumes;
use crate::References;
use crate::host::peripherals;
use crate::net::{server, tls, udp};

/// Returns the events about a pod's `husk.dev/` keys that do not have the intended effect.
pub(crate) fn ignored_keys(pod: &Pod) -> Vec<Warning> {
    let Some(json) = json_if_annotated(pod) else { return Vec::new() };

    let found = mistakes::find(&json).into_iter();
    found.map(|it| Warning { reason: "IgnoredKey", message: format!("{} {}", it.field, it.message) }).collect()
}

/// Returns the first mistake for which a cluster's pod must wait. Every other source refuses such a pod itself.
pub(crate) fn new_mistake(pod: &Pod, references: &dyn References) -> Option<PreflightError> {
    let json = is_replica_metadata(&pod.metadata).then(|| json_if_annotated(pod))??;

    let is_new = |mistake: &keys::Warning| !references.has_accepted(&mistakes::fingerprint(&json, mistake));
    let keys::Warning { field, message } = mistakes::find(&json).into_iter().find(is_new)?;
    Some(PreflightError { field, message })
}

/// Returns a pod as JSON, if it has any annotation or label for Husk.
fn json_if_annotated(pod: &Pod) -> Option<serde_json::Value> {
    let mut maps = pod.metadata.annotations.iter().chain(&pod.metadata.labels).flatten();
    maps.any(|(key, _)| keys::is_for_husk(key)).then(|| serde_json::to_value(pod).unwrap_or_default())
}

/// Returns the errors in a pod's annotations that would keep a container from starting on any node, and those in
/// the terms of its trial.
pub fn annotation_errors(pod: &Pod) -> Vec<PreflightError> {
    let mut found = Vec::new();
    let (Some(annotations), Some(spec)) = (&pod.metadata.annotations, &pod.spec) else { return found };
    let mut add = |field: String, message: String| {
        let error = PreflightError { field, message };
        if !found.contains(&error) {
            found.push(error);
        }
    };

    if let Err(error) = tls_volumes::destinations(pod, &Weak::new()) {
        add(format!("metadata.annotations[{}]", tls::ANNOTATION), error.to_string());
    }
    if let Err(error) = udp::grants(pod) {
        add(format!("metadata.annotations[{}]", udp::ANNOTATION), error.to_string());
    }
    for (key, value) in annotations {
        if let Some(problem) = husk_api::trial::problem(key, value) {
            add(format!("metadata.annotations[{key}]"), problem.into());
        }
    }

    // These messages name their annotation.
    if let Err(message) = peripherals::are_optional(pod) {
        add("metadata.annotations".into(), message);
    }
    for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
        if let Err(message) = server::config(pod, container) {
            add("metadata.annotations".into(), message);
        }
        if let Err(error) = Conventions::from_annotations(annotations, &container.name) {
            add("metadata.annotations".into(), error.to_string());
        }
    }
    found
}
