//! Determines the version of each workload that a node runs, from the cluster's pods and the node's own report.

use std::collections::BTreeSet;

use husk_api::trial;
use husk_cluster::{Client, Error};
use serde::Serialize;
use serde_json::Value;

use super::node::Node;
use super::pod::{Pod, Progress, REVISION, controller_uid, latest_revision};
use super::report::{HeldPod, HeldState};
use crate::cluster_admin::list;
use crate::out::err;

/// Number of hexadecimal digits to which the digest of an image is shortened.
const SHORT_DIGEST: usize = 12;

/// A pod that a node runs or should run.
#[derive(Serialize)]
pub(super) struct Workload {
    node: String,
    namespace: String,
    /// The pod's owner, such as `daemonset/sensor`.
    workload: String,
    pod: String,
    /// The hash of the pod's template.
    revision: String,
    images: Vec<String>,
    ready: bool,
    state: State,
    reason: String,
    /// The node's description of the failing duties, which is also the start of `reason`.
    #[serde(skip_serializing_if = "Option::is_none")]
    duties: Option<String>,
    #[serde(skip)]
    has_started: bool,
    #[serde(skip)]
    is_problem: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
enum State {
    Current,
    Outdated,
    Starting,
    OnTrial,
    Failing,
    /// The cluster is deleting the pod, and the node has not confirmed that.
    Terminating,
    /// The pod runs until its successor can start.
    Held,
    /// The pod runs again, because its successor has failed.
    Restored,
}

/// The state of a node and its workloads in one word. Of several, the later one applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) enum Summary {
    Ready,
    /// A pod runs with variables that have changed since.
    Outdated,
    Updating,
    /// A change has failed, and the last good version runs.
    Reverted,
    Failing,
    Offline,
}

impl Workload {
    pub(super) fn summary(&self) -> Summary {
        match self.state {
            _ if self.duties.is_some() => Summary::Failing,
            State::Outdated if self.is_problem => Summary::Outdated,
            State::Current | State::Outdated => Summary::Ready,
            _ if !self.is_problem => Summary::Updating,
            State::Held | State::Restored if self.ready => Summary::Reverted,
            _ => Summary::Failing,
        }
    }

    /// Like [`problem`](Self::problem), without the state.
    pub(super) fn cause(&self) -> Option<String> {
        self.is_problem.then(|| format!("{}: {}", self.workload, self.reason))
    }

    /// Returns the images that run, without their registries and paths.
    pub(super) fn versions(&self) -> Vec<&str> {
        self.images.iter().filter(|_| self.has_started).map(|image| short_name(image)).collect()
    }

    /// Returns a description of the problem that needs an operator's attention.
    pub(super) fn problem(&self) -> Option<String> {
        self.is_problem.then(|| format!("{} {:?}: {}", self.workload, self.state, self.reason))
    }

    /// Returns the line of `-o workloads`.
    pub(super) fn cells(&self) -> [String; 8] {
        [
            self.node.clone(),
            self.namespace.clone(),
            self.workload.clone(),
            self.revision.clone(),
            self.images.join(", "),
            self.ready.to_string(),
            format!("{:?}", self.state),
            self.reason.clone(),
        ]
    }

    fn held(node: &Node, entry: &HeldPod) -> Self {
        let state = match entry.state {
            HeldState::Held => State::Held,
            HeldState::Restored => State::Restored,
        };
        let reason = if entry.message.is_empty() { "the controller has created no successor" } else { &entry.message };

        Self {
            node: node.name().into(),
            namespace: entry.namespace.clone(),
            workload: format!("{}/{}", entry.kind.to_lowercase(), entry.name),
            pod: entry.pod.clone(),
            revision: entry.revision.clone(),
            images: entry.images.clone(),
            ready: entry.ready,
            state,
            reason: reason.into(),
            duties: entry.duties.clone().filter(|duties| !duties.is_empty()),
            has_started: true,
            is_problem: true,
        }
    }

    /// Makes the failing duties a problem. The states that describe a change in progress stay.
    fn include_duties(&mut self) {
        let Some(duties) = &self.duties else { return };

        self.reason = if self.reason.is_empty() { duties.clone() } else { format!("{duties}; {}", self.reason) };
        self.is_problem = true;
        if matches!(self.state, State::Current | State::Outdated) {
            self.state = State::Failing;
        }
    }

    /// Returns whether this pod runs in place of another.
    fn stands_in_for(&self, other: &Self) -> bool {
        matches!(self.state, State::Terminating | State::Held | State::Restored)
            && self.has_started
            && !other.has_started
            && self.namespace == other.namespace
            && self.workload == other.workload
            && (self.pod == other.pod || !self.workload.starts_with("statefulset/"))
    }
}

/// The unfinished pods of some nodes, and the ControllerRevisions of the cluster's DaemonSets.
#[derive(Default)]
pub(super) struct Inventory {
    pods: Vec<Pod>,
    history: Vec<Value>,
}

impl Inventory {
    pub(super) async fn read(client: &Client, nodes: &[Node]) -> Result<Self, Error> {
        let names: BTreeSet<&str> = nodes.iter().map(Node::name).collect();
        let keep = |pod| Some(Pod::new(pod)).filter(|pod| names.contains(pod.node()) && !pod.view().has_finished());

        Ok(Self {
            pods: if_permitted(list(client, "/api/v1/pods", "", keep).await)?,
            history: if_permitted(list(client, "/apis/apps/v1/controllerrevisions", REVISION, Some).await)?,
        })
    }

    /// Returns the workloads of a node. A successor that does not run appears as the reason of its predecessor.
    pub(super) fn workloads(&self, node: &Node) -> Vec<Workload> {
        let mut rows: Vec<Workload> = node.held_pods().iter().map(|entry| Workload::held(node, entry)).collect();
        let mut own: Vec<Workload> =
            self.pods.iter().filter(|pod| pod.node() == node.name()).map(|pod| self.describe(node, pod)).collect();
        own.sort_by_key(|row| !row.has_started);

        for row in own {
            let is_listed = rows.iter().any(|other| other.namespace == row.namespace && other.pod == row.pod);
            if row.state == State::Terminating && (is_listed || !row.has_started) {
                continue;
            }

            match rows.iter_mut().find(|other| other.stands_in_for(&row)) {
                Some(predecessor) => {
                    let images: Vec<&str> = row.images.iter().map(|image| short_name(image)).collect();
                    predecessor.reason = format!("successor {}: {}", images.join(", "), row.reason);
                    predecessor.is_problem = row.is_problem;
                }
                None => rows.push(row),
            }
        }

        rows.iter_mut().for_each(Workload::include_duties);
        rows.sort_by_cached_key(|row| (row.namespace.clone(), row.workload.clone()));
        rows
    }

    fn describe(&self, node: &Node, pod: &Pod) -> Workload {
        let spec = pod.view().spec();
        let latest = latest_revision(&self.history, controller_uid(pod.meta())).filter(|it| *it != pod.revision());
        let is_unreachable = !node.is_online() && spec.node_name().is_empty();

        let (state, reason) = match pod.progress() {
            _ if pod.is_terminating() => (State::Terminating, "the node has not confirmed the deletion".to_owned()),
            _ if is_unreachable => (State::Starting, "waiting for the node to return".to_owned()),
            Progress::Starting(step) => (State::Starting, step.to_owned()),
            Progress::Stuck(cause) | Progress::Waiting(cause) | Progress::Reverted(cause) | Progress::Failed(cause) => {
                (State::Failing, cause)
            }
            Progress::OnTrial => (State::OnTrial, "it has not been ready for long enough".to_owned()),
            Progress::Comparing(message) => (State::OnTrial, message),
            Progress::Committed | Progress::Ready => match (pod.outdated_variables(), latest) {
                (Some(objects), _) => (State::Outdated, objects.to_owned()),
                (None, Some(latest)) => {
                    (State::Outdated, format!("revision {latest} has not been rolled out to the node"))
                }
                (None, None) => (State::Current, String::new()),
            },
        };

        let [kind, name] = trial::owner(pod.meta()).unwrap_or(["Pod", pod.name()]);
        Workload {
            node: node.name().into(),
            namespace: pod.meta().namespace().into(),
            workload: format!("{}/{name}", kind.to_lowercase()),
            pod: pod.name().into(),
            revision: pod.revision().into(),
            images: spec.containers().map(|container| container.image().to_owned()).collect(),
            ready: pod.is_ready(),
            state,
            reason,
            duties: pod.failing_duties().map(String::from),
            has_started: pod.is_running(),
            // An older revision is normal during a rollout, but an edit of variables starts none.
            is_problem: state == State::Failing || (state == State::Outdated && pod.outdated_variables().is_some()),
        }
    }
}

/// Replaces a forbidden list with an empty one, so that the permission to list Nodes is enough for the other columns.
fn if_permitted<T>(listed: Result<Vec<T>, Error>) -> Result<Vec<T>, Error> {
    match listed {
        Err(error) if error.is_forbidden() => {
            err(format_args!("warning: the workloads are incomplete: {error}"));
            Ok(Vec::new())
        }
        other => other,
    }
}

fn short_name(image: &str) -> &str {
    const DIGEST: &str = "@sha256:";

    let name = image.rsplit_once('/').map_or(image, |(_, name)| name);
    name.find(DIGEST).and_then(|start| name.get(..start + DIGEST.len() + SHORT_DIGEST)).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use husk_api::trial::HELD_PODS;
    use serde_json::json;

    use super::*;

    /// Returns the only workload of a node that has these pods, and that reports `v1` as `held`: a state, and
    /// optionally a colon and the failing duties.
    fn workload(pods: &[&str], held: Option<&str>) -> Workload {
        let entry = |held: &str| {
            let (state, duties) = held.split_once(':').map_or((held, None), |(state, duties)| (state, Some(duties)));
            let entry = json!({
                "namespace": "plant", "kind": "DaemonSet", "name": "meter", "pod": "v1",
                "images": ["example.com/meter:v1"], "state": state, "duties": duties,
            });
            json!([entry]).to_string()
        };
        let node = Node::sample("True").with(&json!({"metadata": {"annotations": {HELD_PODS: held.map(entry)}}}));
        let history = [("v2", 2), ("v1", 1)]
            .map(|(hash, number)| json!({"metadata": Pod::sample(hash).meta().to_value(), "revision": number}));

        let inventory = Inventory { pods: pods.iter().copied().map(Pod::sample).collect(), history: history.into() };
        let mut rows = inventory.workloads(&node);
        assert_eq!(rows.len(), 1, "{pods:?}");
        rows.remove(0)
    }

    #[test]
    fn version_is_the_one_on_the_device() {
        for (pods, held, version, state) in [
            (&["v2 ready committed"][..], None, "meter:v2", State::Current),
            (&["v1 ready"], None, "meter:v1", State::Outdated),
            (&["v2 ready OnTrial"], None, "meter:v2", State::OnTrial),
            (&["v2 ErrImagePull"], None, "", State::Failing),
            (&["v3", "v2 deleted", "v1 ready deleted"], None, "meter:v1", State::Terminating),
            (&["v1 ready deleted"], Some("Held"), "meter:v1", State::Held),
            (&["v2 Reverted"], Some("Restored"), "meter:v1", State::Restored),
        ] {
            let row = workload(pods, held);
            assert_eq!((row.versions().concat().as_str(), row.state), (version, state), "{pods:?}");
        }
    }

    #[test]
    fn summary_has_one_word() {
        assert_eq!(workload(&["v1 ready"], None).summary(), Summary::Ready);
        assert_eq!(workload(&["v2"], Some("Held")).summary(), Summary::Updating);

        let mut restored = workload(&["v2 Reverted"], Some("Restored"));
        assert_eq!(restored.summary(), Summary::Failing);
        restored.ready = true;
        assert_eq!(restored.summary(), Summary::Reverted);
    }

    #[test]
    fn failing_duty_is_named_in_every_state() {
        for (pod, held, state) in [
            ("v2 ready committed failing", None, State::Failing),
            ("v2 ready failing", None, State::Failing),
            ("v1 ready failing stale", None, State::Failing),
            ("v2 ready OnTrial failing", None, State::OnTrial),
            ("v2", Some("Held:meter/voltage fails"), State::Held),
            ("v2 Reverted", Some("Restored:meter/voltage fails"), State::Restored),
        ] {
            let mut row = workload(&[pod], held);
            row.ready = true;

            assert_eq!((row.summary(), row.state), (Summary::Failing, state), "{pod}");
            assert!(row.cause().is_some_and(|it| it.starts_with("daemonset/meter: meter/voltage fails")), "{pod}");
        }
    }

    #[test]
    fn comparison_is_an_update() {
        for held in [None, Some("Held")] {
            let row = workload(&["v2 OnTrial Comparing failing CrashLoopBackOff"], held);
            assert_eq!((row.summary(), row.problem()), (Summary::Updating, None), "{held:?}");
        }
    }

    #[test]
    fn changed_variables_make_a_pod_outdated() {
        let row = workload(&["v2 ready committed stale"], None);

        assert_eq!(row.summary(), Summary::Outdated);
        assert_eq!(row.problem().as_deref(), Some("daemonset/meter Outdated: secret/login has changed"));
    }

    #[test]
    fn successor_explains_a_held_pod() {
        let problem = |pods: &[&str]| workload(pods, Some("Held")).problem().unwrap_or_default();

        assert_eq!(problem(&["v2 Unschedulable"]), "daemonset/meter Held: successor meter:v2: Unschedulable: cause");
        assert_eq!(problem(&[]), "daemonset/meter Held: the controller has created no successor");
        assert_eq!(problem(&["v2"]), "");
    }
}
