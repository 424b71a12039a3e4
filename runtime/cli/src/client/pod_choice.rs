//! Finds the pod for an argument such as `web`, `pod/web` or `deployment/web`.

use std::cmp::Reverse;

use serde_json::Value;

use super::connection::{Agent, ApiRequest};
use super::failure::Failure;
use super::output::{name_of, text};
use super::query::{Query, encoded};
use super::resources::{Resources, items};
use super::target::parse_type_and_name;
use crate::out::err;

/// Returns the name of the pod, or of the healthiest pod of a workload or a Service.
pub(super) async fn pod_named(agent: &Agent, namespace: &str, word: &str) -> Result<String, Failure> {
    let Some((kind, name)) = word.split_once('/') else { return Ok(word.into()) };
    if ["pod", "pods", "po"].contains(&kind) && !name.is_empty() && !name.contains('/') {
        return Ok(name.into());
    }

    let target = parse_type_and_name(&Resources::discover(agent).await?, word)?;
    if target.resource.kind == "Pod" {
        return Ok(name.into());
    }

    let object = agent.json(ApiRequest::get(target.path(Some(namespace)))).await?;
    let selector = pod_selector(&object);
    if selector.is_empty() {
        return Err(Failure::Other(format!(
            "{word} has no pod selector; name a pod, or a workload such as deployment/NAME or job/NAME"
        )));
    }

    let request = ApiRequest::get(format!("/api/v1/namespaces/{}/pods", encoded(namespace)));
    let list = agent.json(request.query(Query::default().with("labelSelector", &selector))).await?;
    let pods = items(&list["items"]);
    let Some(pod) = pods.iter().min_by_key(|pod| rank(pod)) else {
        return Err(Failure::Other(format!("{word} has no pods; `husk describe {word}` shows its state and events")));
    };

    if pods.len() > 1 {
        err(format_args!("Found {} pods, using pod/{}", pods.len(), name_of(pod)));
    }
    Ok(name_of(pod).into())
}

/// Returns a key that sorts ready pods first, then those that have run, and the newest among equals.
fn rank(pod: &Value) -> ([bool; 4], Reverse<&str>) {
    let status = &pod["status"];
    let is_deleted = !pod["metadata"]["deletionTimestamp"].is_null();
    let is_ready = items(&status["conditions"]).iter().any(|one| one["type"] == "Ready" && one["status"] == "True");

    let drawbacks = [status["phase"] == "Pending", is_deleted, status["phase"] != "Running", !is_ready];
    (drawbacks, Reverse(text(&pod["metadata"]["creationTimestamp"])))
}

/// Returns the selector of a workload or a Service in the syntax of `--selector`, or an empty string if it has none.
pub(super) fn pod_selector(object: &Value) -> String {
    let selector = &object["spec"]["selector"];
    let labels = match text(&object["kind"]) {
        "Service" | "ReplicationController" => selector,
        "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" | "Job" => &selector["matchLabels"],
        _ => return String::new(),
    };

    let mut terms = Vec::new();
    for (key, value) in labels.as_object().into_iter().flatten() {
        terms.push(format!("{key}={}", text(value)));
    }
    for expression in items(&selector["matchExpressions"]) {
        let key = text(&expression["key"]);
        let values: Vec<&str> = items(&expression["values"]).iter().map(text).collect();
        terms.push(match text(&expression["operator"]) {
            "In" => format!("{key} in ({})", values.join(",")),
            "NotIn" => format!("{key} notin ({})", values.join(",")),
            "DoesNotExist" => format!("!{key}"),
            _ => key.into(),
        });
    }
    terms.join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn healthy_pods_rank_first() {
        let ready = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
        let pods = [
            json!({"metadata": {"creationTimestamp": "2026-01-02T00:00:00Z"}, "status": ready}),
            json!({"metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"}, "status": ready}),
            json!({"status": {"phase": "Running"}}),
            json!({"status": {"phase": "Failed"}}),
            json!({"metadata": {"deletionTimestamp": "2026-01-03T00:00:00Z"}, "status": ready}),
            json!({"status": {"phase": "Pending"}}),
        ];
        assert!(pods.is_sorted_by(|first, second| rank(first) < rank(second)));
    }
}
