//! Determines the version of each workload that a node runs, from the cluster's pods and the node's own report.

use std::collections::BTreeSet;

use husk_api::internal::json::{has_finished, items, text, texts};
use husk_api::internal::{trial, view};
use husk_cluster::{Client, Error};
use serde::Serialize;
use serde_json::Value;

use super::node::Node;
use super::pod::{Pod, Progress, REVISION, controller, latest_revision};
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
    Updating,
    /// A change has failed, and the last good version runs.
    Reverted,
    Failing,
    Offline,
}

impl Workload {
    pub(super) fn summary(&self) -> Summary {
        match self.state {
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

    /// Returns a description of the failure that keeps the node from running the cluster's pod.
    pub(super) fn problem(&self) -> Option<String> {
        self.is_problem.then(|| format!("{} {:?}: {}", self.workload, self.state, self.reason))
    }

    /// Converts an entry of [`Node::held_pods`].
    fn held(node: &Node, entry: &Value) -> Self {
        let message = entry["message"].as_str().filter(|message| !message.is_empty());

        Self {
            node: node.name().into(),
            namespace: text(&entry["namespace"]).into(),
            workload: format!("{}/{}", text(&entry["kind"]).to_lowercase(), text(&entry["name"])),
            pod: text(&entry["pod"]).into(),
            revision: text(&entry["revision"]).into(),
            images: texts(&entry["images"]).into_iter().map(String::from).collect(),
            ready: entry["ready"] == true,
            state: if entry["state"] == "Restored" { State::Restored } else { State::Held },
            reason: message.unwrap_or("the controller has created no successor").into(),
            has_started: true,
            is_problem: true,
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
pub(super) struct Inventory {
    pods: Vec<Pod>,
    history: Vec<Value>,
}

impl Inventory {
    pub(super) async fn read(client: &Client, nodes: &[Node]) -> Result<Self, Error> {
        let names: BTreeSet<&str> = nodes.iter().map(Node::name).collect();
        let keep = |pod| Some(Pod(pod)).filter(|pod| names.contains(pod.node()) && !has_finished(&pod.0));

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

        rows.sort_by_cached_key(|row| (row.namespace.clone(), row.workload.clone()));
        rows
    }

    fn describe(&self, node: &Node, pod: &Pod) -> Workload {
        let owner = controller(&pod.0);
        let latest = latest_revision(&self.history, text(&owner["uid"]));
        let is_unreachable = !node.is_online() && pod.0["spec"]["nodeName"].is_null();

        let (state, reason) = match pod.progress() {
            _ if pod.is_terminating() => (State::Terminating, "the node has not confirmed the deletion".to_owned()),
            _ if is_unreachable => (State::Starting, "waiting for the node to return".to_owned()),
            Progress::Starting(step) => (State::Starting, step.to_owned()),
            Progress::Stuck(cause) | Progress::Waiting(cause) | Progress::Reverted(cause) | Progress::Failed(cause) => {
                (State::Failing, cause)
            }
            Progress::OnTrial => (State::OnTrial, "it has not been ready for long enough".to_owned()),
            Progress::Committed | Progress::Ready => match latest.filter(|latest| *latest != pod.revision()) {
                Some(latest) => (State::Outdated, format!("revision {latest} has not been rolled out to the node")),
                None => (State::Current, String::new()),
            },
        };

        let [kind, name] = trial::owner(view::meta(&pod.0)).unwrap_or(["Pod", pod.name()]);
        Workload {
            node: node.name().into(),
            namespace: text(&pod.0["metadata"]["namespace"]).into(),
            workload: format!("{}/{name}", kind.to_lowercase()),
            pod: pod.name().into(),
            revision: pod.revision().into(),
            images: items(&pod.0["spec"]["containers"]).iter().map(|it| text(&it["image"]).to_owned()).collect(),
            ready: pod.is_ready(),
            state,
            reason,
            has_started: pod.0["status"]["phase"] == "Running",
            is_problem: state == State::Failing,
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
    use husk_api::internal::trial::HELD_PODS;
    use serde_json::json;

    use super::*;

    /// Returns the only workload of a node that has these pods, and that reports `v1` in the state `held`.
    fn workload(pods: &[&str], held: Option<&str>) -> Workload {
        let entry = |state: &str| {
            let images = ["example.com/meter:v1"];
            json!([{"namespace": "plant", "kind": "DaemonSet", "name": "meter", "pod": "v1", "images": images, "state": state}])
                .to_string()
        };
        let node = Node(json!({"metadata": {"name": "pump", "annotations": {HELD_PODS: held.map(entry)}}}));
        let history = [("v2", 2), ("v1", 1)]
            .map(|(hash, number)| json!({"metadata": Pod::sample(hash).0["metadata"], "revision": number}));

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
    fn successor_explains_a_held_pod() {
        let problem = |pods: &[&str]| workload(pods, Some("Held")).problem().unwrap_or_default();

        assert_eq!(problem(&["v2 Unschedulable"]), "daemonset/meter Held: successor meter:v2: Unschedulable: cause");
        assert_eq!(problem(&[]), "daemonset/meter Held: the controller has created no successor");
        assert_eq!(problem(&["v2"]), "");
    }
}
