//! Keeps a deleted pod running until its successor can start without the network.
//!
//! A controller creates the successor only when the old pod is gone. The node therefore confirms the deletion at once,
//! and *holds* the replica. It then prepares the successor, and [exchanges](exchange) the two. If no successor appears,
//! the [owner] shows whether the deletion was a real one. The agent pins the configuration of a held replica, and decides
//! the [trials] of successors.

pub(super) mod exchange;
mod owner;
pub(super) mod report;
mod rules;
pub(super) mod trials;

use std::collections::BTreeSet;
use std::time::Duration;

use husk_api::replica::{HAND_OVER, HELD, is_replica};
use husk_api::trial::Record;
use husk_api::{trial, view};
use husk_apiserver::preparation::{Preparation, Stage};
use husk_apiserver::{Object, PODS};
use husk_util::SmallMap;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use self::rules::{is_held, is_other_of_same_workload, is_sibling, is_successor, may_hold, patience};
use super::plan::{Step, delete, has_ended, new_replica};
use super::pods::PodLoop;
use crate::context::store_error;
use crate::json::{Name, collection_path, is_terminal, is_terminating, items, name_in, name_of, uid_of};
use crate::report::events;
use crate::report::status::Refusal;
use crate::{Error, encode};

/// The taints that keep a controller from creating a pod for this node, until shortly after it has reconnected.
const OUTAGE_TAINTS: [&str; 2] = ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"];
/// Maximum time for which those taints prolong the wait for a successor.
const MAX_TAINTED_TIME: Duration = Duration::from_secs(600);
/// Maximum interval at which the owner of a blocked rollout is read again.
const MAX_OWNER_INTERVAL: Duration = Duration::from_secs(900);
/// Maximum time by which reading the new template delays the deletion of a pod without a hand-over.
const TEMPLATE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a pod is reconciled while it waits for a step of another pod of its workload.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The hand-overs in progress.
#[derive(Default)]
pub(super) struct HandOvers {
    /// The held replicas, each with its wait if it has no successor.
    held: SmallMap<Name, Option<Wait>>,
    /// The preparations of successors. Dropping one ends it.
    preparations: Vec<Preparation>,
    /// The names whose removal from the cluster the node has seen, and not yet acted on. A pod that is merely missing
    /// from a list may have been lost in the restore of a backup.
    pub(super) deleted: BTreeSet<Name>,
}

/// The wait for a successor to appear.
#[derive(Clone, Copy)]
struct Wait {
    /// The number of the connection during which it has begun. Time without a connection does not count.
    connection: u64,
    since: Instant,
    until: Instant,
    /// Whether the Node had an outage taint at the last look. The controller's time begins when it is gone.
    was_tainted: bool,
}

impl HandOvers {
    /// Returns the names of the held replicas.
    pub(super) fn held(&self) -> impl Iterator<Item = &Name> {
        self.held.keys()
    }
}

/// Whether the usual plan applies to a name.
#[derive(PartialEq, Eq)]
pub(super) enum Handling {
    Usual,
    Done,
}

impl PodLoop {
    /// Holds the replica of a deleted pod, for as long as that is right. Null stands for a pod that does not exist.
    pub(super) async fn hand_over(&mut self, name: &Name, remote: &Value, local: &Value) -> Result<Handling, Error> {
        if !rules::is_live_replica(local) || is_held(local) {
            self.hand_overs.deleted.remove(name);
        }
        if local.is_null() && exchange::is_due(&self.context, name).await? {
            self.poll(name);
            return Ok(Handling::Done);
        }

        let is_same = uid_of(remote) == uid_of(local);
        let has_record = self.can_hand_over() && is_replica(local);
        let record = if has_record { trials::record(&self.context, local).await? } else { Record::default() };
        if self.hide_failure(name, local, &record).await? == Handling::Done
            || (!is_same && self.drain(name, remote).await? == Handling::Done)
        {
            return Ok(Handling::Done);
        }

        let wait = self.patience_for(name, remote, local, &record).await;
        // A cluster that was restored from a backup may have a held pod again.
        let is_wanted = wait.is_some() || (is_held(local) && (!is_same || is_terminating(remote)));
        if !is_wanted
            || !self.can_hand_over()
            || self.replicas(|pod| pod.phase() == "Running").await?.iter().any(|other| is_sibling(local, other))
        {
            // A successor that was waiting for this replica may start without it.
            if self.hand_overs.held.remove(name).is_some() {
                self.queue_waiting();
            }
            return Ok(Handling::Usual);
        }

        if let Some(wait) = wait {
            self.hold(name, local, wait).await?;
        }
        self.hand_overs.held.get_or_insert_with(name.clone(), Default::default);
        if is_same && let Some(step) = delete(remote) {
            self.perform(step, name, remote, local).await?;
        }

        if self.remote.values().any(|pod| is_successor(local, pod)) {
            self.hand_overs.held.insert(name.clone(), None);
            // The successor in a StatefulSet has the same name.
            if is_successor(local, remote) {
                self.perform(Step::Start, name, remote, local).await?;
            }
        } else if self.has_waited(name, local).await? {
            tracing::info!(namespace = name.0, pod = name.1, "stopping a deleted pod that has no successor");
            self.hand_overs.held.remove(name);
            return Ok(Handling::Usual);
        } else if !is_same
            && is_terminating(remote)
            && let Some(step) = delete(remote)
        {
            self.perform(step, name, remote, local).await?;
        }
        Ok(Handling::Done)
    }

    /// Returns the time for which a replica waits for a successor, if it is to be held from now on.
    async fn patience_for(&mut self, name: &Name, remote: &Value, local: &Value, record: &Record) -> Option<Duration> {
        // A replica on trial either starts or is replaced by one that does.
        let is_prepared = self.stage_of(local) == Some(Stage::Ready) || trials::is_on_trial(record, local);
        if !self.can_hand_over() || is_held(local) || !rules::is_worth_holding(local, is_prepared) {
            return None;
        }
        if uid_of(remote) != uid_of(local) {
            return patience(local).filter(|_| !self.hand_overs.deleted.contains(name));
        }
        if may_hold(remote, local, is_prepared) {
            return patience(remote);
        }
        if !rules::is_ordinary_deletion(remote) || view::meta(remote).annotations().contains_key(HAND_OVER) {
            return None;
        }

        // In the rollout that first asks for a hand-over, only the new template has the annotation.
        if let Some(successor) = self.remote.values().find(|pod| is_successor(local, pod)) {
            return patience(successor);
        }

        // This pod has not asked for a hand-over, so an outage must not keep it running.
        match timeout(TEMPLATE_TIMEOUT, owner::read(&self.context, local)).await {
            Ok(Ok(owner)) => patience(&owner["spec"]["template"]),
            _ => None,
        }
    }

    /// Withholds the final status of a replica that fails its trial. Its controller would send the same version again.
    async fn hide_failure(&mut self, name: &Name, local: &Value, record: &Record) -> Result<Handling, Error> {
        let is_reverted =
            record.rejects(view::meta(local)) || (is_terminating(local) && record.has_displaced(uid_of(local)));
        let awaits_verdict = trial::has_failed(view::Pod::new(local).status())
            && !is_terminating(local)
            && trials::is_on_trial(record, local);
        if !is_reverted && !awaits_verdict {
            return Ok(Handling::Usual);
        }

        self.hand_overs.held.remove(name);
        self.waiting.insert(name.clone());
        if has_ended(local) {
            self.perform(Step::Remove, name, &Value::Null, local).await?;
        }
        Ok(Handling::Done)
    }

    /// Stops the replicas that run in place of an evicted pod, before the eviction is confirmed.
    async fn drain(&mut self, name: &Name, remote: &Value) -> Result<Handling, Error> {
        let mut handling = Handling::Usual;
        if rules::is_drained(remote) {
            for held in self.replicas(|pod| trial::is_held(pod.meta())).await? {
                if is_other_of_same_workload(&held, remote) {
                    exchange::stop(self.context.objects(), &held).await.map_err(store_error)?;
                    self.poll(name);
                    handling = Handling::Done;
                }
            }
        }
        Ok(handling)
    }

    /// Returns whether another replica of a pod's workload is about to be held or exchanged. After an outage, the
    /// deletion of a pod and its successor arrive together.
    async fn has_unsettled_predecessor(&mut self, remote: &Value) -> Result<bool, Error> {
        let due = exchange::successors(&self.context).await.map_err(store_error)?;
        if due.iter().any(|other| is_other_of_same_workload(other, remote)) {
            return Ok(true);
        }

        let mut pods = self.context.objects().read_all(&PODS.scope(None)).await.map_err(store_error)?;
        pods.retain(|pod| pod.is_replica() && !pod.is_terminating() && !trial::is_held(pod.meta()));
        Ok(pods.iter().any(|pod| {
            let current = self.remote.get(&name_in(pod.meta())).filter(|current| uid_of(current) == pod.uid());
            current.is_none_or(is_terminating) && is_successor(&pod.to_value(), remote)
        }))
    }

    fn poll(&mut self, name: &Name) {
        self.queue.add_at(name.clone(), Instant::now() + POLL_INTERVAL);
    }

    /// Prepares a pod that succeeds a held one. Returns the held replica once the two can be exchanged.
    pub(super) async fn succeed(&mut self, name: &Name, remote: &Value) -> Result<Succession, Error> {
        let may_succeed = self.can_hand_over() && view::meta(remote).controller().is_some();
        if exchange::is_due(&self.context, name).await?
            || (may_succeed && self.has_unsettled_predecessor(remote).await?)
        {
            self.poll(name);
            return Ok(Succession::Waiting);
        }

        let replica = new_replica(remote);
        let record = trials::record(&self.context, &replica).await?;
        if record.rejects(view::meta(&replica)) {
            self.waiting.insert(name.clone());
            self.hand_overs.preparations.retain(|it| uid_of(&it.pod) != uid_of(remote));
            self.report(name, remote, &trials::displaced_status(&record, remote)).await?;
            return Ok(Succession::Waiting);
        }

        let is_marked = |pod: &Object| pod.meta().annotations().contains_key(HELD);
        let replicas = if self.can_hand_over() { self.replicas(is_marked).await? } else { Vec::new() };
        let Some(held) = replicas.into_iter().find(|pod| is_held(pod) && is_successor(pod, remote)) else {
            return Ok(Succession::None);
        };

        let running = format!("{} keeps running on the node in its place", name_of(&held).1);
        match self.prepare(name, replica) {
            Stage::Ready => return Ok(Succession::Ready(held)),
            Stage::Running => {
                let state = Refusal::pending("Preparing", format!("The node is fetching the pod's images; {running}"));
                self.report(name, remote, &state.status(&remote["status"])).await?;
            }
            Stage::Failed(cause) => {
                let refusal = Refusal::pending("PreparationFailed", format!("{cause}; {running}"));
                self.refuse(name, remote, &refusal).await?;
            }
        }
        self.waiting.insert(name.clone());
        Ok(Succession::Waiting)
    }

    /// Starts to prepare a replica, unless that has begun for the same spec. Returns the stage.
    fn prepare(&mut self, name: &Name, replica: Value) -> Stage {
        let is_outdated = |pod: &Value| uid_of(pod) == uid_of(&replica) && pod["spec"] != replica["spec"];
        self.hand_overs.preparations.retain(|it| !is_outdated(&it.pod));
        if let Some(stage) = self.stage_of(&replica) {
            return stage;
        }

        let started = self.context.preparer.as_ref().map(|it| it.start(PODS.key(&name.0, &name.1), replica, None));
        self.hand_overs.preparations.extend(started);
        Stage::Running
    }

    fn stage_of(&self, pod: &Value) -> Option<Stage> {
        self.hand_overs.preparations.iter().find(|it| uid_of(&it.pod) == uid_of(pod)).map(Preparation::stage)
    }

    /// Ends the preparations of all pods except those that are pending in the cluster.
    pub(super) fn retain_preparations(&mut self) {
        self.hand_overs.preparations.retain(|it| {
            let remote = self.remote.get(&name_of(&it.pod)).filter(|pod| uid_of(pod) == uid_of(&it.pod));
            remote.is_some_and(|pod| view::Pod::new(pod).status().phase() == "Pending")
        });
    }

    fn can_hand_over(&self) -> bool {
        self.context.preparer.is_some() && !self.is_leaving
    }

    /// Returns the unfinished replicas that `is_wanted` selects. Only these are parsed.
    async fn replicas(&self, is_wanted: fn(&Object) -> bool) -> Result<Vec<Value>, Error> {
        let mut pods = self.context.objects().read_all(&PODS.scope(None)).await.map_err(store_error)?;
        pods.retain(|pod| is_wanted(pod) && pod.is_replica() && !is_terminal(pod.phase()));
        Ok(pods.iter().map(Object::to_value).collect())
    }

    /// Marks the replica, so that it also survives a restart of the agent once the cluster has forgotten it.
    async fn hold(&mut self, name: &Name, local: &Value, patience: Duration) -> Result<(), Error> {
        let seconds = patience.as_secs();
        let mut mark = |pod: &mut Value| {
            pod["metadata"]["annotations"][HELD] = seconds.to_string().into();
            uid_of(pod) == uid_of(local)
        };
        self.context.objects().modify(&PODS.key(&name.0, &name.1), &mut mark).await.map_err(store_error)?;

        let message = format!("The pod keeps running until its successor can start, or for {seconds} s if none is due");
        let mut event = events::warning(local, &self.context.config.node_name, "HandOver", &message);
        event["type"] = "Normal".into();
        self.context.events.push(event.into());
        self.queue.add(name.clone());
        Ok(())
    }

    /// Returns whether the cluster has had enough time to send a successor, and confirms that it has none.
    async fn has_waited(&mut self, name: &Name, local: &Value) -> Result<bool, Error> {
        let now = Instant::now();
        let connection = *self.context.client.connections().borrow();
        let Some(patience) = rules::held_for(local) else { return Ok(false) };

        let known = self.hand_overs.held.get(name).copied().flatten().filter(|wait| wait.connection == connection);
        let mut wait = known.unwrap_or(Wait { connection, since: now, until: now + patience, was_tainted: false });
        let is_tainted = self.has_outage_taint();
        if (std::mem::replace(&mut wait.was_tainted, is_tainted) || is_tainted) && now < wait.since + MAX_TAINTED_TIME {
            wait.until = now + patience;
        }
        self.hand_overs.held.insert(name.clone(), Some(wait));
        if now < wait.until {
            self.queue.add_at(name.clone(), wait.until);
            return Ok(false);
        }

        match owner::is_rollout_blocked(&self.context, local).await {
            Ok(true) => {
                wait.until = now + ((now - wait.since) / 4).min(MAX_OWNER_INTERVAL).max(patience);
                self.hand_overs.held.insert(name.clone(), Some(wait));
                self.queue.add_at(name.clone(), wait.until);
                return Ok(false);
            }
            Ok(false) => {}
            Err(error) if error.is_forbidden() => {
                let message = "The node may not read the pod's workload, so a missing successor counts as a deletion; \
                               run `husk manifests | kubectl apply -f -`";
                tracing::warn!(namespace = name.0, pod = name.1, "{message}");
                let event = events::warning(local, &self.context.config.node_name, "OwnerUnknown", message);
                self.context.events.push(event.into());
            }
            Err(error) => return Err(error),
        }

        // A silent watch proves nothing. If this request needs a new connection, the wait starts again.
        let selector = encode(&format!("spec.nodeName={}", self.context.config.node_name));
        let list =
            self.context.client.get(&format!("{}?fieldSelector={selector}", collection_path("pods", &name.0))).await?;
        let has_successor = items(&list["items"]).iter().any(|pod| is_successor(local, pod));
        let is_over = !has_successor && *self.context.client.connections().borrow() == connection;
        if !is_over {
            self.hand_overs.held.insert(name.clone(), None);
            self.queue.add_at(name.clone(), now + patience);
        }
        Ok(is_over)
    }

    fn has_outage_taint(&self) -> bool {
        let node = self.context.node.borrow();
        let is_of_outage = |taint: view::Taint<'_>| OUTAGE_TAINTS.contains(&taint.key());
        node.as_deref().is_none_or(|node| view::Node::new(node).spec().taints().any(is_of_outage))
    }
}

/// The relation of a new pod to the held replicas.
pub(super) enum Succession {
    /// It succeeds none of them.
    None,
    Waiting,
    /// It is prepared to replace this one.
    Ready(Value),
}
