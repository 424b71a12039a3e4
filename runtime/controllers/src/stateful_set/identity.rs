//! The name, the host name, the labels and the volumes that belong to an ordinal.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::{Input, claims};
use crate::sets::revisions::{REVISION_LABEL, template_of};
use crate::template::pod_from_template;
use crate::{Kind, PodInfo, Write};

const NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// Returns `N` if `name` is `PREFIX-N`.
pub(super) fn ordinal(prefix: &str, name: &str) -> Option<usize> {
    let digits = name.strip_prefix(prefix)?.strip_prefix('-')?;
    digits.parse::<usize>().ok().filter(|ordinal| ordinal.to_string() == digits)
}

pub(super) fn pod_name(input: &Input<'_>, ordinal: usize) -> String {
    format!("{}-{ordinal}", input.name())
}

/// Returns the creation of the pod of an ordinal.
pub(super) fn create(input: &Input<'_>, ordinal: usize) -> Write {
    let (set, name) = (input.set, pod_name(input, ordinal));
    let wanted = input.revision_for(ordinal);
    let older = input.history.find(wanted).filter(|_| wanted != input.update).and_then(template_of);
    let (template, revision) = older.as_ref().map_or((&set.spec.template, input.update), |older| (older, wanted));
    let mut pod = pod_from_template(template, Kind::of::<StatefulSet>(), &set.metadata);
    if let Some(metadata) = pod["metadata"].as_object_mut() {
        metadata.remove("generateName");
    }
    pod["metadata"]["name"] = name.as_str().into();
    pod["metadata"]["labels"][NAME_LABEL] = name.as_str().into();
    pod["metadata"]["labels"][INDEX_LABEL] = ordinal.to_string().into();
    pod["metadata"]["labels"][REVISION_LABEL] = revision.into();
    pod["spec"]["hostname"] = name.into();
    if let Some(service) = set.spec.service_name.as_deref().filter(|service| !service.is_empty()) {
        pod["spec"]["subdomain"] = service.into();
    }
    let mut volumes: Vec<Value> = claims::of_ordinal(input, ordinal)
        .map(|(template, claim)| json!({"name": template.metadata.name, "persistentVolumeClaim": {"claimName": claim}}))
        .collect();
    if !volumes.is_empty() {
        for own in pod["spec"]["volumes"].as_array().into_iter().flatten() {
            if volumes.iter().all(|volume| volume["name"] != own["name"]) {
                volumes.push(own.clone());
            }
        }
        pod["spec"]["volumes"] = volumes.into();
    }
    Write::Create { kind: Kind::of::<Pod>(), object: pod }
}

/// Returns the write that restores the identifying labels of a pod, if they are missing or wrong.
pub(super) fn repair(pod: &PodInfo, ordinal: usize) -> Option<Write> {
    let index = ordinal.to_string();
    if pod.label(NAME_LABEL) == Some(pod.name()) && pod.label(INDEX_LABEL) == Some(&index) {
        return None;
    }
    let patch = json!({"metadata": {"labels": {NAME_LABEL: pod.name(), INDEX_LABEL: index}}});
    Some(Write::Patch { target: pod.target(), patch })
}
