//! Decides whether a DaemonSet belongs on the node, and builds its pod.

use husk_core::scheduling::{Taint, first_untolerated};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, Pod, Toleration};
use serde_json::json;

use crate::sets::revisions::REVISION_LABEL;
use crate::template::pod_from_template;
use crate::{Kind, Write};

/// Annotation in which the API server counts the changes of the template.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// The taints below `node.kubernetes.io/` that every daemon pod tolerates.
const TOLERATED: [(&str, &str); 6] = [
    ("not-ready", "NoExecute"),
    ("unreachable", "NoExecute"),
    ("disk-pressure", "NoSchedule"),
    ("memory-pressure", "NoSchedule"),
    ("pid-pressure", "NoSchedule"),
    ("unschedulable", "NoSchedule"),
];

/// The relation of a DaemonSet to the node.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fit {
    /// The node needs a pod.
    Run,
    /// A `NoSchedule` taint prevents a new pod, but an existing one stays.
    Keep,
    /// The node must not have a pod.
    Remove,
}

/// Returns whether the template's `nodeName`, `nodeSelector` and required node affinity match the node.
pub(super) fn selects(set: &DaemonSet, node: &Node) -> bool {
    let Some(spec) = &set.spec.template.spec else { return false };
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let labels = node.metadata.labels.clone().unwrap_or_default();
    let is_named = spec.node_name.as_deref().is_none_or(|wanted| wanted.is_empty() || wanted == name);
    is_named && husk_api::node_demand(spec).matches(name, &labels).unwrap_or(false)
}

pub(super) fn fit(set: &DaemonSet, node: &Node) -> Fit {
    if !selects(set, node) {
        return Fit::Remove;
    }
    let tolerations: Vec<_> = tolerations(set).iter().map(husk_api::toleration).collect();
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let mut taints: Vec<Taint> = taints.map(husk_api::taint).collect();
    if first_untolerated(&taints, &tolerations).is_none() {
        return Fit::Run;
    }
    taints.retain(|taint| taint.effect == "NoExecute");
    if first_untolerated(&taints, &tolerations).is_none() { Fit::Keep } else { Fit::Remove }
}

/// Returns the creation of the pod for the revision with the given hash.
pub(super) fn create(set: &DaemonSet, node: &Node, hash: &str) -> Write {
    let mut pod = pod_from_template(&set.spec.template, Kind::of::<DaemonSet>(), &set.metadata);
    pod["metadata"]["labels"][REVISION_LABEL] = hash.into();
    if let Some(generation) = set.metadata.annotations.as_ref().and_then(|all| all.get(TEMPLATE_GENERATION)) {
        pod["metadata"]["labels"]["pod-template-generation"] = generation.as_str().into();
    }
    pod["spec"]["tolerations"] = json!(tolerations(set));
    let this_node = json!({"key": "metadata.name", "operator": "In", "values": [node.metadata.name]});
    pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
        json!({"nodeSelectorTerms": [{"matchFields": [this_node]}]});
    Write::Create { kind: Kind::of::<Pod>(), object: pod }
}

/// Returns the tolerations of the template together with those that upstream adds.
fn tolerations(set: &DaemonSet) -> Vec<Toleration> {
    let spec = set.spec.template.spec.as_ref();
    let mut all = spec.and_then(|spec| spec.tolerations.clone()).unwrap_or_default();
    let uses_host_network = spec.is_some_and(|spec| spec.host_network == Some(true));
    for (name, effect) in
        TOLERATED.into_iter().chain(uses_host_network.then_some(("network-unavailable", "NoSchedule")))
    {
        let added = Toleration {
            key: Some(format!("node.kubernetes.io/{name}")),
            operator: Some("Exists".into()),
            effect: Some(effect.into()),
            ..Toleration::default()
        };
        all.retain(|own| (&own.key, &own.operator, &own.effect) != (&added.key, &added.operator, &added.effect));
        all.push(added);
    }
    all
}
