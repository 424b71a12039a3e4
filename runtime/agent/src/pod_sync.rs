//! Synchronises pods between the API and the node: desired state goes to the node, and statuses come back.

#[cfg(test)]
mod cost;
mod listing;
mod mirrors;
mod placement;
pub(crate) mod scheduling;
mod spec;
mod status;
mod status_queue;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use husk_api::static_pod::file;
use husk_api::{Gates, view};
use husk_apiserver::{Key, Object, Objects, PODS, Shared, StorageError};
use husk_core::io::PodUid;
use husk_node::container::log_store::LogStore;
use husk_node::net::NodeAddresses;
use husk_node::{Kubelet, NodeUpdate, PodState};
use husk_util::{RestartableLoop, idle};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::time::{Instant, sleep_until};

use crate::health::Health;
use crate::pod_object::{State, is_mirror, node_uid, uid_of};
use crate::pod_sync::listing::{Listed, Listing};
use crate::pod_sync::status_queue::StatusQueue;
use crate::state::records::RecordWriter;
use crate::status::wall_clock::WallClock;

/// Delay before retrying after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of changes of objects that are handled before statuses are written again.
const CHANGES_PER_TURN: usize = 1024;

/// The controller that keeps Pod objects and the node in sync.
pub(crate) struct PodSync {
    /// Dereferences to `husk_node::Kubelet`, which has the methods that are called here.
    node: Arc<Kubelet>,
    objects: Objects,
    wall: Arc<WallClock>,
    /// The directory against which the image paths of API pods are resolved.
    base: PathBuf,
    gates: Gates,
    known: HashMap<PodUid, KnownPod>,
    /// Revision up to which the changes of pod objects have been passed to the node.
    applied: u64,
    records: Arc<RecordWriter>,
    updates: broadcast::Receiver<NodeUpdate>,
    /// Updates that were received from the node and are not written yet.
    pending: StatusQueue,
    /// Whether the last write of an object failed.
    last_write_failed: bool,
    health: Arc<Health>,
}

/// A pod that has an object or needs one.
struct KnownPod {
    key: Key,
    /// Whether it is a static pod, which runs regardless of clients and whose object is only a mirror.
    is_static: bool,
    /// Whether the node has forgotten the pod while a finalizer keeps its object.
    is_forgotten: bool,
    /// Whether the node is deleting the pod, so that the deletion in its object is not that of a client.
    is_stopping: bool,
    /// A mirror of this static pod was deleted, so the next one needs a uid of its own.
    mirror_was_deleted: bool,
    /// Revision of the object after the node's status was last written to it.
    status_revision: u64,
}

impl PodSync {
    /// Creates the controller. `restored` holds the objects of the pods that the node already has, in any state.
    pub(crate) fn new(
        node: Arc<Kubelet>,
        objects: Objects,
        wall: Arc<WallClock>,
        (base, gates): (PathBuf, Gates),
        records: Arc<RecordWriter>,
        restored: &[Shared],
        health: Arc<Health>,
    ) -> Self {
        let known = restored.iter().map(|object| (uid_of(object), KnownPod::new(view::meta(object)))).collect();
        let (updates, pending) = (node.watch(), StatusQueue::default());
        Self {
            node,
            objects,
            wall,
            base,
            gates,
            known,
            applied: 0,
            records,
            updates,
            pending,
            last_write_failed: false,
            health,
        }
    }

    /// Sets the status of every restored pod, before the API serves requests.
    pub(crate) async fn publish_restored(&mut self) {
        match Listing::read(&self.objects, &|_| false).await {
            Ok(listing) => self.resync(listing.pods).await,
            Err(error) => tracing::warn!(%error, "cannot publish the statuses of restored pods yet"),
        }
        // The collected statuses are durable after this write, even if their pods have changed again since.
        self.records.write_pending().await;
        for _ in 0..self.pending.rounds().max(1) {
            self.write_if(&|_| true).await;
        }
    }

    /// Runs for the lifetime of the agent.
    pub(crate) async fn run(mut self) {
        let mut supervised = RestartableLoop::new("pod-sync");
        let mut is_restart = false;
        while supervised.run(self.follow_with_retries(&mut is_restart)).await.is_none() {}
    }

    async fn follow_with_retries(&mut self, is_restart: &mut bool) {
        loop {
            match self.follow(std::mem::replace(is_restart, true)).await {
                Ok(()) => return,
                // The retry starts with a fresh list, so no change is missed.
                Err(error) => tracing::warn!(%error, "restarting the watch of pods"),
            }
            idle(tokio::time::sleep(RETRY_DELAY)).await;
        }
    }

    /// Lists and watches the pods. Returns when the node has stopped. `is_restart` is set if an earlier watch
    /// failed.
    async fn follow(&mut self, is_restart: bool) -> Result<(), StorageError> {
        let is_news = |object: &Object| object.revision() > self.applied || !self.known.contains_key(&node_uid(object));
        let listing = Listing::read(&self.objects, &is_news).await?;
        if is_restart {
            self.apply_missed_changes(&listing);
        }
        for object in listing.selected {
            self.apply_desired(&node_uid(&object), &object, None);
        }
        self.applied = listing.revision;

        let mut changes = self.objects.watch(PODS.scope(None), listing.revision)?;
        let mut written = self.records.written();
        let mut saved = self.node.logs().store().map(LogStore::written);
        self.resync(listing.pods).await;
        self.health.is_restored.store(true, Ordering::Relaxed);
        loop {
            // One write causes many changes, so the watch would expire if each got only one turn.
            for _ in 0..CHANGES_PER_TURN {
                let Some(change) = changes.next_update().now_or_never() else { break };
                self.handle_change(&change?).await?;
            }
            let due = self.pending.next_deadline();
            tokio::select! {
                () = std::future::ready(()), if self.pending.has_more_ready => {
                    tokio::task::yield_now().await;
                    self.write().await;
                }
                change = changes.next_update() => self.handle_change(&change?).await?,
                _ = written.changed(), if due.is_some() => self.write().await,
                Some(()) = async { saved.as_mut()?.changed().await.ok() }, if due.is_some() => self.write().await,
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => self.write().await,
                update = idle(self.updates.recv()) => {
                    let has_lagged = match update {
                        Ok(update) => self.receive(update),
                        Err(RecvError::Lagged(_)) => true,
                        Err(RecvError::Closed) => return Ok(()),
                    };
                    if has_lagged {
                        // Older updates that are still queued must not overwrite the current states.
                        self.drain_updates();
                        let listing = Listing::read(&self.objects, &|_| false).await?;
                        self.resync(listing.pods).await;
                    } else {
                        self.write().await;
                    }
                }
            }
        }
    }

    /// Reconciles all objects with the node's current state.
    async fn resync(&mut self, objects: Vec<Listed>) {
        let Some(states) = self.node.pods().await else { return };
        for state in &states {
            if let Some(current) = State::from_pod_state(state) {
                self.pending.state(&state.uid, current);
            }
        }
        let on_node: HashMap<&PodUid, &PodState> = states.iter().map(|state| (&state.uid, state)).collect();
        let object_uids: HashSet<&PodUid> = objects.iter().map(|object| &object.uid).collect();
        self.known.retain(|uid, _| on_node.contains_key(uid) || object_uids.contains(uid));
        for object in objects {
            let uid = object.uid;
            let state = on_node.get(&uid);
            let is_on_node = state.is_some_and(|state| state.status.is_some());
            let is_static = self.known.get(&uid).is_some_and(|known| known.is_static);
            let file = state.and_then(|state| file(&state.pod));
            if let Some(file) = file.filter(|file| is_static && object.file.as_deref() != Some(file)) {
                self.pending.push_file_change(&uid, file.to_owned());
            }
            if let Some(known) = object.force_deleted.filter(|_| !is_on_node) {
                self.known.entry(uid.clone()).or_insert(known);
            }
            // This includes pods that the node deleted itself, for example by preemption.
            if !is_on_node && self.known.contains_key(&uid) {
                self.pending.push_missed_termination(&uid, !on_node.contains_key(&uid));
            }
        }
        self.write().await;
    }

    fn addresses(&self) -> NodeAddresses {
        self.node.network().addresses().borrow().clone()
    }

    /// Queues an update and all others that are waiting in the channel. Returns true if updates were lost.
    fn receive(&mut self, update: NodeUpdate) -> bool {
        self.pending.push(update);
        self.drain_updates()
    }

    /// Queues all updates that are waiting in the channel. Returns true if updates were lost.
    fn drain_updates(&mut self) -> bool {
        let mut has_lagged = false;
        loop {
            match self.updates.try_recv() {
                Ok(update) => self.pending.push(update),
                Err(TryRecvError::Lagged(_)) => has_lagged = true,
                Err(TryRecvError::Empty | TryRecvError::Closed) => return has_lagged,
            }
        }
    }
}

impl KnownPod {
    fn new(meta: view::ObjectMeta<'_>) -> Self {
        let key = PODS.key(meta.namespace(), meta.name());
        Self {
            key,
            is_static: is_mirror(meta),
            is_forgotten: false,
            is_stopping: false,
            mirror_was_deleted: false,
            status_revision: 0,
        }
    }
}
