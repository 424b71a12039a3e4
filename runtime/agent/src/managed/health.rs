//! The health that settings on trial must preserve. It is derived from API objects, without I/O or a clock.

use std::sync::Arc;

use husk_api::json::{items, text};
use husk_update::{Baseline, Checks, Observation};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::pod_health::pod_health;

/// The exit codes of containers that have ended with their agent.
const STOPPED: [i64; 3] = [0, 137, 143];
/// The reasons for which a pod fails regardless of the settings.
const UNRELATED_FAILURES: [&str; 3] = ["DeadlineExceeded", "Preempting", "Terminated"];

/// The health of a node before its settings change. The default requires nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Expected {
    workloads: Baseline,
    /// The UIDs of the pods in `workloads`.
    pods: Vec<String>,
    /// The pressure conditions that the node did not have.
    absent_pressures: Vec<String>,
}

impl Expected {
    /// Records the health of a Node and its pods. A pod that has crashed after the Unix time `since` is not healthy.
    pub(crate) fn new(node: &Value, mut pods: Vec<Arc<Value>>, since: i64) -> Self {
        pods.retain(|pod| pod_health(pod).is_some_and(|health| health.is_ready) && !has_crashed(pod, since));
        Self {
            workloads: Baseline::new(&observe(&pods)),
            pods: pods.iter().map(|pod| text(&pod["metadata"]["uid"]).to_owned()).collect(),
            absent_pressures: pressures(node, "False").map(str::to_owned).collect(),
        }
    }

    /// Returns the number of restarts of the required pods, or else the first regression.
    pub(crate) fn compare(&self, node: &Value, pods: &[Arc<Value>]) -> Result<u64, String> {
        match self.new_pressure(node) {
            Some(kind) => Err(format!("the node has {kind}")),
            None => self.workloads.compare(&observe(pods)),
        }
    }

    /// Returns a pressure condition that the node did not have before.
    pub(crate) fn new_pressure<'a>(&self, node: &'a Value) -> Option<&'a str> {
        pressures(node, "True").find(|kind| self.absent_pressures.iter().any(|absent| absent == kind))
    }

    /// Returns the cause if the node has evicted or rejected this pod, and it was healthy before.
    pub(crate) fn failure(&self, pod: &Value) -> Option<String> {
        let status = &pod["status"];
        let reason = text(&status["reason"]);
        let has_failed = status["phase"] == "Failed" && !reason.is_empty() && !UNRELATED_FAILURES.contains(&reason);

        let was_healthy = self.pods.iter().any(|uid| pod["metadata"]["uid"] == *uid);
        let name = text(&pod["metadata"]["name"]);
        (has_failed && was_healthy).then(|| format!("pod {name} has failed ({reason}): {}", text(&status["message"])))
    }
}

/// Returns whether a long-running pod may still become Ready.
pub(crate) fn is_starting(pod: &Value) -> bool {
    pod["status"]["phase"] != "Failed"
        && pod_health(pod).is_some_and(|health| !health.is_ready && !health.has_succeeded)
}

fn observe(pods: &[Arc<Value>]) -> Observation {
    // The trial checks the connection separately. A connected cluster may delete its pods.
    let checks = Checks { cluster: true, ..Checks::default() };
    Observation { pods: Some(pods.iter().filter_map(|pod| pod_health(pod)).collect()), checks }
}

fn pressures<'a>(node: &'a Value, status: &'a str) -> impl Iterator<Item = &'a str> {
    let conditions = items(&node["status"]["conditions"]).iter().filter(move |it| it["status"] == status);
    conditions.map(|it| text(&it["type"])).filter(|kind| kind.ends_with("Pressure"))
}

/// A crashing pod is Ready between its crashes, and would fail the trial of any settings.
fn has_crashed(pod: &Value, since: i64) -> bool {
    items(&pod["status"]["containerStatuses"]).iter().any(|container| {
        let exit = &container["lastState"]["terminated"];
        let is_crash =
            exit["reason"] == "OOMKilled" || exit["exitCode"].as_i64().is_some_and(|code| !STOPPED.contains(&code));
        let finished = text(&exit["finishedAt"]).parse::<Timestamp>();
        is_crash && finished.is_ok_and(|at| at.as_second() > since)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(ready: &str, last_exit: i32) -> Value {
        let exit = json!({"exitCode": last_exit, "finishedAt": "1970-01-01T00:00:05Z"});
        json!({
            "metadata": {"namespace": "a", "name": "meter", "uid": "1"},
            "status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "containerStatuses": [{"restartCount": 1, "lastState": {"terminated": exit}}],
            },
        })
    }

    fn expected(pod: Value, since: i64) -> Expected {
        Expected::new(&Value::Null, vec![pod.into()], since)
    }

    #[test]
    fn only_healthy_pods_must_return() {
        for (before, second, is_required) in [
            (pod("True", 137), 1, true),
            (pod("False", 137), 1, false),
            (pod("True", 1), 1, false),
            (pod("True", 1), 5, true),
        ] {
            let result = expected(before.clone(), second).compare(&Value::Null, &[pod("False", 0).into()]);
            assert_eq!(result.is_err(), is_required, "{before}");
        }
    }

    #[test]
    fn only_new_pressure_counts() {
        let node = |status: &str| json!({"status": {"conditions": [{"type": "DiskPressure", "status": status}]}});
        let after = |before| Expected::new(&node(before), Vec::new(), 0).compare(&node("True"), &[]);
        assert_eq!([after("False"), after("True")], [Err("the node has DiskPressure".into()), Ok(0)]);
    }

    #[test]
    fn eviction_fails_and_deletion_does_not() {
        for (reason, is_failure) in [("Evicted", true), ("OutOfpods", true), ("Terminated", false), ("", false)] {
            let mut failed = pod("False", 0);
            failed["status"] = json!({"phase": "Failed", "reason": reason});

            assert_eq!(expected(pod("True", 0), 0).failure(&failed).is_some(), is_failure, "{reason}");
            assert_eq!(expected(pod("False", 0), 0).failure(&failed), None);
        }
    }
}
