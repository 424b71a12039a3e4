//! Derives the state of each node from the pods of a DaemonSet. It does no I/O and reads no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use husk_api::trial::WAITING;

use super::template::Template;
use crate::fleet::node::Node;
use crate::fleet::pod::{Pod, Progress};
use crate::fleet::rollout::State;

/// The annotation of a pod that a rollout has seen ready for long enough. A trial on the node makes it unnecessary.
pub(super) const PROVEN: &str = "husk.dev/rollout-proven";
/// Number of restarts at which a pod has failed, if no trial on its node decides that.
const MAX_RESTARTS: u64 = 3;

pub(super) struct Tracker {
    pub(super) template: Template,
    /// The DaemonSet's pods by the name of their node.
    pods: BTreeMap<String, Vec<Pod>>,
    /// The nodes whose pod the rollout has deleted, and that have no successor yet.
    pub(super) vacated: BTreeSet<String>,
    /// The uids of the pods that are replaced although they have the template: for their variables, or to retry.
    pub(super) discarded: BTreeSet<String>,
    /// The uids of the pods that had the template at the start. Only these are replaced for their variables, so that an
    /// object that keeps changing cannot make the rollout endless.
    pub(super) initial: BTreeSet<String>,
    /// The error with which the API server rejects the template's pods.
    pub(super) rejection: Option<String>,
    /// The nodes on which no earlier template has ever worked.
    unserved: BTreeSet<String>,
    /// The observations of the pods that need [`PROVEN`], by uid.
    observations: BTreeMap<String, Observation>,
}

struct Observation {
    initial_restarts: u64,
    /// The restart count and the time of the last change of the readiness, which reveal a failure between two polls.
    last: (u64, Option<String>),
    ready_since: Option<Instant>,
    reverted_since: Option<Instant>,
    /// Whether the node may still withdraw the blame for a revert, as those of release 0.5.0 do.
    is_provisional: bool,
}

/// The state of a node, or the cause of a failure that may end by itself.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Assessment {
    Plain(State),
    Retrying(String),
}

impl Tracker {
    pub(super) fn new(template: Template) -> Self {
        Self {
            template,
            pods: BTreeMap::new(),
            vacated: BTreeSet::new(),
            discarded: BTreeSet::new(),
            initial: BTreeSet::new(),
            rejection: None,
            unserved: BTreeSet::new(),
            observations: BTreeMap::new(),
        }
    }

    pub(super) fn set_pods(&mut self, pods: Vec<Pod>) {
        self.pods.clear();
        for pod in pods {
            if pod.revision() != self.template.revision && pod.has_never_worked() {
                self.unserved.insert(pod.node().to_owned());
            }
            if self.initial.contains(pod.uid()) && pod.outdated_variables().is_some() {
                self.discarded.insert(pod.uid().to_owned());
            }
            self.pods.entry(pod.node().to_owned()).or_default().push(pod);
        }
    }

    /// Returns whether a node has a pod, even one that is being deleted.
    pub(super) fn has_pod(&self, node: &str) -> bool {
        self.pods.contains_key(node)
    }

    /// Returns a node's pod that is not being deleted. Of two, the controller keeps the older one.
    pub(super) fn live_pod(&self, node: &str) -> Option<&Pod> {
        let live = self.pods.get(node)?.iter().filter(|pod| !pod.is_terminating());
        live.min_by_key(|&pod| pod.meta().creation_timestamp())
    }

    /// Returns the running pods that these nodes have of the template.
    pub(super) fn running<'a>(&'a self, nodes: &'a [Node]) -> Vec<(&'a Node, &'a Pod)> {
        let live = nodes.iter().filter_map(|node| Some((node, self.live_pod(node.name())?)));
        live.filter(|(_, pod)| self.is_current(pod) && pod.is_running()).collect()
    }

    /// Records the readiness of a node's pod, and returns whether the pod is due for [`PROVEN`].
    ///
    /// The time is that of the workstation, because the clock of a device may be wrong.
    pub(super) fn observe(&mut self, node: &Node, now: Instant) -> bool {
        let Some(pod) = self.live_pod(node.name()).filter(|pod| self.is_current(pod) && !self.is_proven(pod)) else {
            return false;
        };
        let is_on_trial = matches!(pod.progress(), Progress::OnTrial | Progress::Comparing(_) | Progress::Waiting(_));
        let is_reverted = matches!(pod.progress(), Progress::Reverted(_));
        let is_ready =
            node.is_ready() && pod.is_ready() && !matches!(pod.progress(), Progress::Reverted(_) | Progress::Failed(_));
        let seen = (pod.restarts(), pod.readiness_changed().map(String::from));
        let uid = pod.uid().to_owned();

        let first = Observation {
            initial_restarts: seen.0,
            last: seen.clone(),
            ready_since: None,
            reverted_since: None,
            is_provisional: false,
        };
        let observation = self.observations.entry(uid).or_insert(first);
        if is_on_trial {
            observation.initial_restarts = seen.0;
        }
        let since = observation.ready_since.filter(|_| observation.last == seen).unwrap_or(now);
        observation.ready_since = is_ready.then_some(since);
        observation.last = seen;

        observation.reverted_since = is_reverted.then(|| observation.reverted_since.unwrap_or(now));
        observation.is_provisional =
            observation.reverted_since.is_some_and(|it| now - it < self.template.verdict_time());

        is_ready && !is_on_trial && now - since >= self.template.ready_time()
    }

    /// Returns the progress of a node, or the reason why the rollout does not apply to it.
    ///
    /// No node is ever [`State::Changing`]: one that goes offline ends its trial alone, and does not delay the others.
    pub(super) fn assess(&self, node: &Node) -> Result<Assessment, String> {
        if !self.template.selects(node) {
            return Err("the template's nodeSelector or affinity excludes it".into());
        }

        let pod = self.live_pod(node.name());
        if let Some(pod) = pod.filter(|pod| self.is_current(pod)) {
            return Ok(self.assess_successor(node, pod));
        }

        let is_vacated = self.vacated.contains(node.name());
        if !is_vacated && !self.has_pod(node.name()) && !self.is_held_on(node) {
            return Err("it has no pod of the DaemonSet".into());
        }
        if let Some(key) = self.template.blocking_taint(node) {
            return Err(format!("the template does not tolerate its taint {key}, so it would get no new pod"));
        }

        Ok(if pod.is_some() || !(node.is_ready() || is_vacated) {
            Assessment::Plain(State::Pending)
        } else if self.has_pod(node.name()) || !node.is_ready() {
            requested("requested")
        } else {
            let cause = self.rejection.as_deref().unwrap_or("see the events of the DaemonSet");
            Assessment::Retrying(format!("the controller has created no pod: {cause}"))
        })
    }

    fn assess_successor(&self, node: &Node, pod: &Pod) -> Assessment {
        let failed = |cause: String| Assessment::Plain(State::Failed(cause));
        let observation = self.observations.get(pod.uid()).filter(|_| !self.is_proven(pod));
        let restarts = observation.map_or(0, |it| pod.restarts().saturating_sub(it.initial_restarts));

        match pod.progress() {
            _ if pod.has_outage() => requested("waiting: it has passed its trial, but is not ready now"),
            Progress::Waiting(cause) => requested(&cause),
            Progress::Reverted(_) if node.is_ready() && observation.is_some_and(|it| it.is_provisional) => {
                requested("reverted; checking that the previous version works")
            }
            Progress::Reverted(cause) => failed(format!("reverted: {cause}")),
            Progress::Failed(cause) if self.is_excused(pod) => requested(&format!("{WAITING}{cause}")),
            Progress::Failed(cause) => failed(cause),
            Progress::OnTrial => requested("on trial"),
            Progress::Comparing(_) => requested("on trial; comparing it with the previous version"),
            Progress::Committed | Progress::Ready if self.is_proven(pod) => Assessment::Plain(State::Done),
            _ if restarts >= MAX_RESTARTS => failed(format!("pod {} has restarted {restarts} times", pod.name())),
            Progress::Committed | Progress::Ready => {
                requested(&format!("ready, and must stay so for {:?}", self.template.ready_time()))
            }
            Progress::Stuck(cause) if node.is_ready() => Assessment::Retrying(cause),
            Progress::Stuck(_) => requested("requested"),
            Progress::Starting(step) => requested(step),
        }
    }

    fn is_current(&self, pod: &Pod) -> bool {
        pod.revision() == self.template.revision && !self.discarded.contains(pod.uid())
    }

    fn is_proven(&self, pod: &Pod) -> bool {
        let is_trial_enough = self.template.trial_time() == Some(self.template.ready_time());
        (is_trial_enough && pod.is_committed()) || pod.meta().annotations().get(PROVEN) == Some(pod.uid())
    }

    /// Returns whether a pod fails as its predecessor did, although its template works elsewhere.
    fn is_excused(&self, pod: &Pod) -> bool {
        pod.has_never_worked() && self.unserved.contains(pod.node()) && self.has_proven_pod()
    }

    fn is_held_on(&self, node: &Node) -> bool {
        let own = &self.template;
        node.held_pods()
            .iter()
            .any(|it| it.kind == "DaemonSet" && it.namespace == own.namespace() && it.name == own.name())
    }

    /// Returns whether a node cannot judge the template, because of a failure that the template has not caused.
    pub(super) fn is_waiting(&self, node: &Node) -> bool {
        let pod = self.live_pod(node.name()).filter(|pod| self.is_current(pod));
        pod.is_some_and(|pod| pod.is_waiting() || pod.has_outage() || self.is_excused(pod))
    }

    /// Returns whether the template has passed on any node.
    pub(super) fn has_proven_pod(&self) -> bool {
        // A pod that an earlier run has deleted for its variables proves nothing about the new ones.
        let is_replaced = |pod: &Pod| pod.is_terminating() && pod.outdated_variables().is_some();
        self.pods.values().flatten().any(|pod| self.is_current(pod) && self.is_proven(pod) && !is_replaced(pod))
    }

    /// Returns whether every pod of another template has been deleted.
    pub(super) fn is_uniform(&self) -> bool {
        self.pods.values().flatten().all(|pod| pod.is_terminating() || self.is_current(pod))
    }
}

fn requested(step: &str) -> Assessment {
    Assessment::Plain(State::Requested(step.into()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use husk_api::json::merge_patch;
    use serde_json::json;

    use super::*;

    /// Returns the tracker of a rollout of `v2`, whose trial takes 10 s.
    fn tracker(pods: &[&str]) -> Tracker {
        let set = json!({"spec": {"template": {"metadata": {"annotations": {"husk.dev/trial": "10s"}}}}});
        let mut tracker = Tracker::new(Template { set, revision: "v2".into() });
        tracker.set_pods(pods.iter().copied().map(Pod::sample).collect());
        tracker
    }

    /// Returns the states of the node when it is online and when it is offline.
    fn states(tracker: &Tracker) -> [&'static str; 2] {
        ["True", "Unknown"].map(|readiness| match tracker.assess(&Node::sample(readiness)) {
            Err(_) => "skipped",
            Ok(Assessment::Retrying(_)) => "retrying",
            Ok(Assessment::Plain(State::Pending)) => "pending",
            Ok(Assessment::Plain(State::Requested(_))) => "asked",
            Ok(Assessment::Plain(State::Done)) => "done",
            Ok(Assessment::Plain(State::Failed(_))) => "failed",
            Ok(other) => panic!("{other:?}"),
        })
    }

    #[test]
    fn only_a_working_committed_pod_is_done() {
        for (pod, expected) in [
            ("v1 ready committed", ["pending"; 2]),
            ("v2 ready OnTrial", ["asked"; 2]),
            ("v2 ready", ["asked"; 2]),
            ("v2 ContainerCreating", ["asked"; 2]),
            ("v2 ready committed", ["done"; 2]),
            ("v2 ready committed failing", ["done"; 2]),
            ("v2 OnTrial Comparing", ["asked"; 2]),
            ("v2 committed CrashLoopBackOff", ["retrying", "asked"]),
            ("v2 committed", ["asked"; 2]),
            ("v2 Unschedulable", ["retrying", "asked"]),
            ("v2 Reverted", ["failed"; 2]),
            ("v2 Failed", ["failed"; 2]),
            ("v2 ready committed deleted", ["asked", "pending"]),
        ] {
            assert_eq!(states(&tracker(&[pod])), expected, "{pod}");
        }
    }

    #[test]
    fn only_initial_pods_are_replaced_for_their_variables() {
        let mut tracker = tracker(&["v2 ready committed"]);
        tracker.initial.insert("v2".into());

        let stale = || Pod::sample("v2 ready committed stale");
        tracker.set_pods(vec![stale()]);
        assert_eq!(states(&tracker), ["pending"; 2]);
        assert!(!tracker.has_proven_pod());

        tracker.set_pods(vec![stale().with(&json!({"metadata": {"uid": "successor"}}))]);
        assert_eq!(states(&tracker), ["done"; 2]);
    }

    #[test]
    fn canary_without_a_successor_stays_in_the_rollout() {
        let mut tracker = tracker(&[]);
        assert_eq!(states(&tracker), ["skipped"; 2]);

        tracker.vacated.insert("pump".into());
        assert_eq!(states(&tracker), ["retrying", "asked"]);
    }

    #[test]
    fn node_that_would_get_no_new_pod_is_skipped() {
        let is_skipped = |key: &str| {
            let node = Node::sample("True").with(&json!({"spec": {"taints": [{"key": key, "effect": "NoSchedule"}]}}));
            tracker(&["v1 ready"]).assess(&node).is_err()
        };

        let keys = ["repair", "node.kubernetes.io/unschedulable", "node.kubernetes.io/unreachable"];
        assert_eq!(keys.map(is_skipped), [true, false, false]);
    }

    #[test]
    fn excluded_node_is_skipped() {
        let mut tracker = tracker(&["v1 ready deleted"]);
        let spec = json!({"nodeSelector": {"site": "nroth"}});
        merge_patch(&mut tracker.template.set, &json!({"spec": {"template": {"spec": spec}}}));
        assert_eq!(states(&tracker), ["skipped"; 2]);
    }

    #[test]
    fn revert_fails_only_if_the_node_keeps_blaming_the_release() {
        let start = Instant::now();
        let mut tracker = tracker(&[]);

        for (second, pod, expected) in [
            (0, "v2 Reverted", "asked"),
            (40, "v2 Reverted waiting", "asked"),
            (50, "v2 Reverted", "asked"),
            (80, "v2 Reverted", "failed"),
        ] {
            tracker.set_pods(vec![Pod::sample(pod)]);
            tracker.observe(&Node::sample("True"), start + Duration::from_secs(second));

            assert_eq!(states(&tracker)[0], expected, "{second}");
            assert_eq!(tracker.is_waiting(&Node::sample("True")), second == 40);
        }
    }

    #[test]
    fn site_that_never_worked_does_not_fail_a_proven_release() {
        for (before, elsewhere, expected) in [
            ("v1 ready Failed", "v2 ready committed", "asked"),
            ("v1 ready Failed", "v2 Failed", "failed"),
            ("v1 ready", "v2 ready committed", "failed"),
            ("v2 Failed", "v2 ready committed", "failed"),
        ] {
            let other = Pod::sample(elsewhere).with(&json!({"spec": {"nodeName": "mill"}}));
            let mut tracker = tracker(&[before]);
            tracker.set_pods(vec![Pod::sample("v2 Failed"), other]);

            assert_eq!(states(&tracker)[0], expected, "{before}, {elsewhere}");
            assert_eq!(tracker.is_waiting(&Node::sample("True")), expected == "asked");
        }
    }

    #[test]
    fn min_ready_seconds_can_outlast_the_trial() {
        let mut tracker = tracker(&["v2 ready committed"]);
        merge_patch(&mut tracker.template.set, &json!({"spec": {"minReadySeconds": 11}}));
        assert_eq!(states(&tracker), ["asked"; 2]);
    }

    #[test]
    fn pod_without_a_trial_must_stay_ready() {
        let start = Instant::now();
        let mut tracker = tracker(&[]);

        for (second, restarts, readiness, is_due) in [
            (0, 5, "True", false),
            (10, 6, "True", false),
            (20, 6, "Unknown", false),
            (21, 6, "True", false),
            (31, 6, "True", true),
            (32, 8, "True", false),
        ] {
            let pod =
                Pod::sample("v2 ready").with(&json!({"status": {"containerStatuses": [{"restartCount": restarts}]}}));
            tracker.set_pods(vec![pod]);
            assert_eq!(
                tracker.observe(&Node::sample(readiness), start + Duration::from_secs(second)),
                is_due,
                "{second}"
            );
        }
        assert_eq!(states(&tracker), ["failed"; 2]);
    }
}
