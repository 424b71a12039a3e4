//! Reads a held pod's workload, to distinguish a blocked rollout from a real deletion.
//!
//! The node never sees a successor that the scheduler cannot place, or that admission rejects.

use husk_api::internal::{trial, view};
use husk_api::k8s::Pod;
use serde_json::{Value, json};

use crate::context::Context;
use crate::json::{is_terminating, items, pick};
use crate::replica::admission;
use crate::{Error, encode};

const REVISION: &str = "deployment.kubernetes.io/revision";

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
    if !is_wanted || owner["kind"] != "Deployment" {
        return Ok(is_wanted);
    }

    // Without a newer revision, the Deployment was scaled down.
    let name = view::meta(held).controller().unwrap_or_default().name();
    let set = get(context, held, "ReplicaSet", name).await?;
    Ok(set["metadata"]["annotations"][REVISION] != owner["metadata"]["annotations"][REVISION])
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
    let spec = &owner["spec"];
    let replicas = spec["replicas"].as_u64().unwrap_or(0);
    let lacks_pod = owner["status"]["readyReplicas"].as_u64().unwrap_or(0) < replicas;

    let is_wanted = match owner["kind"].as_str() {
        Some("DaemonSet") => true,
        Some("StatefulSet") => {
            let ordinal = view::meta(held).name().rsplit('-').next().and_then(|it| it.parse::<u64>().ok());
            let index = ordinal.and_then(|it| it.checked_sub(spec["ordinals"]["start"].as_u64().unwrap_or(0)));
            lacks_pod && index.is_some_and(|index| index < replicas)
        }
        _ => lacks_pod,
    };
    is_wanted && !is_terminating(owner) && selects(&spec["template"]["spec"], held, node_name, node)
}

/// Returns whether a template is meant for this node.
fn selects(template: &Value, held: &Value, node_name: &str, node: &Value) -> bool {
    let mut spec = pick(template, &["nodeSelector", "affinity", "containers"]);
    // Controllers and admission have added tolerations to the pod.
    spec["tolerations"] =
        items(&template["tolerations"]).iter().chain(items(&held["spec"]["tolerations"])).cloned().collect();

    let pod: Option<Pod> = husk_api::from_json(&json!({"spec": spec})).ok();
    template["nodeName"].as_str().is_none_or(|name| name == node_name)
        && pod.is_none_or(|pod| admission::check_node(&pod, node_name, node).is_ok())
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
}
