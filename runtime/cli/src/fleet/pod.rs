//! A pod of the cluster, as `husk fleet` reads it.

use husk_api::internal::json::{is_terminating, items, name, text, uid};
use husk_api::internal::trial::{CONDITION, WAITING};
use serde_json::Value;

/// The label with the hash of the template, on the pods and the ControllerRevisions of a DaemonSet.
pub(super) const REVISION: &str = "controller-revision-hash";

pub(super) struct Pod(pub(super) Value);

/// The progress of a pod, according to the last report of its node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// It is on its way, without a failure so far. Holds the step.
    Starting(&'static str),
    /// A step has failed and is being repeated. Holds the cause.
    Stuck(String),
    OnTrial,
    /// It does not work, and neither does the previous version, so the node has no verdict. Holds the cause.
    Waiting(String),
    /// It has failed its trial, and the node has returned to an earlier version. Holds the cause.
    Reverted(String),
    /// It has failed its trial, and the node has no earlier version. Holds the cause.
    Failed(String),
    /// It is ready and has passed its trial.
    Committed,
    /// It is ready, and its node reports no trial.
    Ready,
}

impl Pod {
    pub(super) fn name(&self) -> &str {
        name(&self.0)
    }

    pub(super) fn uid(&self) -> &str {
        uid(&self.0)
    }

    pub(super) fn is_terminating(&self) -> bool {
        is_terminating(&self.0)
    }

    /// Returns the name of the pod's node. Until a DaemonSet's pod is scheduled, only its affinity has that name.
    pub(super) fn node(&self) -> &str {
        let spec = &self.0["spec"];
        let required = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        let field = &required["nodeSelectorTerms"][0]["matchFields"][0];

        match spec["nodeName"].as_str() {
            Some(name) => name,
            None if field["operator"] == "In" => text(&field["values"][0]),
            None => "",
        }
    }

    /// Returns the hash of the template from which a controller has created the pod.
    pub(super) fn revision(&self) -> &str {
        let labels = &self.0["metadata"]["labels"];
        labels[REVISION].as_str().unwrap_or(text(&labels["pod-template-hash"]))
    }

    /// Returns the condition of this type, or null.
    pub(super) fn condition(&self, kind: &str) -> &Value {
        items(&self.0["status"]["conditions"]).iter().find(|it| it["type"] == kind).unwrap_or(&Value::Null)
    }

    /// Returns whether the containers are ready. The cluster resets the condition `Ready` when the node is offline.
    pub(super) fn is_ready(&self) -> bool {
        self.condition("ContainersReady")["status"] == "True"
    }

    /// Returns whether the pod has passed its trial, whatever has happened to it since.
    pub(super) fn is_committed(&self) -> bool {
        self.condition(CONDITION)["status"] == "True"
    }

    /// Returns whether the progress is [`Progress::Waiting`].
    pub(super) fn is_waiting(&self) -> bool {
        text(&self.condition(CONDITION)["message"]).starts_with(WAITING)
    }

    /// Returns whether the pod has passed its trial and still runs, but is not ready, as when its meter is off.
    pub(super) fn has_outage(&self) -> bool {
        self.is_committed() && !self.is_ready() && self.failure().is_none()
    }

    /// Returns whether the progress is [`Progress::Failed`].
    pub(super) fn has_never_worked(&self) -> bool {
        matches!(self.progress(), Progress::Failed(_))
    }

    pub(super) fn restarts(&self) -> u64 {
        self.containers().filter_map(|container| container["restartCount"].as_u64()).sum()
    }

    pub(super) fn progress(&self) -> Progress {
        let trial = self.condition(CONDITION);
        let cause = text(&trial["message"]).to_owned();

        match text(&trial["reason"]) {
            _ if self.is_committed() && self.is_ready() => Progress::Committed,
            _ if self.is_waiting() => Progress::Waiting(cause),
            "Reverted" => Progress::Reverted(cause),
            "Failed" => Progress::Failed(cause),
            // The node has its own deadline for the readiness.
            "OnTrial" => self.failure().map_or(Progress::OnTrial, Progress::Stuck),
            _ if self.is_ready() => Progress::Ready,
            _ => match self.failure() {
                Some(cause) => Progress::Stuck(cause),
                None if self.0["status"]["phase"] == "Running" => Progress::Stuck("the pod is not ready".into()),
                None if self.0["status"]["reason"] == "Preparing" => Progress::Starting("preparing"),
                None => Progress::Starting("starting"),
            },
        }
    }

    /// Returns the failure that the scheduler or the node reports for the pod or one of its containers.
    fn failure(&self) -> Option<String> {
        let scheduling = Some(self.condition("PodScheduled")).filter(|it| it["status"] == "False");
        let waiting = self.containers().map(|container| &container["state"]["waiting"]);
        let mut reports = [&self.0["status"]].into_iter().chain(scheduling).chain(waiting);

        let harmless = ["", "Preparing", "ContainerCreating", "PodInitializing", "NodeLost"];
        let failure = reports.find(|report| !harmless.contains(&text(&report["reason"])))?;
        let reason = text(&failure["reason"]);
        Some(failure["message"].as_str().map_or_else(|| reason.to_owned(), |message| format!("{reason}: {message}")))
    }

    fn containers(&self) -> impl Iterator<Item = &Value> {
        let status = &self.0["status"];
        items(&status["initContainerStatuses"]).iter().chain(items(&status["containerStatuses"]))
    }
}

/// Returns an object's reference to its controller, or null.
pub(super) fn controller(object: &Value) -> &Value {
    items(&object["metadata"]["ownerReferences"]).iter().find(|it| it["controller"] == true).unwrap_or(&Value::Null)
}

/// Returns the hash of the current template of the DaemonSet with this uid, given a list of ControllerRevisions.
pub(super) fn latest_revision<'a>(history: &'a [Value], owner: &str) -> Option<&'a str> {
    let own = history.iter().filter(|revision| controller(revision)["uid"] == owner);
    own.max_by_key(|revision| revision["revision"].as_u64())?["metadata"]["labels"][REVISION].as_str()
}

#[cfg(test)]
impl Pod {
    /// Returns a pod of the DaemonSet `meter` on the node `pump`, from a revision and properties, as in `v2 ready`.
    pub(super) fn sample(description: &str) -> Self {
        use serde_json::json;

        let mut words = description.split(' ');
        let revision = words.next().expect("a revision");
        let mut pod = json!({
            "metadata": {
                "namespace": "plant", "name": revision, "uid": revision, "labels": {REVISION: revision},
                "ownerReferences": [{"kind": "DaemonSet", "name": "meter", "uid": "set", "controller": true}],
            },
            "spec": {"nodeName": "pump", "containers": [{"image": format!("example.com/meter:{revision}")}]},
            "status": {"phase": "Pending"},
        });

        let mut conditions = Vec::new();
        for word in words {
            let negative = |kind: &str| json!({"type": kind, "status": "False", "reason": word, "message": "cause"});
            match word {
                "deleted" => pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into(),
                "ready" => {
                    pod["status"]["phase"] = "Running".into();
                    conditions.push(json!({"type": "ContainersReady", "status": "True"}));
                }
                "committed" => conditions.push(json!({"type": CONDITION, "status": "True"})),
                "OnTrial" | "Reverted" | "Failed" => conditions.push(negative(CONDITION)),
                "Unschedulable" => conditions.push(negative("PodScheduled")),
                _ => pod["status"]["containerStatuses"] = json!([{"state": {"waiting": {"reason": word}}}]),
            }
        }
        pod["status"]["conditions"] = conditions.into();
        Self(pod)
    }
}
