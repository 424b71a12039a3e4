//! The properties that must hold after each write of a controller. They are computed from the API objects alone.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use husk_controllers::Write;
use jiff::Timestamp;
use serde_json::Value;

use crate::controllers_sim::api::{Api, condition, items, number, text};

#[derive(Default)]
pub(crate) struct Invariants {
    /// Whether pods have failed or been deleted since the controllers were last idle. A decision from before that can
    /// leave fewer pods available than intended.
    pub(crate) is_disrupted: bool,
    /// Whether a replica count or an owner has changed since the controllers were last idle.
    pub(crate) is_resized: bool,
    /// The last phase of each pod that a Job has created, by the uids of the Job and of the pod.
    job_pods: BTreeMap<String, BTreeMap<String, String>>,
    /// The names of the Jobs that CronJobs have created, with the uid of the CronJob.
    scheduled: BTreeSet<(String, String)>,
    /// Number of API changes that `job_pods` includes.
    cursor: usize,
}

pub(crate) fn is_finished(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

pub(crate) fn is_active(pod: &Value) -> bool {
    !is_finished(pod) && pod["metadata"]["deletionTimestamp"].is_null()
}

pub(crate) fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

/// Returns the pods of a workload, including those of its ReplicaSets.
pub(crate) fn pods(api: &Api, owner: &Value) -> Vec<Rc<Value>> {
    let sets = api.owned("ReplicaSet", owner);
    sets.iter().map(Rc::as_ref).chain([owner]).flat_map(|owner| api.owned("Pod", owner)).collect()
}

pub(crate) fn count(pods: &[Rc<Value>], matches: impl Fn(&Value) -> bool) -> i64 {
    pods.iter().map(|pod| i64::from(matches(pod))).sum()
}

/// Returns `maxSurge` and `maxUnavailable` as numbers of pods.
fn limits(deployment: &Value) -> (i64, i64) {
    let resolve = |field: &str, round: fn(f64) -> f64| {
        let value = &deployment["spec"]["strategy"]["rollingUpdate"][field];
        let percent = text(value).trim_end_matches('%').parse::<f64>();
        percent.map_or(number(value), |percent| {
            round(percent * number(&deployment["spec"]["replicas"]) as f64 / 100.0) as i64
        })
    };
    match (resolve("maxSurge", f64::ceil), resolve("maxUnavailable", f64::floor)) {
        (0, 0) => (0, 1),
        limits => limits,
    }
}

impl Invariants {
    pub(crate) fn controllers_are_idle(&mut self, api: &Api) {
        if !api.is_disk_full {
            (self.is_disrupted, self.is_resized) = (false, false);
        }
    }

    /// Checks the state after a write.
    pub(crate) fn check(&mut self, api: &Api, write: &Write, written: &Value) {
        match (write, text(&written["kind"])) {
            (Write::Create { .. }, "Pod") => self.check_new_pod(api, written),
            (Write::Delete { .. }, "Pod") => self.check_deleted_pod(api, written),
            (Write::Status { .. }, "Job") => {
                let (created, succeeded) = self.job_outcomes(api, written);
                let (status, uncounted) = (&written["status"], &written["status"]["uncountedTerminatedPods"]);
                let counted = |field: &str| number(&status[field]) + items(&uncounted[field]).len() as i64;
                assert!(counted("succeeded") <= succeeded, "{succeeded} pods succeeded: {status}");
                assert!(counted("succeeded") + counted("failed") <= created, "{created} pods were created: {status}");
            }
            (Write::Create { .. }, "Job") => {
                let run = (
                    text(&written["metadata"]["name"]).into(),
                    written["metadata"]["ownerReferences"][0]["uid"].to_string(),
                );
                assert!(self.scheduled.insert(run), "a scheduled time ran twice: {written}");
            }
            _ => {}
        }
    }

    /// Returns the number of pods that a Job has ever had, and the number of those that succeeded.
    pub(crate) fn job_outcomes(&mut self, api: &Api, job: &Value) -> (i64, i64) {
        for (pod, _) in api.changes[self.cursor..].iter().filter(|(object, _)| object["kind"] == "Pod") {
            let pods = self.job_pods.entry(text(&pod["metadata"]["ownerReferences"][0]["uid"]).into()).or_default();
            pods.insert(text(&pod["metadata"]["uid"]).into(), text(&pod["status"]["phase"]).into());
        }
        self.cursor = api.changes.len();
        let pods = self.job_pods.entry(text(&job["metadata"]["uid"]).into()).or_default();
        (pods.len() as i64, pods.values().filter(|phase| *phase == "Succeeded").count() as i64)
    }

    fn check_new_pod(&self, api: &Api, pod: &Value) {
        let Some(owner) = api.owner(pod).filter(|_| !self.is_resized) else { return };
        let siblings = api.owned("Pod", &owner);
        let limit = match text(&owner["kind"]) {
            "DaemonSet" => 1,
            "Job" => number(&owner["spec"]["parallelism"]),
            // Names make the pods of a StatefulSet unique, and it creates pods before it deletes surplus ones.
            "StatefulSet" => return,
            _ => number(&owner["spec"]["replicas"]),
        };
        assert!(count(&siblings, is_active) <= limit, "too many pods: {owner}");
        let index = |pod: &Value| pod["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"].clone();
        if !index(pod).is_null() {
            let holds_index = |other: &Value| {
                index(other) == index(pod)
                    && (is_active(other)
                        || other["status"]["phase"] == "Succeeded" && other["metadata"]["deletionTimestamp"].is_null())
            };
            assert_eq!(count(&siblings, holds_index), 1, "an index runs twice: {pod}");
        }
        let Some(deployment) = api.owner(&owner).filter(|owner| owner["kind"] == "Deployment") else { return };
        let all = pods(api, &deployment);
        if deployment["spec"]["strategy"]["type"] == "Recreate" {
            let is_running = |pod: &Value| !is_finished(pod);
            assert_eq!(count(&all, is_running), count(&siblings, is_running), "old pods still run: {deployment}");
        } else {
            let max = number(&deployment["spec"]["replicas"]) + limits(&deployment).0;
            assert!(count(&all, is_active) <= max, "maxSurge is exceeded: {deployment}");
        }
    }

    fn check_deleted_pod(&self, api: &Api, pod: &Value) {
        let deployment = api.owner(pod).and_then(|set| api.owner(&set)).filter(|owner| {
            owner["spec"]["strategy"]["type"] == "RollingUpdate" && owner["metadata"]["deletionTimestamp"].is_null()
        });
        let Some(deployment) = deployment.filter(|_| !self.is_disrupted && !self.is_resized) else { return };
        let min_ready = number(&deployment["spec"]["minReadySeconds"]);
        let is_available = |pod: &Value| {
            let since = text(&condition(pod, "Ready")["lastTransitionTime"]).parse::<Timestamp>();
            // A time in the future is from before a jump of the clock.
            is_ready(pod)
                && since.is_ok_and(|since| since > api.now || since.as_second() + min_ready <= api.now.as_second())
        };
        let available = count(&pods(api, &deployment), |pod| is_active(pod) && is_available(pod));
        let min = number(&deployment["spec"]["replicas"]) - limits(&deployment).1;
        assert!(!is_available(pod) || available >= min, "maxUnavailable is exceeded: {deployment}");
    }
}
