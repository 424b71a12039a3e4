//! `husk fleet rollout`: replaces the pods of a DaemonSet whose update strategy is `OnDelete`.
//!
//! The rollout deletes a node's pod, and the controller creates the successor. For an offline node, the controller would
//! do so on the node's return, from a template that may by then be another, untried one. The rollout therefore creates
//! that successor itself.

mod edits;
mod release;
mod template;
mod tracker;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, Args};
use husk_api::json::{is_terminating, uid};
use husk_api::trial::TRIAL;
use husk_api::{DEFAULT_NAMESPACE, keys, mistakes, view};
use husk_cluster::{Client, Error, Patch, encode};
use serde::Deserialize;
use serde_json::{Value, json};

use self::edits::Edits;
use self::template::{Template, is_observed, pod_template};
use self::tracker::{Assessment, PROVEN, Tracker};
use super::node::Node;
use super::pod::{Pod, REVISION, controller_uid, latest_revision};
use super::rollout::{Outcome, Rollout, State, Target};
use crate::client::files::Files;
use crate::cluster_admin::{find, list};
use crate::out::{err, out};

/// The annotation of a DaemonSet with the nodes that wait for a successor. Without it, a canary whose successor cannot
/// be created would look like a node on which the DaemonSet does not run.
const VACATED: &str = "husk.dev/rollout";
/// Maximum time for the controller to observe a changed DaemonSet, and the interval at which that is checked.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(120);
const CONTROLLER_INTERVAL: Duration = Duration::from_millis(500);
/// Time within which an online node reports the effect of an edited ConfigMap or Secret on its pod.
const REPORT_TIME: Duration = Duration::from_secs(10);

pub(super) const HELP: &str = "\
With -f, the command shows the changes, gives each DaemonSet a trial and the strategy OnDelete, and takes its ConfigMaps and
Secrets through the canaries too. After a failure, it restores the previous template.

With a name, it only replaces the pods of a DaemonSet that already has that strategy and its new template. A pod is also
replaced if it runs with variables from a ConfigMap or a Secret that has changed since.

Examples:
  husk fleet rollout -f fleet.yaml
  helm template plant ./chart | husk fleet rollout -f - --dry-run
  kubectl rollout undo daemonset/sensor && husk fleet rollout daemonset/sensor";

/// Arguments of `husk fleet rollout`.
#[derive(Args)]
#[command(group = ArgGroup::new("subject").args(["name", "filename"]).required(true))]
pub(super) struct RollOut {
    /// A DaemonSet in the cluster, as NAME or daemonset/NAME
    #[arg(value_name = "DAEMONSET", value_parser = parse_name, conflicts_with_all = ["recursive", "dry_run", "remove_nodes"])]
    name: Option<String>,
    #[command(flatten)]
    files: Files,
    /// Namespace of the objects (default: that in the manifest, or else `default`)
    #[arg(short, long)]
    namespace: Option<String>,
    /// Only validate the manifests and show their changes
    #[arg(long)]
    dry_run: bool,
    /// Accept a template that excludes nodes of the current one; their pods stop at once
    #[arg(long)]
    remove_nodes: bool,
    #[command(flatten)]
    rollout: Rollout,
}

impl RollOut {
    pub(super) async fn run(self, client: &Client) -> Result<ExitCode> {
        let Some(name) = &self.name else { return release::run(&self, client).await };
        let namespace = self.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE);

        let mut target = Replacement::open(client, Address { namespace: namespace.into(), name: name.clone() }).await?;
        let template = &target.tracker.template;
        let found = mistakes::find(&template.set).into_iter().chain(keys::trial_warning(&template.set, None));
        for keys::Warning { field, message } in found {
            err(format_args!("warning: {field}: {message}"));
        }
        if template.trial_time().is_none() {
            err(format_args!(
                "warning: the template lacks {TRIAL}, so a failed node will not return to the old version"
            ));
        }

        target.include_edits(&self.rollout).await?;
        let has_new_variables = !target.tracker.discarded.is_empty();

        let code = self.rollout.drive(client, &mut target).await?;
        match target.outcome {
            Some(Outcome::Stopped) if has_new_variables => {
                err("New pods still get these variables. Correct the ConfigMap or the Secret, and roll out again.");
            }
            Some(Outcome::Stopped) => err(format_args!(
                "New pods still get this template. Correct it or run `kubectl rollout undo daemonset/{name} -n \
                 {namespace}`, and roll out again."
            )),
            Some(Outcome::Finished) | None => {}
        }
        Ok(code)
    }
}

/// The value of [`VACATED`].
#[derive(Default, Deserialize)]
#[serde(default)]
struct Vacated {
    revision: String,
    nodes: BTreeSet<String>,
}

/// The place of a DaemonSet in the cluster's API.
#[derive(Clone)]
struct Address {
    namespace: String,
    name: String,
}

impl Address {
    fn path(&self) -> String {
        format!("/apis/apps/v1/namespaces/{}/daemonsets/{}", encode(&self.namespace), encode(&self.name))
    }

    fn pods_path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods", encode(&self.namespace))
    }

    async fn pods(&self, client: &Client, template: &Template) -> Result<Vec<Pod>, Error> {
        let keep = |pod| Some(Pod::new(pod)).filter(|pod| controller_uid(pod.meta()) == template.uid());
        list(client, &self.pods_path(), &template.selector(), keep).await
    }

    /// Returns the ControllerRevisions of all DaemonSets in the namespace.
    async fn history(&self, client: &Client) -> Result<Vec<Value>, Error> {
        let path = format!("/apis/apps/v1/namespaces/{}/controllerrevisions", encode(&self.namespace));
        list(client, &path, REVISION, Some).await
    }

    /// Waits until the controller has given the DaemonSet's template a revision.
    async fn read_template(&self, client: &Client) -> Result<Template> {
        let Self { name, namespace } = self;
        let remedy = json!({"spec": {"updateStrategy": {"type": "OnDelete"}}});
        let deadline = Instant::now() + CONTROLLER_TIMEOUT;

        loop {
            let set = client.get(&self.path()).await?;
            ensure!(
                is_on_delete(&set),
                "its update strategy is RollingUpdate, which replaces pods without canaries; before you change the \
                 template, run: kubectl patch daemonset/{name} -n {namespace} -p '{remedy}'"
            );

            if is_observed(&set) {
                let history = self.history(client).await?;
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
    address: Address,
    tracker: Tracker,
    /// The names of the nodes that the change affects more than others.
    affected: BTreeSet<String>,
    /// The names of the nodes that do not read a changed default map.
    exempt: BTreeSet<String>,
    outcome: Option<Outcome>,
}

impl<'a> Replacement<'a> {
    async fn open(client: &'a Client, address: Address) -> Result<Self> {
        let subject = format!("daemonset/{} in namespace {}", address.name, address.namespace);
        let tracker = Tracker::new(address.read_template(client).await.context(subject)?);

        let mut target =
            Self { client, address, tracker, affected: BTreeSet::new(), exempt: BTreeSet::new(), outcome: None };
        target.refresh(&[]).await.context("cannot read the pods of the DaemonSet")?;
        Ok(target)
    }

    /// Includes the pods that have the template, but lack an edit of its variables.
    async fn include_edits(&mut self, rollout: &Rollout) -> Result<()> {
        let mut nodes = rollout.nodes(self.client).await?;
        if self.tracker.running(&nodes).is_empty() {
            return Ok(());
        }

        let edits = Edits::read(self.client, &self.tracker.template).await;
        let edits = edits.context("cannot read the ConfigMaps and Secrets of the DaemonSet")?;
        if self.tracker.running(&nodes).iter().any(|(node, pod)| node.is_online() && edits.may_affect(pod)) {
            out(format_args!("waiting {REPORT_TIME:?} for the nodes to report edits of ConfigMaps and Secrets"));
            tokio::time::sleep(REPORT_TIME).await;

            nodes = rollout.nodes(self.client).await?;
            self.refresh(&[]).await.context("cannot read the pods of the DaemonSet")?;
        }

        let running = self.tracker.running(&nodes);
        let initial = running.iter().map(|(_, pod)| pod.uid().to_owned()).collect();
        let outdated = BTreeSet::from_iter(edits.outdated(&running).iter().map(|pod| pod.uid().to_owned()));
        for (node, pod) in &running {
            let name = node.name();
            if outdated.contains(pod.uid()) {
                out(format_args!("{name}: outdated, because its pod is older than an edit of its variables"));
            } else if let Some(object) = edits.unconfirmed(node, pod) {
                err(format_args!("warning: {name} cannot report whether it has the current {object}"));
            }
        }

        self.tracker.initial = initial;
        self.tracker.discarded.extend(outdated);
        Ok(())
    }

    /// Includes the nodes for which the controller has yet to create a first pod, so that they fail if it cannot.
    async fn expect_pods(&mut self, nodes: &[Node]) -> Result<(), Error> {
        let admitted = nodes.iter().filter(|node| node.is_ready() && self.tracker.template.admits(node));
        let mut vacated = self.tracker.vacated.clone();
        vacated.extend(admitted.map(Node::name).filter(|node| !self.tracker.has_pod(node)).map(String::from));
        self.set_vacated(vacated).await
    }

    /// Reads the DaemonSet, and fails if it no longer has the template that the canaries have tried.
    async fn read_set(&self) -> Result<Value, Error> {
        let template = &self.tracker.template;
        let set = find(self.client, &self.address.path()).await?;

        let change = if uid(&set) != template.uid() || is_terminating(&set) {
            "has been deleted"
        } else if pod_template(&set) != template.pod_template() {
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
            self.annotate(&self.address.path(), VACATED, (!nodes.is_empty()).then(|| record.to_string())).await?;
            self.tracker.vacated = nodes;
        }
        Ok(())
    }

    async fn annotate(&self, path: &str, key: &str, value: Option<String>) -> Result<(), Error> {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        self.client.metadata_only().patch(path, Patch::Merge, &patch).await.map(drop)
    }

    fn pod_path(&self, pod: &Pod) -> String {
        format!("{}/{}", self.address.pods_path(), encode(pod.name()))
    }

    async fn delete_pod(&self, node: &Node) -> Result<(), Error> {
        let Some(pod) = self.tracker.live_pod(node.name()) else { return Ok(()) };

        match self.client.delete(&self.pod_path(pod), &json!({"preconditions": {"uid": pod.uid()}})).await {
            Err(error) if !error.is_not_found() && !error.is_conflict() => Err(error),
            _ => Ok(()),
        }
    }

    async fn create_pod(&self, node: &Node) -> Result<(), Error> {
        self.client.create(&self.address.pods_path(), &self.tracker.template.pod(node.name())).await.map(drop)
    }

    /// Returns the error with which the API server would reject a new pod for a node.
    async fn rejection(&self, node: &str) -> Result<Option<String>, Error> {
        match self
            .client
            .create(&format!("{}?dryRun=All", self.address.pods_path()), &self.tracker.template.pod(node))
            .await
        {
            Err(error) if error.is_transient() => Err(error),
            other => Ok(other.err().map(|error| error.to_string())),
        }
    }
}

impl Target for Replacement<'_> {
    async fn refresh(&mut self, nodes: &[Node]) -> Result<(), Error> {
        let template = &self.tracker.template;
        let pods = self.address.pods(self.client, template).await?;

        let set = self.read_set().await?;
        let record = view::meta(&set).annotations().get(VACATED).unwrap_or_default();
        let record: Vacated = serde_json::from_str(record).unwrap_or_default();
        let is_own_record = record.revision == template.revision;
        self.tracker.set_pods(pods);
        self.tracker.vacated = record.nodes;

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
        node.is_ready() && !self.tracker.is_waiting(node)
    }

    fn caveat(&self, node: &Node) -> Option<&str> {
        let pod = self.tracker.live_pod(node.name())?;
        pod.failing_duties().or(pod.outdated_variables())
    }

    fn variant(&self, node: &Node) -> &'static str {
        if self.exempt.contains(node.name()) { "/own-map" } else { "" }
    }

    fn rank(&self, node: &Node) -> u8 {
        // A site that does not work before the change cannot judge it.
        let pod = self.tracker.live_pod(node.name());
        let is_working = pod.is_some_and(|pod| pod.is_ready() && !pod.is_waiting() && !pod.has_never_worked());
        if self.affected.contains(node.name()) {
            0
        } else if is_working {
            1
        } else {
            2
        }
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
        self.outcome = Some(outcome);
        if outcome == Outcome::Stopped {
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
    view::DaemonSet::new(set).spec().update_strategy().type_() == "OnDelete"
}

fn parse_name(text: &str) -> Result<String, String> {
    let (kind, name) = text.split_once('/').unwrap_or(("daemonset", text));

    let is_manifest = [".yaml", ".yml", ".json"].iter().any(|extension| text.ends_with(extension));
    if is_manifest && Path::new(text).is_file() {
        return Err("this is a file; pass a manifest with -f".into());
    }

    match kind.to_lowercase().trim_end_matches(".apps") {
        "daemonset" | "daemonsets" | "ds" if !name.is_empty() => Ok(name.to_owned()),
        _ => Err("expected a DaemonSet, as NAME or daemonset/NAME; use `kubectl rollout` for other workloads".into()),
    }
}
