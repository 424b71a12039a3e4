//! Returns the objects of a release that has failed to their previous state.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use husk_api::json::uid;
use husk_api::view;
use husk_cluster::{Client, Patch, get_bytes};
use serde_json::{Value, json};

use super::Release;
use super::object::Object;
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
/// The kinds of which a new object changes what runs. Others stay, because they may hold data.
const REMOVED_KINDS: [&str; 3] = ["DaemonSet", "NetworkPolicy", "Service"];
/// The kinds whose previous version may have no room for today's data.
const KEPT_KINDS: [&str; 3] = ["CustomResourceDefinition", "PersistentVolume", "PersistentVolumeClaim"];

/// The step at which a release has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The rollout of the last DaemonSet that has been written.
    Rollout,
    /// The comparison of the work, after all objects have been written.
    Work,
}

/// The nodes that return to the previous template.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Unfinished,
}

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

impl Release {
    /// Restores what has been written. `targets` are the DaemonSets whose rollout has begun.
    pub(super) async fn restore(
        &self,
        client: &Client,
        targets: &mut [Replacement<'_>],
        failure: Failure,
        rollout: &Rollout,
    ) -> Result<()> {
        // Parts of one release depend on each other, so only a DaemonSet that has changed alone may stay on some nodes.
        let is_alone = |earlier: &[Replacement<'_>]| earlier.iter().all(|it| !self.changes(it));
        let scope = match (failure, targets.split_last()) {
            (Failure::Rollout, Some((last, earlier))) if is_alone(earlier) && last.tracker.has_proven_pod() => {
                Scope::Unfinished
            }
            _ => Scope::All,
        };

        for object in self.edits.iter().filter(|it| failure == Failure::Work && !KEPT_KINDS.contains(&it.kind())) {
            object.restore(client).await?;
            out(format_args!("{object}: the previous version is restored"));
        }

        let has_predecessor = self.updates.iter().any(|update| !update.set.live.is_null());
        let removes = scope == Scope::All && has_predecessor;
        let mut restored = Vec::new();
        for target in targets.iter_mut().rev() {
            restored.extend(restore_template(target, scope).await?);
        }

        if removes {
            let sets = self.updates.iter().take(targets.len()).map(|update| &update.set);
            let is_added = |it: &&Object| it.live.is_null() && REMOVED_KINDS.contains(&it.kind());
            for object in sets.chain(&self.additions).filter(is_added) {
                client.delete(&object.path(), &Value::Null).await.with_context(|| format!("cannot delete {object}"))?;
                out(format_args!("{object}: deleted, because the release has added it"));
            }
        }

        let is_deleted = removes && self.updates[targets.len() - 1].set.live.is_null();
        let stopped = targets.last().filter(|_| failure == Failure::Rollout && !is_deleted);
        if let Some(last) = stopped.filter(|it| previous(&it.tracker.template.set).is_none()) {
            let name = &last.address.name;
            err(format_args!(
                "daemonset/{name} has no template to restore; correct the manifest, or pass --retry-failed"
            ));
        }

        for Restored { mut target, nodes } in restored {
            settle(&mut target, &nodes, rollout).await.with_context(|| unfinished(&target.address))?;
        }
        Ok(())
    }
}

/// A DaemonSet with its previous template, and the names of the nodes that return to it.
struct Restored<'a> {
    target: Replacement<'a>,
    nodes: BTreeSet<String>,
}

/// Restores the previous template if there is one, and starts to replace the pods of the release.
async fn restore_template<'a>(failed: &mut Replacement<'a>, scope: Scope) -> Result<Option<Restored<'a>>> {
    let client = failed.client;
    let mut nodes = list(client, "/api/v1/nodes", "", |node| Some(Node::new(node))).await?;
    failed.refresh(&[]).await?;
    nodes.retain(|node| match failed.state(node) {
        Ok(State::Requested(_) | State::Failed(_)) => true,
        Ok(State::Done) => scope == Scope::All,
        _ => false,
    });
    if let Some(node) = nodes.iter().find(|node| matches!(failed.state(node), Ok(State::Failed(_)))) {
        print_log(failed, node).await;
    }

    let set = &failed.tracker.template.set;
    let Some(previous) = previous(set) else { return Ok(None) };

    // The API server fails a test of any text with a character that it escapes, such as `>`.
    let patch = json!([
        {"op": "test", "path": "/metadata/generation", "value": view::meta(set).generation()},
        {"op": "add", "path": "/spec/template", "value": previous},
        {"op": "remove", "path": format!("/metadata/annotations/{}", PREVIOUS.replace('/', "~1"))},
    ]);
    let patched = client.patch(&failed.address.path(), Patch::Json, &patch).await;
    patched.context("cannot restore the previous template; run the same command again")?;

    out(format_args!("daemonset/{}: the previous template is restored", failed.address.name));
    if scope == Scope::Unfinished {
        out("the nodes that are done keep the release; to continue past a faulty site, pass --max-failures or -l");
    }

    let mut target = Replacement::open(client, failed.address.clone()).await.context(unfinished(&failed.address))?;
    let pending = Vec::from_iter(nodes.iter().filter(|node| target.state(node) == Ok(State::Pending)));
    target.request(&pending).await.context(unfinished(&failed.address))?;
    Ok(Some(Restored { target, nodes: nodes.iter().map(|node| node.name().to_owned()).collect() }))
}

/// Returns the remedy for an error after the restore, when the same command would roll out the failed release again.
fn unfinished(Address { namespace, name }: &Address) -> String {
    let remedy = format!("husk fleet rollout -n {namespace} daemonset/{name}");
    format!("the previous template is restored, but not all of its pods; run `{remedy}`")
}

/// Waits for the restored pods, because a node compares the next release with the pod that runs just before it.
async fn settle(target: &mut Replacement<'_>, names: &BTreeSet<String>, rollout: &Rollout) -> Result<()> {
    let started = Instant::now();
    loop {
        let returning = |node| Some(Node::new(node)).filter(|node| names.contains(node.name()));
        let nodes = list(target.client, "/api/v1/nodes", "", returning).await?;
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
