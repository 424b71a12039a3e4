//! One revision of a DaemonSet, and the pods that its controller creates from it.

use std::time::Duration;

use husk_api::json::merge_patch;
use husk_api::{from_json, node_demand, trial, view};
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
    pub(super) fn view(&self) -> view::DaemonSet<'_> {
        view::DaemonSet::new(&self.set)
    }

    pub(super) fn pod_template(&self) -> view::PodTemplateSpec<'_> {
        pod_template(&self.set)
    }

    pub(super) fn pod_spec(&self) -> view::PodSpec<'_> {
        self.pod_template().spec()
    }

    pub(super) fn name(&self) -> &str {
        self.view().meta().name()
    }

    pub(super) fn namespace(&self) -> &str {
        self.view().meta().namespace()
    }

    pub(super) fn uid(&self) -> &str {
        self.view().meta().uid()
    }

    /// Returns a label selector that matches at least the DaemonSet's pods.
    pub(super) fn selector(&self) -> String {
        let labels = self.view().spec().selector().match_labels();
        Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}"))).join(",")
    }

    /// Returns the time for which a pod must stay ready to pass the trial on its node, if it has one.
    pub(super) fn trial_time(&self) -> Option<Duration> {
        trial::policy(self.pod_template().meta()).map(|policy| policy.settle)
    }

    /// Returns the time for which a pod must stay ready before its node is done.
    pub(super) fn ready_time(&self) -> Duration {
        let minimum = self.view().spec().min_ready_seconds().map(seconds);
        self.trial_time().max(minimum).unwrap_or(DEFAULT_READY_TIME)
    }

    /// Returns the time after a revert within which a node of release 0.5.0 may find that the old version fails too.
    pub(super) fn verdict_time(&self) -> Duration {
        let grace = self.pod_spec().termination_grace_period_seconds().map(seconds).unwrap_or_default();
        let deadline = trial::policy(self.pod_template().meta()).map(|policy| policy.deadline).unwrap_or_default();
        grace.min(MAX_VERDICT_STEP) + deadline.min(MAX_VERDICT_STEP)
    }

    /// Returns whether a node matches the selector and the affinity. Otherwise the controller deletes its pod.
    pub(super) fn selects(&self, node: &Node) -> bool {
        let spec = self.pod_spec();
        let placement = PodSpec {
            node_selector: from_json(&spec.node_selector().json().tree()).ok(),
            affinity: from_json(&spec.affinity().json().tree()).ok(),
            ..PodSpec::default()
        };

        let labels = from_json(&node.view().meta().labels().json().tree()).unwrap_or_default();
        ["", node.name()].contains(&spec.node_name())
            && node_demand(&placement).matches(node.name(), &labels).unwrap_or(false)
    }

    /// Returns whether the controller creates a pod for a node while that is online.
    pub(super) fn admits(&self, node: &Node) -> bool {
        self.selects(node) && self.blocking_taint(node).is_none()
    }

    /// Returns the key of a lasting taint under which a node keeps its pod, but would get no new one.
    pub(super) fn blocking_taint<'a>(&self, node: &'a Node) -> Option<&'a str> {
        let tolerations = self.tolerations();
        let is_tolerated = |taint| tolerations.iter().any(|it| tolerates(view::Toleration::new(it), taint));

        let taints = node.view().spec().taints();
        taints
            .filter(|taint| taint.effect() != "PreferNoSchedule" && !is_tolerated(*taint))
            .map(|taint| taint.key())
            .find(|key| !OUTAGE_TAINTS.contains(key))
    }

    /// Returns the pod that the controller would create for a node.
    pub(super) fn pod(&self, node: &str) -> Value {
        let template = self.pod_template();
        let generation = self.view().meta().annotations().get("deprecated.daemonset.template.generation");
        let mut labels = template.meta().labels().json().to_value();
        merge_patch(&mut labels, &json!({REVISION: self.revision, "pod-template-generation": generation}));

        // The copy keeps the fields of later Kubernetes versions.
        let mut spec = template.spec().to_value();
        let terms = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]);
        let affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
        merge_patch(&mut spec, &json!({"tolerations": self.tolerations(), "affinity": {"nodeAffinity": affinity}}));

        let owner = json!({
            "apiVersion": "apps/v1", "kind": "DaemonSet", "name": self.name(), "uid": self.uid(),
            "controller": true, "blockOwnerDeletion": true,
        });
        let metadata = json!({
            "generateName": format!("{}-", self.name()),
            "labels": labels,
            "annotations": template.meta().annotations().json().to_value(),
            "finalizers": template.meta().finalizers().json().to_value(),
            "ownerReferences": [owner],
        });
        json!({"metadata": metadata, "spec": spec})
    }

    /// Returns the template's tolerations with those that the controller adds.
    fn tolerations(&self) -> Vec<Value> {
        let spec = self.pod_spec();
        let network = (spec.host_network() == Some(true)).then_some("node.kubernetes.io/network-unavailable");
        let no_schedule = TOLERATED_TAINTS.into_iter().chain(network).map(|key| (key, "NoSchedule"));

        let mut all = Vec::from_iter(spec.tolerations().map(view::Toleration::to_value));
        for (key, effect) in OUTAGE_TAINTS.into_iter().map(|key| (key, "NoExecute")).chain(no_schedule) {
            let added = json!({"key": key, "operator": "Exists", "effect": effect});
            let is_same =
                |own: view::Toleration<'_>| [own.key(), own.operator(), own.effect()] == [key, "Exists", effect];

            match all.iter_mut().find(|own| is_same(view::Toleration::new(own))) {
                Some(own) => *own = added,
                None => all.push(added),
            }
        }
        all
    }
}

/// Returns the pod template of a DaemonSet.
pub(super) fn pod_template(set: &Value) -> view::PodTemplateSpec<'_> {
    view::DaemonSet::new(set).spec().template()
}

/// Returns whether the controller has observed a DaemonSet's current spec.
pub(super) fn is_observed(set: &Value) -> bool {
    let set = view::DaemonSet::new(set);
    set.status().observed_generation() == set.meta().generation()
}

fn tolerates(toleration: view::Toleration<'_>, taint: view::Taint<'_>) -> bool {
    ["", taint.key()].contains(&toleration.key())
        && ["", taint.effect()].contains(&toleration.effect())
        && (toleration.operator() == "Exists" || toleration.value() == taint.value())
}

fn seconds(count: i64) -> Duration {
    Duration::from_secs(count.try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_keeps_unknown_fields() {
        let spec = json!({"later": 1, "affinity": {"later": 2}, "tolerations": [{"key": "a", "later": 3}]});
        let template = Template { set: json!({"spec": {"template": {"spec": spec}}}), revision: "v2".into() };
        let pod = template.pod("pump");

        for (number, pointer) in (1..).zip(["/spec/later", "/spec/affinity/later", "/spec/tolerations/0/later"]) {
            assert_eq!(pod.pointer(pointer), Some(&json!(number)), "{pointer}");
        }
        assert_eq!(crate::fleet::pod::Pod::new(pod).node(), "pump");
    }
}
