//! `husk fleet rollout`: replaces the pods of a DaemonSet whose update strategy is `OnDelete`.
//!
//! The rollout deletes a node's pod, and the controller creates the successor. For an offline node, the controller would
//! do so on the node's return, from a template that may by then be another, untried one. The rollout therefore creates
//! that successor itself.

mod template;
mod tracker;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use husk_api::internal::json::{is_terminating, text, texts, uid};
use husk_api::internal::trial::TRIAL;
use husk_cluster::{Client, Error, Patch, encode};
use serde_json::{Value, json};

use self::template::Template;
use self::tracker::{Assessment, PROVEN, Tracker};
use super::cluster::list;
use super::node::Node;
use super::pod::{Pod, REVISION, controller, latest_revision};
use super::rollout::{Outcome, Rollout, State, Target};
use crate::out::err;

/// The annotation of a DaemonSet with the nodes that wait for a successor. Without it, a canary whose successor cannot
/// be created would look like a node on which the DaemonSet does not run.
const VACATED: &str = "husk.dev/rollout";
/// Maximum time for the controller to observe a changed DaemonSet, and the interval at which that is checked.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(120);
const CONTROLLER_INTERVAL: Duration = Duration::from_millis(500);

pub(super) const HELP: &str = "\
The DaemonSet needs `updateStrategy: {type: OnDelete}`. With the annotation husk.dev/trial in its template, a node on which
the new version fails returns to the last good one.

Examples:
  kubectl apply -f sensor.yaml && husk fleet rollout daemonset/sensor
  kubectl rollout undo daemonset/sensor && husk fleet rollout daemonset/sensor";

/// Arguments of `husk fleet rollout`.
#[derive(Args)]
pub(super) struct RollOut {
    /// The DaemonSet, as NAME or daemonset/NAME
    #[arg(value_name = "DAEMONSET", value_parser = parse_name)]
    name: String,
    /// Namespace of the DaemonSet
    #[arg(short, long, default_value = "default")]
    namespace: String,
    #[command(flatten)]
    rollout: Rollout,
}

impl RollOut {
    pub(super) async fn run(self, client: &Client) -> Result<ExitCode> {
        let subject = format!("daemonset/{} in namespace {}", self.name, self.namespace);
        let template = self.read_template(client).await.context(subject)?;
        if template.trial_time().is_none() {
            err(format_args!(
                "warning: the template lacks {TRIAL}, so a failed node will not return to the old version"
            ));
        }

        let mut target = Replacement {
            client,
            set_path: self.set_path(),
            pods_path: format!("/api/v1/namespaces/{}/pods", encode(&self.namespace)),
            tracker: Tracker::new(template),
        };
        target.refresh(&[]).await.context("cannot read the pods of the DaemonSet")?;
        self.rollout.drive(client, target).await
    }

    fn set_path(&self) -> String {
        format!("/apis/apps/v1/namespaces/{}/daemonsets/{}", encode(&self.namespace), encode(&self.name))
    }

    /// Waits until the controller has given the DaemonSet's template a revision.
    async fn read_template(&self, client: &Client) -> Result<Template> {
        let Self { name, namespace, .. } = self;
        let history_path = format!("/apis/apps/v1/namespaces/{}/controllerrevisions", encode(namespace));
        let remedy = json!({"spec": {"updateStrategy": {"type": "OnDelete"}}});
        let deadline = Instant::now() + CONTROLLER_TIMEOUT;

        loop {
            let set = client.get(&self.set_path()).await?;
            ensure!(
                is_on_delete(&set),
                "its update strategy is RollingUpdate, which replaces pods without canaries; before you change the \
                 template, run: kubectl patch daemonset/{name} -n {namespace} -p '{remedy}'"
            );

            if set["status"]["observedGeneration"] == set["metadata"]["generation"] {
                let history = list(client, &history_path, REVISION, Some).await?;
                if let Some(revision) = latest_revision(&history, uid(&set)) {
                    return Ok(Template { revision: revision.to_owned(), set });
                }
            }

            ensure!(
                Instant::now() < deadline,
                "the controller has not observed its template; check its events, and that kube-controller-manager runs"
            );
            tokio::time::sleep(CONTROLLER_INTERVAL).await;
        }
    }
}

/// The replacement of a DaemonSet's pods with those of one revision.
struct Replacement<'a> {
    client: &'a Client,
    set_path: String,
    pods_path: String,
    tracker: Tracker,
}

impl Replacement<'_> {
    /// Reads the DaemonSet, and fails if it no longer has the template that the canaries have tried.
    async fn read_set(&self) -> Result<Value, Error> {
        let template = &self.tracker.template;
        let set = match self.client.get(&self.set_path).await {
            Err(error) if error.is_not_found() => Value::Null,
            other => other?,
        };

        let change = if uid(&set) != uid(&template.set) || is_terminating(&set) {
            "has been deleted"
        } else if set["spec"]["template"] != template.set["spec"]["template"] {
            "has a new template"
        } else if !is_on_delete(&set) {
            "has a new update strategy"
        } else {
            return Ok(set);
        };
        Err(Error::Invalid(format!("daemonset/{} {change}", template.name())))
    }

    /// Stores the nodes that wait for a successor, if they have changed.
    async fn set_vacated(&mut self, nodes: BTreeSet<String>) -> Result<(), Error> {
        if nodes != self.tracker.vacated {
            let record = json!({"revision": self.tracker.template.revision, "nodes": nodes});
            self.annotate(&self.set_path, VACATED, (!nodes.is_empty()).then(|| record.to_string())).await?;
            self.tracker.vacated = nodes;
        }
        Ok(())
    }

    async fn annotate(&self, path: &str, key: &str, value: Option<String>) -> Result<(), Error> {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        self.client.metadata_only().patch(path, Patch::Merge, &patch).await.map(drop)
    }

    fn pod_path(&self, pod: &Pod) -> String {
        format!("{}/{}", self.pods_path, encode(pod.name()))
    }

    async fn delete_pod(&self, node: &Node) -> Result<(), Error> {
        let Some(pod) = self.tracker.live_pod(node.name()) else { return Ok(()) };

        match self.client.delete(&self.pod_path(pod), &json!({"preconditions": {"uid": pod.uid()}})).await {
            Err(error) if !error.is_not_found() && !error.is_conflict() => Err(error),
            _ => Ok(()),
        }
    }

    async fn create_pod(&self, node: &Node) -> Result<(), Error> {
        self.client.create(&self.pods_path, &self.tracker.template.pod(node.name())).await.map(drop)
    }

    /// Returns the error with which the API server would reject a new pod for a node.
    async fn rejection(&self, node: &str) -> Result<Option<String>, Error> {
        match self.client.create(&format!("{}?dryRun=All", self.pods_path), &self.tracker.template.pod(node)).await {
            Err(error) if error.is_transient() => Err(error),
            other => Ok(other.err().map(|error| error.to_string())),
        }
    }
}

impl Target for Replacement<'_> {
    async fn refresh(&mut self, nodes: &[Node]) -> Result<(), Error> {
        let template = &self.tracker.template;
        let keep = |pod| Some(Pod(pod)).filter(|pod| controller(&pod.0)["uid"] == uid(&template.set));
        let pods = list(self.client, &self.pods_path, &template.selector(), keep).await?;

        let set = self.read_set().await?;
        let record: Value = serde_json::from_str(text(&set["metadata"]["annotations"][VACATED])).unwrap_or_default();
        let is_own_record = record["revision"] == template.revision;
        self.tracker.set_pods(pods);
        self.tracker.vacated = texts(&record["nodes"]).into_iter().map(String::from).collect();

        let mut vacated = self.tracker.vacated.clone();
        vacated.retain(|node| is_own_record && self.tracker.live_pod(node).is_none());
        self.tracker.rejection = match vacated.iter().find(|node| !self.tracker.has_pod(node)) {
            // The first message stays, because each may have another generated name and would be printed again.
            Some(node) => self.rejection(node).await?.map(|new| self.tracker.rejection.take().unwrap_or(new)),
            None => None,
        };
        self.set_vacated(vacated).await?;

        for node in nodes {
            if self.tracker.observe(node, Instant::now())
                && let Some(pod) = self.tracker.live_pod(node.name())
            {
                self.annotate(&self.pod_path(pod), PROVEN, Some(pod.uid().to_owned())).await?;
            }
        }
        Ok(())
    }

    fn state(&self, node: &Node) -> Result<State, String> {
        Ok(match self.tracker.assess(node)? {
            Assessment::Plain(state) => state,
            Assessment::Retrying(cause) => State::Failed(cause),
        })
    }

    fn is_retrying(&self, node: &Node) -> bool {
        matches!(self.tracker.assess(node), Ok(Assessment::Retrying(_)))
    }

    fn is_online(&self, node: &Node) -> bool {
        // The controller creates no pod for a node that is connected but not ready.
        node.is_ready()
    }

    async fn request(&mut self, nodes: &[&Node]) -> Result<(), Error> {
        let mut vacated = self.tracker.vacated.clone();
        vacated.extend(nodes.iter().filter(|node| node.is_ready()).map(|node| node.name().to_owned()));
        self.set_vacated(vacated).await?;

        for node in nodes {
            if node.is_ready() {
                self.delete_pod(node).await?;
                continue;
            }

            // The deletion cannot be undone, and must come first, because the controller removes a second live pod.
            if let Some(cause) = self.rejection(node.name()).await? {
                let remedy = "allow that pod, or pass --skip-offline";
                return Err(Error::Invalid(format!("cannot create a pod for node {}: {cause}; {remedy}", node.name())));
            }
            self.delete_pod(node).await?;
            self.create_pod(node).await?;
        }
        Ok(())
    }

    async fn reset(&mut self, node: &Node) -> Result<(), Error> {
        let failed = self.tracker.live_pod(node.name()).map(|pod| pod.uid().to_owned());
        self.tracker.discarded.extend(failed);
        Ok(())
    }

    async fn end(&mut self, outcome: Outcome, unfinished: &[&Node]) -> Result<(), Error> {
        if outcome == Outcome::Stopped {
            let template = &self.tracker.template;
            err(format_args!(
                "New pods still get this template. Correct it or run `kubectl rollout undo daemonset/{} -n {}`, and \
                 roll out again.",
                template.name(),
                template.namespace()
            ));
            return Ok(());
        }

        // These nodes have gone offline between the deletion of their pod and the creation of its successor.
        let mut vacated = self.tracker.vacated.clone();
        for node in unfinished {
            if vacated.remove(node.name()) {
                self.create_pod(node).await?;
            }
        }
        self.set_vacated(vacated).await
    }
}

fn is_on_delete(set: &Value) -> bool {
    set["spec"]["updateStrategy"]["type"] == "OnDelete"
}

fn parse_name(text: &str) -> Result<String, String> {
    let (kind, name) = text.split_once('/').unwrap_or(("daemonset", text));

    match kind.to_lowercase().trim_end_matches(".apps") {
        "daemonset" | "daemonsets" | "ds" if !name.is_empty() => Ok(name.to_owned()),
        _ => Err("expected a DaemonSet, as NAME or daemonset/NAME; use `kubectl rollout` for other workloads".into()),
    }
}
