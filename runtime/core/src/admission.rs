//! Checks whether a pod's requests fit on the node (RES-08, RES-14).

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::quantity::Quantity;
use crate::scheduling::Taint;
use crate::selector::Labels;
use crate::spec::ResourceList;

/// Name of the fuel resource. Fuel is a per-container limit and is not shared between containers (RES-05).
pub const FUEL: &str = "husk.dev/fuel";

/// The node's resources and scheduling attributes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeState {
    /// `status.allocatable`, or `None` if nothing is limited. `cpu`, `memory`, `ephemeral-storage` and `pods` are
    /// unlimited if not listed. Any other unlisted resource, such as a peripheral, has zero capacity.
    pub allocatable: Option<ResourceList>,
    /// `metadata.labels`.
    pub labels: Labels,
    /// `spec.taints`.
    pub taints: Vec<Taint>,
    /// `spec.unschedulable`.
    pub cordoned: bool,
    /// The node's `kubernetes.io/os`; empty if it admits pods for any OS (POD-10).
    pub os: String,
}

/// A resource of which the node has too little for a pod.
#[derive(Clone, Debug, PartialEq)]
pub struct Insufficient {
    /// Name of the resource.
    pub resource: String,
    /// Amount that the pod requests.
    pub requested: Quantity,
    /// Amount allocated to other pods.
    pub used: Quantity,
    /// Allocatable amount of the node.
    pub capacity: Quantity,
}

/// Returns the resources for which `requests` do not fit, given that `used` is already allocated.
pub fn insufficient(node: &NodeState, used: &ResourceList, requests: &ResourceList) -> Vec<Insufficient> {
    let Some(allocatable) = &node.allocatable else { return Vec::new() };
    let lacking = requests.iter().filter(|(_, amount)| !amount.is_zero()).filter_map(|(resource, requested)| {
        let capacity = capacity(allocatable, resource)?;
        let used = used.get(resource).cloned().unwrap_or_default();
        let fits = used.checked_add(requested).is_some_and(|sum| sum <= capacity);
        (!fits).then(|| Insufficient { resource: resource.clone(), requested: requested.clone(), used, capacity })
    });
    lacking.collect()
}

/// Returns the capacity of a resource, or `None` if it is unlimited.
pub fn capacity(allocatable: &ResourceList, resource: &str) -> Option<Quantity> {
    let native = matches!(resource, "cpu" | "memory" | "ephemeral-storage" | "pods") || resource == FUEL;
    allocatable.get(resource).cloned().or_else(|| (!native).then_some(Quantity::ZERO))
}

impl Insufficient {
    /// Returns the scheduler's reason, such as `Insufficient cpu`.
    pub fn reason(&self) -> String {
        match self.resource.as_str() {
            "pods" => "Too many pods".to_string(),
            resource => format!("Insufficient {resource}"),
        }
    }

    /// Returns the kubelet's status reason, such as `OutOfcpu`.
    pub fn status_reason(&self) -> String {
        format!("OutOf{}", self.resource)
    }

    /// Returns the kubelet's status message, with the amounts (CPU in millicores).
    pub fn message(&self) -> String {
        let amount =
            |quantity: &Quantity| if self.resource == "cpu" { quantity.milli_value() } else { quantity.value() };
        format!(
            "Node didn't have enough resource: {}, requested: {}, used: {}, capacity: {}",
            self.resource,
            amount(&self.requested),
            amount(&self.used),
            amount(&self.capacity)
        )
    }
}

/// Formats the scheduler's message for a single node, such as `0/1 nodes are available: 1 Insufficient cpu.`
pub fn unschedulable(mut reasons: Vec<String>) -> String {
    reasons.sort();
    let counted: Vec<String> = reasons.iter().map(|reason| format!("1 {reason}")).collect();
    format!("0/1 nodes are available: {}.", counted.join(", "))
}

/// Adds `more` to the allocated resources.
pub(crate) fn charge(used: &mut ResourceList, more: &ResourceList) {
    for (resource, amount) in more {
        used.entry(resource.clone()).or_default().add_saturating(amount);
    }
}

/// Subtracts `less` from the allocated resources.
pub(crate) fn release(used: &mut ResourceList, less: &ResourceList) {
    for (resource, amount) in less {
        let left = used.get(resource).and_then(|sum| sum.checked_sub(amount)).filter(|left| left.signum() > 0);
        match left {
            Some(left) => used.insert(resource.clone(), left),
            None => used.remove(resource),
        };
    }
}
