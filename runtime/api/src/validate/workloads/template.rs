//! Validation of pod templates, and of the selectors that must match them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PodSpec, PodTemplate, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use crate::gates::Gates;
use crate::label_selector;
use crate::validate::errors::{Errors, Path};
use crate::validate::{affinity, annotations, metadata, pod};

pub(super) const SELECTOR_MISMATCH: &str = "`selector` does not match template `labels`";

pub(super) fn pod_template(new: &PodTemplate, _: Option<&PodTemplate>, gates: &Gates, errors: &mut Errors) {
    match &new.template {
        Some(template) => validate(template, gates, &Path::new("template"), errors),
        None => errors.required(&Path::new("template"), ""),
    }
}

/// Validates a template by the rules for pods, except those that depend on a pod's name or on its admission.
pub(super) fn validate(template: &PodTemplateSpec, gates: &Gates, path: &Path, errors: &mut Errors) {
    let mut spec = template.spec.clone().unwrap_or_default();
    default_host_ports(&mut spec);
    let (spec_path, annotations_path) = (path.child("spec"), path.child("annotations"));
    if let Some(written) = &template.metadata {
        metadata::labels(written.labels.as_ref(), &path.child("labels"), errors);
        metadata::annotations(written.annotations.as_ref(), &annotations_path, errors);
        if let Some(written) = &written.annotations {
            annotations::validate(written, &spec, gates, &annotations_path, errors);
            annotations::match_fields(written, &spec, &spec_path, errors);
        }
    }
    pod::validate_spec(&spec, &ObjectMeta::default(), gates, &spec_path, errors);
    if spec.ephemeral_containers.is_some_and(|containers| !containers.is_empty()) {
        errors.forbidden(&spec_path.child("ephemeralContainers"), "ephemeral containers not allowed in pod template");
    }
}

/// Sets the host ports that a pod on the host network gets by default, and that its template may therefore omit.
fn default_host_ports(spec: &mut PodSpec) {
    if spec.host_network == Some(true) {
        let containers = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
        for port in containers.flat_map(|container| container.ports.iter_mut().flatten()) {
            port.host_port = port.host_port.filter(|number| *number != 0).or(Some(port.container_port));
        }
    }
}

/// Validates `spec.template` of a kind whose pods run until they are deleted.
pub(super) fn long_running(template: &PodTemplateSpec, kind: &str, gates: &Gates, errors: &mut Errors) {
    validate(template, gates, &Path::new("spec.template"), errors);
    let Some(spec) = &template.spec else { return };
    let path = Path::new("spec.template.spec");
    errors.one_of(pod::text(&spec.restart_policy), &path.child("restartPolicy"), &["Always"]);
    if spec.active_deadline_seconds.is_some() {
        let rule = format!("activeDeadlineSeconds in {kind} is not Supported");
        errors.forbidden(&path.child("activeDeadlineSeconds"), rule);
    }
}

/// Validates `spec.selector`, which must match the template. `noun` is upstream's name for the kind in the message.
pub(super) fn selector(selector: &LabelSelector, template: &PodTemplateSpec, noun: &str, errors: &mut Errors) {
    let path = Path::new("spec.selector");
    let before = errors.len();
    affinity::label_selector(Some(selector), &path, errors);
    let is_malformed = errors.len() > before;
    // Decoding turns an absent selector into one without fields. Upstream treats an absent one as matching nothing.
    let is_absent = selector.match_labels.is_none() && selector.match_expressions.is_none();
    if is_absent {
        errors.required(&path, "");
    } else if selector.match_labels.iter().flatten().count() + selector.match_expressions.iter().flatten().count() == 0
    {
        errors.invalid(&path, format!("empty selector is invalid for {noun}"));
    }
    errors.invalid_if(is_malformed && noun == "deployment", &path, "invalid label selector");
    if is_absent || rejects(selector, &labels(template)) {
        errors.invalid(&Path::new("spec.template.metadata.labels"), SELECTOR_MISMATCH);
    }
}

/// Returns whether a selector is valid and does not match the labels.
pub(super) fn rejects(selector: &LabelSelector, labels: &BTreeMap<String, String>) -> bool {
    label_selector(Some(selector)).is_ok_and(|selector| !selector.matches(labels))
}

pub(super) fn labels(template: &PodTemplateSpec) -> BTreeMap<String, String> {
    template.metadata.as_ref().and_then(|metadata| metadata.labels.clone()).unwrap_or_default()
}
