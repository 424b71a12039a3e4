//! Returns a DaemonSet to its previous template, so that no further node gets a release that has failed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use husk_api::internal::json::uid;
use husk_api::internal::view;
use husk_cluster::internal::get_bytes;
use husk_cluster::{Client, Patch};
use serde_json::{Value, json};

use crate::cluster_admin::list;
use crate::fleet::daemon_set::template::{Template, is_observed, pod_template};
use crate::fleet::daemon_set::tracker::Tracker;
use crate::fleet::daemon_set::{Address, Replacement};
use crate::fleet::node::Node;
use crate::fleet::pod::latest_revision;
use crate::fleet::rollout::{POLL_INTERVAL, Rollout, State, Target as _};
use crate::out::{err, out, printable};

/// The annotation of a DaemonSet with the template to restore, in JSON. It is written together with the new template.
pub(super) const PREVIOUS: &str = "husk.dev/rollout-previous";
/// Number of lines that are shown of each failed container's log, and the timeout for reading them.
const LOG_LINES: u32 = 5;
const LOG_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the template to restore if the next one fails: the current one, unless its own rollout has proven nothing.
pub(super) async fn fallback(client: &Client, address: &Address, set: &Value) -> Result<Value> {
    let current = pod_template(set).to_value();
    let Some(previous) = previous(set) else { return Ok(current) };

    let history = address.history(client).await?;
    let revision = latest_revision(&history, uid(set)).unwrap_or_default().to_owned();
    let mut tracker = Tracker::new(Template { set: set.clone(), revision });
    tracker.set_pods(address.pods(client, &tracker.template).await?);

    Ok(if is_observed(set) && tracker.has_proven_pod() { current } else { previous })
}

/// Restores the template of a stopped rollout, and replaces the release's pods that have not passed their trial.
pub(super) async fn restore(failed: &Replacement<'_>, rollout: &Rollout) -> Result<()> {
    let client = failed.client;
    let name = &failed.address.name;
    let set = &failed.tracker.template.set;
    let Some(previous) = previous(set) else {
        err(format_args!("daemonset/{name} has no template to restore; correct the manifest, or pass --retry-failed"));
        return Ok(());
    };

    let patch = json!([
        {"op": "test", "path": "/spec/template", "value": pod_template(set).to_value()},
        {"op": "add", "path": "/spec/template", "value": previous},
        {"op": "remove", "path": format!("/metadata/annotations/{}", PREVIOUS.replace('/', "~1"))},
    ]);
    let patched = client.patch(&failed.address.path(), Patch::Json, &patch).await;
    patched.context("cannot restore the previous template; run the same command again")?;

    // From here on, the same command would roll out the failed release again.
    replace_pods(failed, rollout).await.with_context(|| {
        let remedy = format!("husk fleet rollout -n {} daemonset/{name}", failed.address.namespace);
        format!("the previous template is restored, but not all of its pods; run `{remedy}`")
    })
}

async fn replace_pods(failed: &Replacement<'_>, rollout: &Rollout) -> Result<()> {
    let client = failed.client;
    let name = &failed.address.name;

    let has_release = |node: &Node| matches!(failed.state(node), Ok(State::Requested(_) | State::Failed(_)));
    let read_nodes = async || list(client, "/api/v1/nodes", "", |node| Some(Node::new(node)).filter(has_release)).await;
    let nodes = read_nodes().await?;
    if let Some(node) = nodes.iter().find(|node| matches!(failed.state(node), Ok(State::Failed(_)))) {
        print_log(failed, node).await;
    }

    out(format_args!("daemonset/{name}: the previous template is restored"));
    if failed.tracker.has_proven_pod() {
        out("the nodes that are done keep the release; to continue past a faulty site, pass --max-failures or -l");
    }

    let mut target = Replacement::open(client, failed.address.clone()).await?;
    target.request(&Vec::from_iter(nodes.iter().filter(|node| target.state(node) == Ok(State::Pending)))).await?;

    // A node compares the next release with the pod that runs just before it, so that pod must have settled.
    let started = Instant::now();
    loop {
        let nodes = read_nodes().await?;
        target.refresh(&nodes).await?;

        let is_busy = |node: &&Node| target.is_online(node) && target.state(node).is_ok_and(|it| it != State::Done);
        let busy = Vec::from_iter(nodes.iter().filter(is_busy).map(Node::name));
        if busy.is_empty() {
            return Ok(());
        }
        if started.elapsed() > rollout.retry_time.saturating_add(target.tracker.template.ready_time()) {
            err(format_args!("warning: it has yet to pass on {}; see `husk fleet status`", busy.join(", ")));
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the template that an unfinished rollout has replaced.
pub(super) fn previous(set: &Value) -> Option<Value> {
    serde_json::from_str(view::meta(set).annotations().get(PREVIOUS)?).ok()
}

/// Prints the end of a failed pod's logs before they are deleted with it, if its node is reachable.
async fn print_log(failed: &Replacement<'_>, node: &Node) {
    let Some(pod) = failed.tracker.live_pod(node.name()).map(|pod| failed.pod_path(pod)) else { return };
    let client = failed.client.with_timeout(LOG_TIMEOUT);

    let spec = failed.tracker.template.pod_spec();
    for container in spec.init_containers().chain(spec.containers()) {
        let name = container.name();
        let path = format!("{pod}/log?tailLines={LOG_LINES}&container={name}");

        for line in String::from_utf8_lossy(&get_bytes(&client, &path).await.unwrap_or_default()).lines() {
            out(format_args!("  {}/{name} | {}", node.name(), printable(line)));
        }
    }
}
