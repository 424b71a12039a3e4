//! The checks that a cluster's pod must pass before it gets a replica. The node checks resources and ports afterwards.

use std::collections::BTreeMap;

use husk_api::k8s::{Pod, PodSpec};
use husk_api::{FieldError, view};
use husk_core::scheduling::{Taint, Toleration, first_untolerated};
use serde_json::Value;

use crate::json::{pick, uid_of};
use crate::report::status::Refusal;

/// Decodes a pod. One that Husk cannot run stays pending, because its controller would replace a failed one at once.
pub(super) fn decode(pod: &Value) -> Result<Pod, Refusal> {
    let undecodable = |why: String| {
        let message = format!("The pod cannot be decoded: {why}; correct the field, or upgrade Husk on this node");
        Refusal::pending("UndecodablePod", message)
    };
    let pod = pick(pod, &["apiVersion", "kind", "metadata", "spec"]);
    // The uid names the pod's directory.
    if uid_of(&pod).is_empty() || !uid_of(&pod).bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Err(undecodable("metadata.uid: not a UUID".into()));
    }
    let reading =
        husk_api::read_pod(&pod).map_err(|problem| undecodable(format!("{}: {}", problem.path, problem.message)))?;
    if let Some(error) = reading.unsupported.first() {
        return Err(unsupported(error));
    }
    let decoded: Pod = husk_api::from_json(&pod).map_err(|error| undecodable(error.to_string()))?;
    if decoded.spec.as_ref().is_none_or(|spec| spec.containers.is_empty()) {
        return Err(undecodable("spec.containers: the list is empty".into()));
    }
    Ok(decoded)
}

/// Returns the refusal of a pod that has this field.
pub(super) fn unsupported(FieldError { field, detail, .. }: &FieldError) -> Refusal {
    let message = format!("Husk does not support {field}: {detail}; remove it, or run the pod on another node");
    Refusal::pending("UnsupportedPod", message)
}

/// Checks a pod against the labels and the `NoExecute` taints of the cluster's Node, with the kubelet's messages.
pub(super) fn check_node(pod: &Pod, node_name: &str, node: &Value) -> Result<(), Refusal> {
    let node = view::Node::new(node);
    let Some(spec) = &pod.spec else { return Ok(()) };
    let labels: BTreeMap<String, String> =
        node.meta().labels().iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    if !husk_api::node_demand(spec).matches(node_name, &labels).unwrap_or(false) {
        let message = "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector";
        return Err(Refusal::rejected("NodeAffinity", message));
    }
    if !tolerates(spec, node, "NoExecute") {
        let message = "Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate";
        return Err(Refusal::rejected("TaintToleration", message));
    }
    Ok(())
}

/// Returns whether a pod tolerates each taint of the node that has this effect.
pub(super) fn tolerates(spec: &PodSpec, node: view::Node<'_>, effect: &str) -> bool {
    let taints: Vec<Taint> = node.spec().taints().filter(|taint| taint.effect() == effect).map(core_taint).collect();
    let tolerations: Vec<Toleration> = spec.tolerations.iter().flatten().map(husk_api::toleration).collect();
    first_untolerated(&taints, &tolerations).is_none()
}

fn core_taint(taint: view::Taint<'_>) -> Taint {
    Taint { key: taint.key().to_owned(), value: taint.value().to_owned(), effect: taint.effect().to_owned() }
}
