//! Computes the cluster's Node from the node's own, and the patches that keep it up to date (NODE-01).

use std::net::IpAddr;

use husk_api::trial::SIMULATED_CONDITION;
use husk_api::{Gate, view};
use husk_core::admission::FUEL;
use husk_core::quantity::Quantity;
use husk_core::spec::ResourceList;
use serde_json::{Map, Value, json};

use crate::addresses::detected_addresses;
use crate::json::{condition, fields, is_equivalent, items, pick, replacing, text};
use crate::{KUBELET_API_FEATURES, KubeletEndpoint, ReplicaConfig};

/// A condition that the node problem detector sets too, and the end of the node's own message for it.
const READ_ONLY: &str = "ReadonlyFilesystem";
const SIGNATURE: &str = " (reported by Husk)";
/// The key of the label that the RuntimeClass selects, and of the taint that it tolerates.
const RUNTIME: &str = "husk.dev/runtime";
/// Fuel is not shared between containers, but the scheduler places a pod with a fuel limit only on a node that lists
/// it. In thousandths, as the API server validates it, this amount still fits into 64 bits.
const FUEL_CAPACITY: &str = "9P";
const CONDITION_FIELDS: [&str; 4] = ["type", "status", "reason", "message"];

/// Returns the labels. The operating system is not `linux`, which keeps DaemonSets such as kube-proxy away.
pub(super) fn labels(config: &ReplicaConfig, status: &Value) -> Value {
    let mut labels = json!({
        "kubernetes.io/hostname": config.node_name,
        "kubernetes.io/os": "wasi",
        "kubernetes.io/arch": text(&status["nodeInfo"]["architecture"]),
        RUNTIME: "wasm",
    });
    // A label is shorter than the longest name of a Node.
    if config.node_name.len() > 63 {
        labels["kubernetes.io/hostname"] =
            config.node_name.get(..63).unwrap_or_default().trim_end_matches(['-', '.']).into();
    }
    for (key, value) in &config.node_labels {
        labels[key] = value.as_str().into();
    }
    labels
}

/// Returns the Node to create. A node can set taints only at this point.
pub(super) fn registration(config: &ReplicaConfig, status: &Value, now: &str) -> Value {
    let taints = match &config.register_with_taints {
        Some(taints) => serde_json::to_value(taints).unwrap_or_default(),
        None => json!([{"key": RUNTIME, "value": "wasm", "effect": "NoSchedule"}]),
    };
    let mut status = status.clone();
    stamp(&mut status, &Value::Null, now);
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": config.node_name, "labels": labels(config, &status)},
        "spec": {"taints": taints, "providerID": config.provider_id},
        "status": status,
    })
}

/// Returns the status that the cluster should have, without times. `local` is the status of the node's own Node, and
/// `source` is the address from which the node reaches the API server.
pub(super) fn status(
    config: &ReplicaConfig,
    local: &Value,
    reserved: &ResourceList,
    endpoint: Option<KubeletEndpoint>,
    source: Option<IpAddr>,
) -> Value {
    let mut status = pick(local, &["capacity", "nodeInfo"]);
    let remaining = |(resource, amount): (&String, &Value)| {
        let left = || Quantity::parse(text(amount)).ok()?.checked_sub(reserved.get(resource)?);
        let left = left().map(|left| if left.is_negative() { "0".to_owned() } else { left.to_string() });
        (resource.clone(), left.map_or_else(|| amount.clone(), Value::from))
    };
    status["allocatable"] = fields(&local["allocatable"]).map(remaining).collect();
    for list in ["capacity", "allocatable"] {
        if status[list][FUEL].is_null() {
            status[list][FUEL] = FUEL_CAPACITY.into();
        }
    }
    status["conditions"] = items(&local["conditions"]).iter().map(|each| pick(each, &CONDITION_FIELDS)).collect();
    for own in status["conditions"].as_array_mut().into_iter().flatten().filter(|each| each["type"] == READ_ONLY) {
        own["message"] = format!("{}{SIGNATURE}", text(&own["message"])).into();
    }
    status["declaredFeatures"] = declared_features(config).into();
    if let Some(endpoint) = endpoint {
        status["daemonEndpoints"] = json!({"kubeletEndpoint": {"Port": endpoint.port}});
    }
    let addresses = match endpoint.and_then(|endpoint| endpoint.relay_address) {
        Some(relay) => vec![relay],
        None if config.is_relayed => Vec::new(),
        None if !config.node_ip.is_empty() => config.node_ip.clone(),
        None => detected_addresses(view::NodeStatus::new(local), source),
    };
    // There is no `Hostname` address. The API server would prefer it, and can rarely resolve the name of a device.
    if !addresses.is_empty() {
        let entry = |ip: &IpAddr| json!({"type": "InternalIP", "address": ip.to_string()});
        status["addresses"] = addresses.iter().map(entry).collect();
    }
    status
}

/// Returns `status.declaredFeatures`, which must be sorted.
fn declared_features(config: &ReplicaConfig) -> Vec<&'static str> {
    let gated = [Gate::RestartAllContainersOnContainerExits, Gate::UserNamespacesHostNetworkSupport];
    let mut features = vec!["InPlacePodLevelResourcesVerticalScaling", "InPlacePodVerticalScalingInitContainers"];
    features.extend(gated.into_iter().filter(|gate| config.gates.has(*gate)).map(Gate::name));
    features.extend(KUBELET_API_FEATURES);
    features.sort_unstable();
    features
}

/// Returns the strategic merge patch, without times, that changes the status `current` to `desired`, if they differ.
/// The conditions and resources of other writers are preserved.
pub(super) fn patch(desired: &Value, current: &Value) -> Option<Value> {
    let mut patch = Map::new();
    for field in ["capacity", "allocatable"] {
        let amount =
            |list: &Value, resource: &str| Quantity::parse(text(&list[resource])).ok().map(|each| each.nanos());
        let (new, old) = (&desired[field], &current[field]);
        // As in the kubelet, an extended resource is allocatable only while it is in the capacity.
        let is_withdrawn = |resource: &str| resource.contains('/') && current["capacity"][resource].is_null();
        let removed = fields(old).filter(|(resource, _)| is_peripheral(resource) || is_withdrawn(resource));
        let changed = fields(new).chain(removed).filter(|(resource, _)| amount(new, resource) != amount(old, resource));
        let changed: Map<String, Value> =
            changed.map(|(resource, _)| (resource.clone(), new[resource].clone())).collect();
        if !changed.is_empty() {
            patch.insert(field.into(), Value::Object(changed));
        }
    }
    if fields(&desired["nodeInfo"]).any(|(field, value)| !is_equivalent(value, &current["nodeInfo"][field])) {
        patch.insert("nodeInfo".into(), desired["nodeInfo"].clone());
    }
    for field in ["addresses", "daemonEndpoints", "declaredFeatures"] {
        let (new, old) = (&desired[field], &current[field]);
        if !new.is_null() && !is_equivalent(new, old) {
            patch.insert(field.into(), if field == "addresses" { replacing(old, new) } else { new.clone() });
        }
    }
    let differs = |new: &Value| !is_equivalent(new, &pick(condition(current, text(&new["type"])), &CONDITION_FIELDS));
    let mut conditions = items(&desired["conditions"]).to_vec();
    // The node omits this condition while its disk works, and a patch would leave it in the cluster.
    if text(&condition(current, READ_ONLY)["message"]).ends_with(SIGNATURE) && condition(desired, READ_ONLY).is_null() {
        let message = "the data directory is writable";
        conditions.push(
            json!({"type": READ_ONLY, "status": "False", "reason": "FilesystemIsNotReadOnly", "message": message}),
        );
    }
    if condition(current, SIMULATED_CONDITION)["status"] == "True" && condition(desired, SIMULATED_CONDITION).is_null()
    {
        let message = "no peripheral is simulated";
        conditions
            .push(json!({"type": SIMULATED_CONDITION, "status": "False", "reason": "Hardware", "message": message}));
    }
    if conditions.iter().any(differs) {
        patch.insert("conditions".into(), conditions.into());
    }
    (!patch.is_empty()).then_some(Value::Object(patch))
}

fn is_peripheral(resource: &str) -> bool {
    resource.split_once('/').is_some_and(|(domain, _)| domain == "husk.dev" || domain.ends_with(".husk.dev"))
}

/// Adds the times to the conditions of a status or a patch. `current` is the status in the cluster.
pub(super) fn stamp(status: &mut Value, current: &Value, now: &str) {
    for new in status.get_mut("conditions").and_then(Value::as_array_mut).into_iter().flatten() {
        if condition(current, text(&new["type"]))["status"] != new["status"] {
            new["lastTransitionTime"] = now.into();
        }
        new["lastHeartbeatTime"] = now.into();
    }
}
