//! Synchronises pods between the API and the node: desired state goes to the node, and statuses come back.

mod mirrors;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use husk_apiserver::{Change, EventTimes, Key, Objects, PODS, Shared, StorageError};
use husk_core::Input;
use husk_core::event::Event;
use husk_core::io::PodUid;
use serde_json::{Value, json};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::time::{Instant, sleep_until};

use self::mirrors::Attempt;
use super::health::Health;
use super::news::{News, OfPod};
use super::node_events;
use super::pod_object::{self, State, is_from_file, is_leaving, key_of, object_uid, uid_of};
use super::records::Records;
use super::wall::WallClock;
use crate::local::{LocalNode, PodState};
use crate::notice::Notice;
use crate::pod::file;
use crate::static_pods::FILE;

/// Delay before retrying after a failure.
const PAUSE: Duration = Duration::from_millis(500);

/// The controller that keeps Pod objects and the node in sync.
pub(crate) struct Pods {
    node: Arc<LocalNode>,
    objects: Objects,
    wall: Arc<WallClock>,
    /// The directory against which the image paths of API pods are resolved.
    base: PathBuf,
    known: HashMap<PodUid, Known>,
    records: Arc<Records>,
    notices: broadcast::Receiver<Notice>,
    /// Updates that were received from the node and are not written yet.
    heard: News,
    /// Whether the last write of an object failed.
    refused: bool,
    health: Arc<Health>,
}

/// A pod that has an object or needs one.
struct Known {
    key: Key,
    /// Whether it is a static pod, which runs regardless of clients and whose object is only a mirror.
    is_static: bool,
    /// Whether the node has forgotten the pod while a finalizer keeps its object.
    is_over: bool,
    /// A mirror of this static pod was deleted, so the next one needs a uid of its own.
    mirror_was_deleted: bool,
}

impl Pods {
    /// Creates the controller. `restored` holds the objects of the pods that the node already has, in any state.
    pub(crate) fn new(
        node: Arc<LocalNode>,
        objects: Objects,
        wall: Arc<WallClock>,
        base: PathBuf,
        records: Arc<Records>,
        restored: &[Shared],
        health: Arc<Health>,
    ) -> Self {
        let known = restored.iter().map(|object| (uid_of(object), Known::of(object))).collect();
        let (notices, heard) = (node.watch(), News::default());
        Self { node, objects, wall, base, known, records, notices, heard, refused: false, health }
    }

    /// Sets the status of every restored pod, before the API serves requests.
    pub(crate) async fn begin(&mut self) {
        match self.objects.list(&PODS.scope(None)).await {
            Ok(page) => self.compare(&page.items).await,
            Err(error) => tracing::warn!(%error, "cannot publish the statuses of restored pods yet"),
        }
        // The collected statuses are durable after this write, even if their pods have changed again since.
        self.records.write_pending().await;
        self.write_if(|_| true).await;
    }

    /// Runs for the lifetime of the agent.
    pub(crate) async fn run(mut self) {
        loop {
            match self.follow().await {
                Ok(()) => return,
                // The retry starts with a fresh list, so no change is missed.
                Err(error) => tracing::warn!(%error, "restarting the watch of pods"),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Lists and watches the pods. Returns when the node has stopped.
    async fn follow(&mut self) -> Result<(), StorageError> {
        let scope = PODS.scope(None);
        let page = self.objects.list(&scope).await?;
        for object in &page.items {
            self.wanted(object, None);
        }
        let mut changes = self.objects.watch(scope, page.revision)?;
        self.compare(&page.items).await;
        self.health.is_restored.store(true, Ordering::Relaxed);
        let mut written = self.records.written();
        loop {
            let due = self.heard.due();
            tokio::select! {
                change = changes.next() => self.changed(&*change?).await?,
                _ = written.changed(), if due.is_some() => self.write().await,
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => self.write().await,
                notice = self.notices.recv() => {
                    let has_lagged = match notice {
                        Ok(notice) => self.hear(notice),
                        Err(RecvError::Lagged(_)) => true,
                        Err(RecvError::Closed) => return Ok(()),
                    };
                    if has_lagged {
                        // Older notices that are still queued must not overwrite the current states.
                        self.drain_notices();
                        let page = self.objects.list(&PODS.scope(None)).await?;
                        self.compare(&page.items).await;
                    } else {
                        self.write().await;
                    }
                }
            }
        }
    }

    /// Reconciles all objects with the node's current state.
    async fn compare(&mut self, objects: &[Shared]) {
        let Some(states) = self.node.pods().await else { return };
        for state in &states {
            if let Some(shown) = State::of(state) {
                self.heard.state(&state.uid, shown);
            }
        }
        let there: HashMap<&PodUid, &PodState> = states.iter().map(|state| (&state.uid, state)).collect();
        let of_objects: HashSet<PodUid> = objects.iter().map(|object| uid_of(object)).collect();
        self.known.retain(|uid, _| there.contains_key(uid) || of_objects.contains(uid));
        for object in objects {
            let uid = uid_of(object);
            let state = there.get(&uid);
            let is_there = state.is_some_and(|state| state.status.is_some());
            let is_static = self.known.get(&uid).is_some_and(|known| known.is_static);
            let file = state.and_then(|state| file(&state.pod));
            if let Some(file) = file.filter(|file| is_static && object["metadata"]["annotations"][FILE] != *file) {
                self.heard.moved(&uid, file.to_owned());
            }
            if !is_there && (is_static || is_leaving(object)) {
                self.heard.missed(&uid, !there.contains_key(&uid));
            }
        }
        self.write().await;
    }

    async fn changed(&mut self, change: &Change) -> Result<(), StorageError> {
        match (&change.after, &change.before) {
            (Some(object), before) => {
                self.wanted(object, before.as_ref());
                let is_mirror = self.known.get(&uid_of(object)).is_some_and(|known| known.is_static);
                if is_mirror && is_leaving(object) && before.as_ref().is_none_or(|before| !is_leaving(before)) {
                    // Deleting a mirror pod does not delete the static pod (META-12).
                    self.objects.remove(&change.key, object_uid(object)).await?;
                }
                Ok(())
            }
            (None, Some(before)) => {
                let uid = uid_of(before);
                if self.known.get(&uid).is_some_and(|known| known.is_over) {
                    self.known.remove(&uid);
                    self.records.forget(&uid);
                } else if let Some(known) = self.known.get_mut(&uid).filter(|known| known.is_static) {
                    known.mirror_was_deleted = true;
                } else if !is_from_file(before) {
                    // The object is gone: either it was force-deleted, or the node removed it and ignores this call.
                    self.node.delete(&uid, Some(0));
                }
                self.make_mirrors(&change.key).await
            }
            (None, None) => Ok(()),
        }
    }

    /// Passes a pod's desired state to the node. `before` is the previous version of the object.
    fn wanted(&mut self, object: &Shared, before: Option<&Shared>) {
        let uid = uid_of(object);
        if is_from_file(object) {
            return;
        }
        let is_new = !self.known.contains_key(&uid);
        if is_new && is_leaving(object) && (before.is_some() || is_over(object)) {
            // The node has already terminated the pod: this change is stale, or a finalizer keeps the object.
            return;
        }
        if is_new || before.is_some_and(|before| pod_object::asks_otherwise(before, object)) {
            match husk_api::from_json(object) {
                Ok(pod) => drop(self.node.apply(pod, self.base.clone())),
                Err(error) => return tracing::error!(pod = %uid, %error, "cannot decode the Pod object"),
            }
            self.known.insert(uid.clone(), Known::of(object));
        }
        for condition in pod_object::conditions_of_clients(object, before) {
            self.node.tell(Input::ConditionSet { pod: uid.clone(), condition });
        }
        let grace = |object: &Shared| object["metadata"]["deletionGracePeriodSeconds"].as_i64();
        if is_leaving(object) && before.is_none_or(|before| !is_leaving(before) || grace(before) != grace(object)) {
            self.node.tell(pod_object::deletion(object));
        }
    }

    /// Queues an update and all others that are waiting in the channel. Returns true if updates were lost.
    fn hear(&mut self, notice: Notice) -> bool {
        self.heard.take(notice);
        self.drain_notices()
    }

    /// Queues all updates that are waiting in the channel. Returns true if updates were lost.
    fn drain_notices(&mut self) -> bool {
        let mut has_lagged = false;
        loop {
            match self.notices.try_recv() {
                Ok(notice) => self.heard.take(notice),
                Err(TryRecvError::Lagged(_)) => has_lagged = true,
                Err(TryRecvError::Empty | TryRecvError::Closed) => return has_lagged,
            }
        }
    }

    /// Publishes the updates of pods whose records are on disk, so that a power cut never reverts what a client has
    /// seen. While the disk rejects records, updates are published anyway. A failed write for one pod is retried
    /// without delaying the others.
    async fn write(&mut self) {
        let records = self.records.clone();
        self.write_if(move |uid| records.is_refused() || !records.is_pending(uid)).await;
    }

    async fn write_if(&mut self, is_durable: impl Fn(&PodUid) -> bool) {
        let of_node = std::mem::take(&mut self.heard.of_node);
        node_events::record(&self.objects, self.node.node_name(), of_node).await;
        let ready = self.heard.take_ready(is_durable);
        let mut refused = None;
        for (uid, mut news) in ready {
            if refused.is_some() && news.needs_disk() {
                self.heard.put_back(uid, news);
            } else if let Err(error) = self.write_news(&uid, &mut news).await {
                refused = Some(error);
                self.heard.put_back(uid, news);
            }
        }
        match &refused {
            Some(error) if !self.refused => {
                tracing::warn!(%error, "cannot remove terminated pods yet; retrying")
            }
            None if self.refused && self.heard.is_empty() => tracing::info!("terminated pods can be removed again"),
            Some(_) | None => {}
        }
        self.refused = refused.is_some() || self.refused && !self.heard.is_empty();
    }

    /// Writes a pod's pending updates, clearing each one that succeeds.
    async fn write_news(&mut self, uid: &PodUid, news: &mut OfPod) -> Result<(), StorageError> {
        if news.replaces_predecessor {
            self.gone(uid).await?;
            self.known.remove(uid);
            news.replaces_predecessor = false;
        }
        if std::mem::take(&mut news.needs_mirror) {
            self.make_mirror(uid, Attempt::Retry).await?;
        }
        if let Some(state) = news.state.take() {
            self.write_status(uid, &state).await?;
        }
        if let Some(file) = &news.file {
            self.write_file(uid, file).await?;
            news.file = None;
        }
        // Write the events first, because the pod may be removed next.
        for event in std::mem::take(&mut news.events) {
            self.write_event(&event).await?;
        }
        if news.is_gone {
            self.gone(uid).await?;
            news.is_gone = false;
        }
        if news.is_forgotten {
            self.forgotten(uid).await?;
        }
        Ok(())
    }

    /// Handles a pod that the node has forgotten and whose object may remain. The record is removed last, because it
    /// holds the pod's outcome.
    async fn forgotten(&mut self, uid: &PodUid) -> Result<(), StorageError> {
        if let Some(known) = self.known.get_mut(uid).filter(|known| !known.is_static)
            && self.objects.get(&known.key).await?.is_some_and(|object| uid_of(&object) == *uid)
        {
            known.is_over = true;
            return Ok(());
        }
        self.known.remove(uid);
        self.records.forget(uid);
        Ok(())
    }

    async fn write_status(&mut self, uid: &PodUid, state: &State) -> Result<(), StorageError> {
        if !self.known.contains_key(uid) && !self.make_mirror(uid, Attempt::First).await? {
            return Ok(());
        }
        let Some(known) = self.known.get(uid) else { return Ok(()) };
        let wall = self.wall.now();
        let written = self.objects.update(&known.key, |object| {
            uid_of(object) == *uid && pod_object::show(object, state, known.is_static, &wall)
        });
        written.await.map(drop)
    }

    /// Records the manifest's file name in the mirror pod. After a restart, this identifies the pod of a file that
    /// cannot be read.
    async fn write_file(&self, uid: &PodUid, file: &str) -> Result<(), StorageError> {
        let Some(known) = self.known.get(uid).filter(|known| known.is_static) else { return Ok(()) };
        let is_new = |object: &mut Value| {
            let known = &mut object["metadata"]["annotations"][FILE];
            let is_new = *known != file;
            *known = file.into();
            is_new
        };
        let written = self.objects.update(&known.key, |object| uid_of(object) == *uid && is_new(object));
        written.await.map(drop)
    }

    async fn write_event(&self, event: &Event) -> Result<(), StorageError> {
        let Some(known) = self.known.get(&event.pod) else { return Ok(()) };
        let Key { namespace, name, .. } = &known.key;
        let pod = json!({"metadata": {"namespace": namespace, "name": name, "uid": *event.pod.0}});
        let wall = self.wall.now();
        let times = EventTimes { first: wall.timestamp(event.first_seen), last: wall.timestamp(event.last_seen) };
        self.objects.record_event(&pod, event, times, self.node.node_name()).await
    }

    /// Removes the object of a pod that the node has terminated.
    async fn gone(&mut self, uid: &PodUid) -> Result<(), StorageError> {
        let Some(known) = self.known.get(uid) else { return Ok(()) };
        if known.is_static {
            self.remove_mirror(&known.key, uid).await
        } else {
            self.objects.end(&known.key, &uid.0).await
        }
    }
}

impl Known {
    fn of(object: &Value) -> Self {
        let is_static = is_from_file(object);
        Self { key: key_of(object), is_static, is_over: false, mirror_was_deleted: false }
    }
}

/// Returns whether the pod was deleted with a grace period of zero, so that nothing of it may run.
fn is_over(object: &Value) -> bool {
    object["metadata"]["deletionGracePeriodSeconds"] == 0
}
