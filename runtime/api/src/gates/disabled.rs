//! Dropping of fields whose feature gate is disabled.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1 as k8s;
use serde_json::Value;

use super::{Gate, Gates};
use crate::json::{items, items_mut, text};
use crate::typed::{ValuePath, edit_as_json};

const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// The gated fields of a pod's spec. A path through a list covers all of its items.
const SPEC_FIELDS: [(Gate, &str); 7] = [
    (Gate::GenericWorkload, "schedulingGroup"),
    (Gate::HostnameOverride, "hostnameOverride"),
    (Gate::PodLevelResources, "resources"),
    (Gate::UserNamespacesSupport, "hostUsers"),
    (Gate::ImageVolume, "volumes.image"),
    (Gate::ClusterTrustBundleProjection, "volumes.projected.sources.clusterTrustBundle"),
    (Gate::PodCertificateRequest, "volumes.projected.sources.podCertificate"),
];

/// The gated fields of a container.
const CONTAINER_FIELDS: [(Gate, &str); 7] = [
    (Gate::ContainerRestartRules, "restartPolicyRules"),
    (Gate::ContainerRestartRules, "restartPolicy"),
    (Gate::EnvFiles, "env.valueFrom.fileKeyRef"),
    (Gate::ContainerStopSignals, "lifecycle.stopSignal"),
    (Gate::H2CContainerProbe, "livenessProbe.httpGet.protocol"),
    (Gate::H2CContainerProbe, "readinessProbe.httpGet.protocol"),
    (Gate::H2CContainerProbe, "startupProbe.httpGet.protocol"),
];

/// Removes the fields of disabled features. Returns the path and gate of each removed field.
pub fn drop_disabled_fields(pod: &mut k8s::Pod, gates: &Gates) -> Vec<(String, Gate)> {
    pod.spec.as_mut().map(|spec| edit_as_json(spec, |spec| drop_disabled_in_spec(spec, gates))).unwrap_or_default()
}

/// Like [`drop_disabled_fields`], for the spec as JSON.
pub fn drop_disabled_in_spec(spec: &mut Value, gates: &Gates) -> Vec<(String, Gate)> {
    let is_dropped_image = |volume: &&Value| !gates.has(Gate::ImageVolume) && !volume["image"].is_null();
    let images = items(&spec["volumes"]).iter().filter(is_dropped_image);
    let images: BTreeSet<String> = images.map(|volume| text(&volume["name"]).into()).collect();
    let remove_images = |list: Option<&mut Value>| {
        if let Some(Value::Array(list)) = list {
            list.retain(|item| !images.contains(text(&item["name"])));
        }
    };

    let root = ValuePath::Field(&ValuePath::Object, "spec");
    let mut dropped = Vec::new();
    for (gate, field) in SPEC_FIELDS.into_iter().filter(|(gate, _)| !gates.has(*gate)) {
        remove(spec, &root, field, &mut |path| dropped.push((path, gate)));
    }
    remove_images(spec.get_mut("volumes"));

    for list in CONTAINER_LISTS {
        for (index, container) in items_mut(spec.get_mut(list)).iter_mut().enumerate() {
            remove_images(container.get_mut("volumeMounts"));
            for (gate, field) in CONTAINER_FIELDS {
                let is_exempt = match list {
                    "initContainers" => field == "restartPolicy" && container[field] == "Always",
                    // Validation rejects the other fields.
                    "ephemeralContainers" => !matches!(gate, Gate::EnvFiles | Gate::ContainerStopSignals),
                    _ => false,
                };
                if !is_exempt && !gates.has(gate) {
                    let list = ValuePath::Field(&root, list);
                    remove(container, &ValuePath::Item(&list, index), field, &mut |path| dropped.push((path, gate)));
                }
            }
        }
    }
    dropped
}

/// Removes a nested field from the value at `path`, and reports the path of each occurrence.
fn remove(value: &mut Value, path: &ValuePath<'_>, field: &str, report: &mut dyn FnMut(String)) {
    for (index, item) in items_mut(Some(&mut *value)).iter_mut().enumerate() {
        remove(item, &ValuePath::Item(path, index), field, report);
    }

    if let Some((name, rest)) = field.split_once('.') {
        if let Some(child) = value.get_mut(name) {
            remove(child, &ValuePath::Field(path, name), rest, report);
        }
    } else if value.as_object_mut().and_then(|fields| fields.remove(field)).is_some_and(|old| !old.is_null()) {
        report(format!("{path}.{field}"));
    }
}

/// Returns `gates` plus the gates that `old` already uses, so that an update does not drop accepted fields.
pub fn gates_with_used(old: &k8s::Pod, gates: &Gates) -> Gates {
    let mut spec = serde_json::to_value(&old.spec).unwrap_or_default();
    let dropped = drop_disabled_in_spec(&mut spec, gates).into_iter().map(|(_, gate)| gate);
    dropped.chain(values_in_use(old)).fold(*gates, |gates, gate| gates.with(gate, true))
}

/// Returns the gates that the pod needs for particular values of ungated fields.
fn values_in_use(pod: &k8s::Pod) -> impl Iterator<Item = Gate> {
    let empty = k8s::PodSpec::default();
    let spec = pod.spec.as_ref().unwrap_or(&empty);
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut rules = containers.flat_map(|container| container.restart_policy_rules.iter().flatten());
    let mut tolerations = spec.tolerations.iter().flatten();
    let used = [
        (Gate::RestartAllContainersOnContainerExits, rules.any(|rule| rule.action == "RestartAllContainers")),
        (
            Gate::TaintTolerationComparisonOperators,
            tolerations.any(|toleration| matches!(toleration.operator.as_deref(), Some("Lt" | "Gt"))),
        ),
        (Gate::UserNamespacesHostNetworkSupport, spec.host_users == Some(false) && spec.host_network == Some(true)),
    ];
    used.into_iter().filter_map(|(gate, is_used)| is_used.then_some(gate))
}
