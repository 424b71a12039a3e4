//! The health of a pod, which a system or settings on trial must preserve.

use husk_api::health::{Activity, Observation};
use husk_api::replica::is_replica;
use husk_api::trial::WORKING_CONDITION;
use husk_api::view;
use husk_update::PodHealth;
use serde_json::Value;

/// Returns the health of a Pod object, unless a reboot may end the pod for good: it is terminating, belongs to a Job
/// or is never restarted.
pub fn pod_health(pod: &Value) -> Option<PodHealth> {
    health(view::Pod::new(pod), is_replica(pod))
}

fn health(pod: view::Pod<'_>, is_of_cluster: bool) -> Option<PodHealth> {
    let meta = pod.meta();
    let owner = meta.controller().unwrap_or_default();
    if owner.kind() == "Job" || pod.spec().restart_policy() == "Never" || meta.is_terminating() {
        return None;
    }

    let hash = meta.labels().get("pod-template-hash");
    let deployment = hash.and_then(|hash| owner.name().strip_suffix(hash)?.strip_suffix('-'));
    let name = match (owner.kind(), deployment) {
        // The owner of a mirror pod is the Node.
        ("" | "Node", _) => meta.name().to_owned(),
        // The cluster may replace a pod on another node, unless a DaemonSet owns it.
        (kind, _) if is_of_cluster && kind != "DaemonSet" => meta.name().to_owned(),
        ("ReplicaSet", Some(deployment)) => format!("Deployment/{deployment}"),
        (kind, _) => format!("{kind}/{}", owner.name()),
    };

    let seen = Observation::new(pod.into(), &[]);
    let duties = pod.status().condition(WORKING_CONDITION).filter(|it| it.status() == "False");
    Some(PodHealth {
        name: format!("{}/{name}", meta.namespace()),
        is_ready: seen.activity == Activity::Ready,
        has_succeeded: pod.status().phase() == "Succeeded",
        failing_duties: duties.map(|it| it.message().to_owned()),
        restarts: seen.restarts,
        is_of_cluster,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(kind: &str, owner: &str) -> Value {
        json!({
            "metadata": {
                "namespace": "plant", "name": "web-5d-x", "labels": {"pod-template-hash": "5d"},
                "ownerReferences": [{"kind": kind, "name": owner, "controller": true}],
            },
            "spec": {"initContainers": [{"name": "setup"}], "containers": [{"name": "app"}]},
            "status": {
                "conditions": [{"type": "Ready", "status": "True"}],
                "initContainerStatuses": [{"name": "setup", "restartCount": 1}],
                "containerStatuses": [{"name": "app", "restartCount": 2}],
            },
        })
    }

    #[test]
    fn replaceable_pods_are_named_after_workload() {
        for (kind, owner, is_of_cluster, name) in [
            ("Node", "pump-3", false, "plant/web-5d-x"),
            ("ReplicaSet", "web-5d", false, "plant/Deployment/web"),
            ("ReplicaSet", "web-5d", true, "plant/web-5d-x"),
            ("DaemonSet", "web", false, "plant/DaemonSet/web"),
            ("DaemonSet", "web", true, "plant/DaemonSet/web"),
        ] {
            let expected =
                PodHealth { name: name.into(), is_ready: true, restarts: 3, is_of_cluster, ..PodHealth::default() };
            assert_eq!(health(view::Pod::new(&pod(kind, owner)), is_of_cluster), Some(expected));
        }
    }

    #[test]
    fn finite_pods_are_not_required() {
        let (mut never, mut terminating) = (pod("Node", "n"), pod("Node", "n"));
        never["spec"]["restartPolicy"] = "Never".into();
        terminating["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        for pod in [never, terminating, pod("Job", "backup")] {
            assert_eq!(pod_health(&pod), None);
        }
    }
}
