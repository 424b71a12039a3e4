//! Reads a held pod's workload, to distinguish a blocked rollout from a real deletion.
//!
//! The node never sees a successor that the scheduler cannot place, or that admission rejects.

use husk_api::k8s::Pod;
use husk_api::{trial, view};
use serde_json::{Value, json};

use crate::context::Context;
use crate::json::pick;
use crate::replica::admission;
use crate::{Error, encode};

const REVISION: &str = "deployment.kubernetes.io/revision";
/// The taints that reflect the node's conditions. They end without an operator, so they never stop a held pod.
const CONDITION_TAINTS: [&str; 6] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
    "node.kubernetes.io/network-unavailable",
    "node.kubernetes.io/memory-pressure",
    "node.kubernetes.io/disk-pressure",
    "node.kubernetes.io/pid-pressure",
];
/// The taint of a cordoned node.
const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// Returns the DaemonSet, StatefulSet or Deployment of a pod, or null if it has none.
pub(super) async fn read(context: &Context, pod: &Value) -> Result<Value, Error> {
    match trial::owner(view::meta(pod)) {
        Some([kind @ ("DaemonSet" | "StatefulSet" | "Deployment"), name]) => get(context, pod, kind, name).await,
        _ => Ok(Value::Null),
    }
}

/// Returns whether the workload of a held replica still lacks the pod that replaces it.
pub(super) async fn is_rollout_blocked(context: &Context, held: &Value) -> Result<bool, Error> {
    let owner = read(context, held).await?;
    let Some(node) = context.node.borrow().clone() else { return Ok(owner.is_object()) };
    let is_wanted = wants_pod(&owner, held, &context.config.node_name, &node);
    if !is_wanted || view::Object::new(&owner).kind() != "Deployment" {
        return Ok(is_wanted);
    }

    // Without a newer revision, the Deployment was scaled down.
    let name = view::meta(held).controller().unwrap_or_default().name();
    let set = get(context, held, "ReplicaSet", name).await?;
    Ok(view::meta(&set).annotations().get(REVISION) != view::meta(&owner).annotations().get(REVISION))
}

async fn get(context: &Context, pod: &Value, kind: &str, name: &str) -> Result<Value, Error> {
    let namespace = encode(view::meta(pod).namespace());
    let path = format!("/apis/apps/v1/namespaces/{namespace}/{}s/{}", kind.to_ascii_lowercase(), encode(name));

    match context.client.get(&path).await {
        Err(error) if error.is_not_found() => Ok(Value::Null),
        result => result,
    }
}

fn wants_pod(owner: &Value, held: &Value, node_name: &str, node: &Value) -> bool {
    let held = view::Pod::new(held);
    let kind = view::Object::new(owner).kind();
    // The other kinds have their template and their counts in the same fields.
    let set = view::StatefulSet::new(owner);
    let replicas = set.spec().replicas().unwrap_or(0);
    let lacks_pod = set.status().ready_replicas().unwrap_or(0) < replicas;

    let is_wanted = match kind {
        "DaemonSet" => true,
        "StatefulSet" => {
            let first = set.spec().ordinals().start().unwrap_or(0);
            let ordinal = held.meta().name().rsplit('-').next().and_then(|it| it.parse().ok());
            lacks_pod && ordinal.is_some_and(|ordinal| (first..first.saturating_add(replicas)).contains(&ordinal))
        }
        _ => lacks_pod,
    };
    is_wanted && !set.meta().is_terminating() && fits(kind, set.spec().template().spec(), held, node_name, node)
}

/// Returns whether the name, the labels and the taints of this node allow a new pod from the template of a workload.
fn fits(kind: &str, template: view::PodSpec<'_>, held: view::Pod<'_>, node_name: &str, node: &Value) -> bool {
    let tolerate = |key| json!({"key": key, "operator": "Exists"});
    let mut tolerations = Vec::from(CONDITION_TAINTS.map(tolerate));
    tolerations.extend(template.tolerations().map(view::Toleration::to_value));
    if kind == "DaemonSet" {
        // Its controller selects the nodes before admission can add a toleration.
        tolerations.push(tolerate(CORDON_TAINT));
    } else {
        // Admission may have added any of these, for example from the RuntimeClass, and would do so again.
        tolerations.extend(held.spec().tolerations().map(view::Toleration::to_value));
    }

    let mut spec = pick(&template.json().tree(), &["nodeSelector", "affinity", "containers"]);
    spec["tolerations"] = tolerations.into();
    let pod: Pod = husk_api::from_json(&json!({"spec": spec})).unwrap_or_default();

    // A pod that names its node bypasses the scheduler, but a DaemonSet's controller checks the taints itself.
    let is_bound = !template.node_name().is_empty();
    let is_schedulable = (is_bound && kind != "DaemonSet")
        || pod.spec.as_ref().is_none_or(|spec| admission::tolerates(spec, view::Node::new(node), "NoSchedule"));

    (!is_bound || template.node_name() == node_name)
        && is_schedulable
        && admission::check_node(&pod, node_name, node).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_owner_that_lacks_this_pod_holds_it() {
        let held = json!({"metadata": {"name": "db-1"}});
        let node = json!({"metadata": {"labels": {"site": "a"}}});
        let daemon_set = |mut spec: Value| {
            spec["containers"] = json!([]);
            json!({"kind": "DaemonSet", "spec": {"template": {"spec": spec}}})
        };
        let scaled = |kind: &str, replicas: u32, ready: u32| json!({"kind": kind, "spec": {"replicas": replicas}, "status": {"readyReplicas": ready}});

        for (owner, expected) in [
            (Value::Null, false),
            (daemon_set(json!({"nodeSelector": {"site": "a"}})), true),
            (daemon_set(json!({"nodeSelector": {"site": "b"}})), false),
            (daemon_set(json!({"nodeName": "other"})), false),
            (json!({"kind": "DaemonSet", "metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}), false),
            (scaled("Deployment", 1, 0), true),
            (scaled("Deployment", 1, 1), false),
            (scaled("Deployment", 0, 0), false),
            (scaled("StatefulSet", 2, 1), true),
            (scaled("StatefulSet", 1, 0), false),
        ] {
            assert_eq!(wants_pod(&owner, &held, "edge", &node), expected, "{owner}");
        }
    }

    #[test]
    fn taints_apply_as_for_a_new_pod() {
        let tolerating = json!({"tolerations": [{"key": "site", "operator": "Exists"}]});
        let bound = json!({"nodeName": "edge"});
        let none = json!({});

        // The results are those for a DaemonSet, a Deployment and a StatefulSet.
        let mut cases = vec![
            ("site", "NoSchedule", &none, &none, [false; 3]),
            ("site", "NoExecute", &none, &none, [false; 3]),
            ("site", "PreferNoSchedule", &none, &none, [true; 3]),
            ("site", "NoSchedule", &tolerating, &none, [true; 3]),
            ("site", "NoExecute", &tolerating, &none, [true; 3]),
            ("site", "NoSchedule", &none, &tolerating, [false, true, true]),
            ("site", "NoSchedule", &bound, &none, [false, true, true]),
            ("site", "NoExecute", &bound, &none, [false; 3]),
            (CORDON_TAINT, "NoSchedule", &none, &none, [true, false, false]),
            (CORDON_TAINT, "NoSchedule", &bound, &none, [true; 3]),
            ("node.kubernetes.io/out-of-service", "NoExecute", &none, &none, [false; 3]),
        ];
        for effect in ["NoSchedule", "NoExecute"] {
            cases.extend(CONDITION_TAINTS.map(|key| (key, effect, &none, &none, [true; 3])));
        }

        for (key, effect, template, held, expected) in cases {
            let node = json!({"spec": {"taints": [{"key": key, "effect": effect}]}});
            let held = json!({"metadata": {"name": "db-0"}, "spec": held});
            let mut template = template.clone();
            template["containers"] = json!([]);

            let wanted = ["DaemonSet", "Deployment", "StatefulSet"].map(|kind| {
                let owner = json!({"kind": kind, "spec": {"replicas": 1, "template": {"spec": template}}});
                wants_pod(&owner, &held, "edge", &node)
            });
            assert_eq!(wanted, expected, "{key}:{effect} with {template} for {held}");
        }
    }
}
