//! The conditions under which a volume can serve a claim.

use husk_core::selector::Labels;
use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::Value;

use super::{capacity_bytes, class_name, requested_bytes};
use crate::{from_json, label_selector, node_demand};

/// Returns the reason why a volume cannot serve a claim, or `None` if it can.
///
/// If the volume's `claimRef` names the claim, the class and the selector are not compared. If the claim's `volumeName`
/// names the volume, the selector is not compared.
pub fn mismatch(claim: &Value, volume: &Value) -> Option<&'static str> {
    let (wanted, offered) = (&claim["spec"], &volume["spec"]);
    let is_reserved = offered["claimRef"]["name"].as_str().is_some_and(|name| claim["metadata"]["name"] == name);
    let is_named = wanted["volumeName"].as_str().is_some_and(|name| volume["metadata"]["name"] == name);
    let is_block = |spec: &Value| spec["volumeMode"] == "Block";
    let has_mode = |mode: &Value| offered["accessModes"].as_array().is_some_and(|modes| modes.contains(mode));
    if !volume["metadata"]["deletionTimestamp"].is_null() {
        Some("the volume is marked for deletion")
    } else if capacity_bytes(volume) < requested_bytes(claim) {
        Some("requested PV is too small")
    } else if !is_reserved && class_name(volume).unwrap_or_default() != class_name(claim).unwrap_or_default() {
        Some("storageClassName does not match")
    } else if is_block(wanted) != is_block(offered) {
        Some("incompatible volumeMode")
    } else if !wanted["accessModes"].as_array().into_iter().flatten().all(has_mode) {
        Some("incompatible accessMode")
    } else if !is_reserved && !is_named && !selects(&wanted["selector"], &volume["metadata"]["labels"]) {
        Some("the selector does not match the volume's labels")
    } else {
        None
    }
}

fn selects(selector: &Value, labels: &Value) -> bool {
    if selector.is_null() {
        return true;
    }
    let selector = from_json::<LabelSelector>(selector).ok().and_then(|selector| label_selector(Some(&selector)).ok());
    selector.is_some_and(|selector| selector.matches(&labels_of(labels)))
}

/// Returns whether a volume's node affinity admits a node.
pub fn admits_node(volume: &Value, node: &Value) -> bool {
    let Ok(required) = from_json::<k8s::NodeSelector>(&volume["spec"]["nodeAffinity"]["required"]) else { return true };
    let node_affinity =
        k8s::NodeAffinity { required_during_scheduling_ignored_during_execution: Some(required), ..Default::default() };
    let affinity = k8s::Affinity { node_affinity: Some(node_affinity), ..Default::default() };
    let demand = node_demand(&k8s::PodSpec { affinity: Some(affinity), ..Default::default() });
    let name = node["metadata"]["name"].as_str().unwrap_or_default();
    demand.matches(name, &labels_of(&node["metadata"]["labels"])).unwrap_or(false)
}

fn labels_of(labels: &Value) -> Labels {
    let pairs = labels.as_object().into_iter().flatten();
    pairs.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}
