//! One revision of a DaemonSet, and the pods that its controller creates from it.

use std::time::Duration;

use husk_api::internal::json::{items, name, text, uid};
use husk_api::internal::{trial, view};
use husk_api::{from_json, node_demand};
use k8s_openapi::api::core::v1::PodSpec;
use serde_json::{Value, json};

use crate::fleet::node::Node;
use crate::fleet::pod::REVISION;

/// The taints of a node that is offline or not ready. A DaemonSet's pods tolerate only their effect `NoExecute`.
const OUTAGE_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
/// The `NoSchedule` taints that the pods of every DaemonSet tolerate.
const TOLERATED_TAINTS: [&str; 4] = [
    "node.kubernetes.io/disk-pressure",
    "node.kubernetes.io/memory-pressure",
    "node.kubernetes.io/pid-pressure",
    "node.kubernetes.io/unschedulable",
];
/// Time for which a pod must stay ready if the DaemonSet has neither a trial nor `minReadySeconds`.
const DEFAULT_READY_TIME: Duration = Duration::from_secs(60);
/// Maximum time that is allowed for a reverted pod to stop, and again for the restored one to work.
const MAX_VERDICT_STEP: Duration = Duration::from_secs(30);

pub(super) struct Template {
    /// The DaemonSet at the start of the rollout.
    pub(super) set: Value,
    /// The controller's hash of the template.
    pub(super) revision: String,
}

impl Template {
    pub(super) fn name(&self) -> &str {
        name(&self.set)
    }

    pub(super) fn namespace(&self) -> &str {
        text(&self.set["metadata"]["namespace"])
    }

    /// Returns a label selector that matches at least the DaemonSet's pods.
    pub(super) fn selector(&self) -> String {
        let labels = self.set["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten();
        Vec::from_iter(labels.map(|(key, value)| format!("{key}={}", text(value)))).join(",")
    }

    /// Returns the time for which a pod must stay ready to pass the trial on its node, if it has one.
    pub(super) fn trial_time(&self) -> Option<Duration> {
        trial::policy(view::meta(&self.set["spec"]["template"])).map(|policy| policy.settle)
    }

    /// Returns the time for which a pod must stay ready before its node is done.
    pub(super) fn ready_time(&self) -> Duration {
        let minimum = self.set["spec"]["minReadySeconds"].as_u64().map(Duration::from_secs);
        self.trial_time().max(minimum).unwrap_or(DEFAULT_READY_TIME)
    }

    /// Returns the time after a revert within which the node may find that the old version fails too.
    pub(super) fn verdict_time(&self) -> Duration {
        let template = &self.set["spec"]["template"];
        let grace = Duration::from_secs(template["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(0));
        let deadline = trial::policy(view::meta(template)).map(|policy| policy.deadline).unwrap_or_default();
        grace.min(MAX_VERDICT_STEP) + deadline.min(MAX_VERDICT_STEP)
    }

    /// Returns whether a node matches the selector and the affinity. Otherwise the controller deletes its pod.
    pub(super) fn selects(&self, node: &Node) -> bool {
        let spec = &self.set["spec"]["template"]["spec"];
        let placement = PodSpec {
            node_selector: from_json(&spec["nodeSelector"]).ok(),
            affinity: from_json(&spec["affinity"]).ok(),
            ..PodSpec::default()
        };

        let labels = from_json(&node.0["metadata"]["labels"]).unwrap_or_default();
        ["", node.name()].contains(&text(&spec["nodeName"]))
            && node_demand(&placement).matches(node.name(), &labels).unwrap_or(false)
    }

    /// Returns whether the controller creates a pod for a node while that is online.
    pub(super) fn admits(&self, node: &Node) -> bool {
        self.selects(node) && self.blocking_taint(node).is_none()
    }

    /// Returns the key of a lasting taint under which a node keeps its pod, but would get no new one.
    pub(super) fn blocking_taint<'a>(&self, node: &'a Node) -> Option<&'a str> {
        let tolerations = self.tolerations();

        items(&node.0["spec"]["taints"])
            .iter()
            .filter(|taint| taint["effect"] != "PreferNoSchedule" && !tolerations.iter().any(|it| tolerates(it, taint)))
            .map(|taint| text(&taint["key"]))
            .find(|key| !OUTAGE_TAINTS.contains(key))
    }

    /// Returns the pod that the controller would create for a node.
    pub(super) fn pod(&self, node: &str) -> Value {
        let template = &self.set["spec"]["template"];
        let mut labels = template["metadata"]["labels"].clone();
        labels[REVISION] = self.revision.as_str().into();
        if let Some(generation) = self.set["metadata"]["annotations"].get("deprecated.daemonset.template.generation") {
            labels["pod-template-generation"] = generation.clone();
        }

        let mut spec = template["spec"].clone();
        spec["tolerations"] = self.tolerations().into();
        spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = json!({
            "nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}],
        });

        let owner = json!({
            "apiVersion": "apps/v1", "kind": "DaemonSet", "name": self.name(), "uid": uid(&self.set),
            "controller": true, "blockOwnerDeletion": true,
        });
        let metadata = json!({
            "generateName": format!("{}-", self.name()),
            "labels": labels,
            "annotations": template["metadata"]["annotations"],
            "finalizers": template["metadata"]["finalizers"],
            "ownerReferences": [owner],
        });
        json!({"metadata": metadata, "spec": spec})
    }

    /// Returns the template's tolerations with those that the controller adds.
    fn tolerations(&self) -> Vec<Value> {
        let spec = &self.set["spec"]["template"]["spec"];
        let network = (spec["hostNetwork"] == true).then_some("node.kubernetes.io/network-unavailable");
        let no_schedule = TOLERATED_TAINTS.into_iter().chain(network).map(|key| (key, "NoSchedule"));

        let mut all = items(&spec["tolerations"]).to_vec();
        for (key, effect) in OUTAGE_TAINTS.into_iter().map(|key| (key, "NoExecute")).chain(no_schedule) {
            let added = json!({"key": key, "operator": "Exists", "effect": effect});
            match all.iter_mut().find(|own| own["key"] == key && own["operator"] == "Exists" && own["effect"] == effect)
            {
                Some(own) => *own = added,
                None => all.push(added),
            }
        }
        all
    }
}

fn tolerates(toleration: &Value, taint: &Value) -> bool {
    let covers = |field: &str| text(&toleration[field]).is_empty() || toleration[field] == taint[field];
    covers("key") && covers("effect") && (toleration["operator"] == "Exists" || toleration["value"] == taint["value"])
}
