//! The conditions under which a volume can serve a claim.

use husk_core::selector::Labels;
use k8s_openapi::api::core::v1 as k8s;
use serde_json::Value;

use super::{capacity_bytes, class_name, requested_bytes};
use crate::placement::selector;
use crate::{from_json, node_demand, view};

/// Returns the reason why a volume cannot serve a claim, or `None` if it can.
///
/// If the volume's `claimRef` names the claim, the class and the selector are not compared. If the claim's `volumeName`
/// names the volume, the selector is not compared.
pub fn mismatch(claim: &Value, volume: &Value) -> Option<&'static str> {
    let wanted = view::PersistentVolumeClaim::new(claim).spec();
    let offered = view::PersistentVolume::new(volume).spec();
    let refers_to = |name: &str, object: &Value| !name.is_empty() && view::meta(object).name() == name;
    let is_reserved = refers_to(offered.claim_ref().name(), claim);
    let is_named = refers_to(wanted.volume_name(), volume);

    if view::meta(volume).is_terminating() {
        Some("the volume is marked for deletion")
    } else if capacity_bytes(volume) < requested_bytes(claim) {
        Some("requested PV is too small")
    } else if !is_reserved && class_name(volume).unwrap_or_default() != class_name(claim).unwrap_or_default() {
        Some("storageClassName does not match")
    } else if (wanted.volume_mode() == "Block") != (offered.volume_mode() == "Block") {
        Some("incompatible volumeMode")
    } else if !wanted.access_modes().all(|mode| offered.access_modes().contains(mode)) {
        Some("incompatible accessMode")
    } else if !is_reserved && !is_named && !selects(wanted.selector(), volume) {
        Some("the selector does not match the volume's labels")
    } else {
        None
    }
}

fn selects(written: view::LabelSelector<'_>, volume: &Value) -> bool {
    !written.is_set() || selector(written).is_ok_and(|selector| selector.matches(&labels(volume)))
}

/// Returns whether a volume's node affinity admits a node.
pub fn admits_node(volume: &Value, node: &Value) -> bool {
    let Ok(required) = from_json::<k8s::NodeSelector>(&volume["spec"]["nodeAffinity"]["required"]) else { return true };
    let node_affinity =
        k8s::NodeAffinity { required_during_scheduling_ignored_during_execution: Some(required), ..Default::default() };
    let affinity = k8s::Affinity { node_affinity: Some(node_affinity), ..Default::default() };
    let demand = node_demand(&k8s::PodSpec { affinity: Some(affinity), ..Default::default() });
    demand.matches(view::meta(node).name(), &labels(node)).unwrap_or(false)
}

fn labels(object: &Value) -> Labels {
    view::meta(object).labels().iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}
