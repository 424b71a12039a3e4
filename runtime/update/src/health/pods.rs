//! Derives the health of a pod from its API object.

use serde_json::Value;

use super::PodHealth;

impl PodHealth {
    /// Converts a Pod object. Returns `None` for a pod that a reboot may end for good: one that is terminating, belongs
    /// to a Job or is never restarted.
    pub fn from_object(pod: &Value, is_of_cluster: bool) -> Option<Self> {
        let (metadata, status) = (&pod["metadata"], &pod["status"]);
        let owner = items(&metadata["ownerReferences"]).find(|owner| owner["controller"] == true);
        let (kind, owner) = owner.map_or(("", ""), |owner| (text(&owner["kind"]), text(&owner["name"])));
        if kind == "Job" || pod["spec"]["restartPolicy"] == "Never" || !metadata["deletionTimestamp"].is_null() {
            return None;
        }
        let hash = metadata["labels"]["pod-template-hash"].as_str();
        let deployment = hash.and_then(|hash| owner.strip_suffix(hash)?.strip_suffix('-'));
        let name = match (kind, deployment) {
            // The owner of a mirror pod is the Node.
            ("" | "Node", _) => text(&metadata["name"]).to_owned(),
            // The cluster may replace a pod on another node, unless a DaemonSet owns it.
            _ if is_of_cluster && kind != "DaemonSet" => text(&metadata["name"]).to_owned(),
            ("ReplicaSet", Some(deployment)) => format!("Deployment/{deployment}"),
            _ => format!("{kind}/{owner}"),
        };
        let containers = items(&status["containerStatuses"]).chain(items(&status["initContainerStatuses"]));
        Some(Self {
            name: format!("{}/{name}", text(&metadata["namespace"])),
            is_ready: items(&status["conditions"]).any(|each| each["type"] == "Ready" && each["status"] == "True"),
            has_succeeded: status["phase"] == "Succeeded",
            restarts: containers.filter_map(|container| container["restartCount"].as_u64()).sum(),
            is_of_cluster,
        })
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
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
            "status": {
                "conditions": [{"type": "Ready", "status": "True"}],
                "initContainerStatuses": [{"restartCount": 1}], "containerStatuses": [{"restartCount": 2}],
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
                PodHealth { name: name.into(), is_ready: true, has_succeeded: false, restarts: 3, is_of_cluster };
            assert_eq!(PodHealth::from_object(&pod(kind, owner), is_of_cluster), Some(expected));
        }
    }

    #[test]
    fn finite_pods_are_not_required() {
        let (mut never, mut terminating) = (pod("Node", "n"), pod("Node", "n"));
        never["spec"]["restartPolicy"] = "Never".into();
        terminating["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        for pod in [never, terminating, pod("Job", "backup")] {
            assert_eq!(PodHealth::from_object(&pod, false), None);
        }
    }
}
