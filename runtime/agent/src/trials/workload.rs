//! Stores the decisions about one workload, and makes its pods follow them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use husk_api::internal::json::{items, text, uid};
use husk_api::internal::trial::{self, CONDITION, KEPT, RESTORED, REVERTED};
use husk_apiserver::internal::Object;
use husk_apiserver::{
    BoxFuture, DeleteOptions, Expected, Involved, Key, ObjectRef, Objects, PODS, Preconditions, Registry, StorageError,
};
use husk_core::event::EventKind;
use husk_images::ImageStore;
use husk_util::internal::Backoff;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::decision::{Outcome, Progress, has_reverted_in_vain, is_unfinished};
use super::kept::{self, Adoptions, Live};
use super::record;
use crate::node::LocalNode;

/// Time without a pod after which a workload counts as deleted, and its last good version is removed.
pub(super) const FORGET_AFTER_MS: u64 = 300_000;
const PULL_DELAYS: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(300));

/// The parts of the agent that trials use.
#[derive(Clone)]
pub(super) struct Services {
    pub(super) registry: Registry,
    pub(super) node: Arc<LocalNode>,
    pub(super) images: ImageStore,
    pub(super) data_dir: PathBuf,
}

/// A workload that has a record, or a pod that needs one.
pub(super) struct Workload {
    pub(super) key: Key,
    /// The pods for the next reconciliation.
    pub(super) pods: Vec<Object>,
    pub(super) forget_at: Option<u64>,
    progress: Progress,
    adoptions: Adoptions,
    /// The task that fetches the images of the failed version, and the `restoredUid` of that failure.
    download: Option<(Value, JoinSet<()>)>,
}

/// Returns whether a pod needs a record.
pub(super) fn takes_part(pod: &Object) -> bool {
    let meta = pod.meta();
    let has_hand_over = pod.is_replica() && meta.annotations().contains_key(husk_api::replica::HAND_OVER);
    trial::policy(meta).is_some() || has_hand_over || trial::is_held(meta) || trial::is_restored(meta)
}

impl Workload {
    pub(super) fn new(key: Key) -> Self {
        let progress = Progress::default();
        Self { key, pods: Vec::new(), forget_at: None, progress, adoptions: Adoptions::new(), download: None }
    }

    pub(super) fn next_wake_ms(&self) -> Option<u64> {
        self.adoptions.values().copied().chain(self.progress.next_wake_ms()).chain(self.forget_at).min()
    }

    /// Updates the record, and then the pods. Returns the record. `stopped` is a recent pod that had no trial.
    pub(super) async fn reconcile(
        &mut self,
        services: &Services,
        stopped: Option<&Object>,
        now: u64,
    ) -> Result<Value, StorageError> {
        let objects = services.registry.objects();
        let pods = std::mem::take(&mut self.pods);
        let stored = objects.read(&self.key).await?;

        self.forget_at = self.forget_at.or(Some(now + FORGET_AFTER_MS)).filter(|_| !pods.iter().any(takes_part));
        if self.forget_at.is_some_and(|due| due <= now) {
            objects.remove(&self.key, stored.as_ref().map_or("", Object::uid)).await?;
            return Ok(Value::Null);
        }

        let before = stored.as_ref().map_or_else(|| record::new(&self.key), Object::to_value);
        let mut record = before.clone();
        prepare_record(services, &mut record, &pods, stopped).await?;

        // A verdict that cannot be stored must be reached again, so it changes the progress only after the write.
        let mut progress = self.progress.clone();
        let subject = progress.subject(&record, &pods).filter(|pod| takes_part(pod) && !waits_for_room(pod, &pods));
        let mut outcome = None;
        if let Some(pod) = subject {
            outcome = Some(self.evaluate(services, &mut progress, &mut record, pod, now).await?);
        } else {
            progress.pause();
            self.adoptions.clear();
        }

        if outcome == Some(Outcome::OnTrial) {
            self.progress = progress.clone();
        }
        if record != before {
            let expected = stored.map_or(Expected::Absent, |stored| Expected::Revision(stored.revision()));
            objects.storage(&self.key.resource).write(&self.key, expected, record.clone()).await?;
        }
        self.progress = progress;
        self.update_download(services, &record);

        if let (Some(pod), Some(Outcome::Reverted(cause))) = (subject, &outcome) {
            announce(services, pod, cause).await;
        }
        for pod in &pods {
            let is_peer = subject.is_some_and(|subject| trial::version(subject.meta()) == trial::version(pod.meta()));
            enforce(services, &record, pod, outcome.as_ref().filter(|_| is_peer)).await?;
        }
        Ok(record)
    }

    async fn evaluate(
        &mut self,
        services: &Services,
        progress: &mut Progress,
        record: &mut Value,
        subject: &Object,
        now: u64,
    ) -> Result<Outcome, StorageError> {
        let objects = services.registry.objects();
        let pod = subject.without_managed_fields();
        let (live, current) = configuration(services, &pod).await?;
        let is_held = trial::is_held(subject.meta());
        let current = record::started_with(record, subject.meta()).filter(|_| is_held).unwrap_or(current);

        let outcome = match trial::policy(subject.meta()) {
            Some(policy) => progress.observe(record, &pod, &current, policy, now),
            None => progress.accept(record, &pod, &current),
        };

        let adoptions = std::mem::take(&mut self.adoptions);
        if outcome == Outcome::Committed && !is_held && trial::is_ready(subject.pod_status()) {
            self.adoptions = live.adopt(objects, &mut progress.kept, &adoptions, now).await?;
            record["good"]["kept"]["objects"] = progress.kept["objects"].clone();

            // A later pod of the good version means that the rollout was undone.
            let is_undone = text(&pod["metadata"]["creationTimestamp"]) >= text(&record["failed"]["at"]);
            match record.get_mut("failed").filter(|_| is_undone) {
                // The cluster may still have the failed pods.
                Some(failed) if subject.is_replica() => record::remove(failed, &["unprepared"]),
                Some(_) => record::remove(record, &["failed"]),
                None => {}
            }
        }
        match live.store(objects, &progress.kept).await {
            // Only a commit needs the copies. A store without room for them must not prevent a revert.
            Err(error) if outcome == Outcome::Committed => Err(error),
            _ => Ok(outcome),
        }
    }

    /// Continues to fetch the images of a version that has never started, because a slow link does not make it bad.
    fn update_download(&mut self, services: &Services, record: &Value) {
        let failed = &record["failed"];
        let is_wanted = record::is_reverted(record) && failed["unprepared"] == true && failed["retries"].is_null();
        self.download.take_if(|(failure, _)| !is_wanted || *failure != failed["restoredUid"]);

        if is_wanted && self.download.is_none() {
            let work: BoxFuture<()> = Box::pin(download(services.clone(), self.key.clone(), failed.clone()));
            let mut task = JoinSet::new();
            task.spawn(work);
            self.download = Some((failed["restoredUid"].clone(), task));
        }
    }
}

/// Returns the configuration with which a pod would start now.
async fn configuration(services: &Services, pod: &Value) -> Result<(Live, Value), StorageError> {
    let live = Live::read(services.registry.objects(), pod).await?;
    let images = kept::images(&services.images, pod).await;

    let current = json!({"objects": live.ids(), "images": images});
    Ok((live, current))
}

/// Accepts a predecessor that had no trial as the good version, and reconsiders a failure whose inputs have changed.
async fn prepare_record(
    services: &Services,
    record: &mut Value,
    pods: &[Object],
    stopped: Option<&Object>,
) -> Result<(), StorageError> {
    let objects = services.registry.objects();
    let works = |pod: &&Object| trial::is_held(pod.meta()) || (!takes_part(pod) && trial::is_ready(pod.pod_status()));

    if record["good"].is_null()
        && let Some(pod) = pods.iter().find(works).or(stopped)
    {
        let known = record::started_with(record, pod.meta());
        let pod = pod.without_managed_fields();
        let (live, current) = configuration(services, &pod).await?;
        let current = known.unwrap_or(current);

        live.store(objects, &current).await?;
        record::set_good(record, &pod, &current);
    }

    if record::is_reverted(record) {
        let ids = Live::read(objects, &record["failed"]["pod"]).await?.ids();
        // The removal of an object repairs nothing.
        let is_new = |(path, id): (&String, &Value)| id != "" && record["failed"]["objects"][path] != *id;
        if ids.as_object().into_iter().flatten().any(is_new) || has_reverted_in_vain(record, pods) {
            record::retry(record);
        }
    }
    Ok(())
}

/// Returns whether a pod may be waiting for the port, peripheral or memory of another pod of its workload.
fn waits_for_room(pod: &Object, pods: &[Object]) -> bool {
    let is_admitted = |pod: &Object| pod.pod_status().start_time().is_some();
    is_unfinished(pod) && !is_admitted(pod) && pods.iter().any(|other| is_admitted(other) && is_unfinished(other))
}

async fn announce(services: &Services, pod: &Object, cause: &str) {
    let message = format!("Returning to the last good version: {cause}");
    tracing::warn!(namespace = pod.namespace(), pod = pod.name(), "{message}");

    let pod = pod.to_value();
    let objects = services.registry.objects();
    let node = services.node.node_name();
    // The log has the message.
    let _ = objects.record_occurrence(Involved::Pod(&pod), node, EventKind::Warning, REVERTED, &message).await;
}

/// Replaces, pins or annotates one pod as its record demands. `outcome` is that of its version.
async fn enforce(
    services: &Services,
    record: &Value,
    pod: &Object,
    outcome: Option<&Outcome>,
) -> Result<(), StorageError> {
    let objects = services.registry.objects();
    let is_rejected = trial::is_rejected(record, pod.meta());
    if pod.is_terminating() {
        return Ok(());
    }
    #[cfg(feature = "cluster")]
    if is_rejected && pod.is_replica() {
        return husk_cluster::internal::restore_replica(objects, &pod.to_value(), record::restored(record)).await;
    }

    let is_retried = record["failed"]["retry"] == true
        && trial::is_restored(pod.meta())
        && record["failed"]["version"] == trial::version(pod.meta());
    let is_static = pod.meta().annotations().contains_key(trial::STATIC_HASH);
    if (is_rejected || is_retried) && !pod.is_replica() && !is_static {
        return delete(&services.registry, pod).await;
    }

    let needs_pin = trial::is_held(pod.meta()) && !pod.meta().annotations().contains_key(KEPT);
    let pin = record::started_with(record, pod.meta()).filter(|_| needs_pin);
    mark(objects, pod, pin, condition(pod, outcome)).await
}

/// Returns the condition that a pod should have, if it is known.
fn condition(pod: &Object, outcome: Option<&Outcome>) -> Option<Value> {
    let outcome = outcome.filter(|_| trial::policy(pod.meta()).is_some() && is_unfinished(pod));
    let (reason, message) = match (pod.meta().annotations().get(RESTORED), outcome) {
        (Some(cause), _) => (REVERTED, cause),
        (None, Some(Outcome::Committed)) if trial::is_ready(pod.pod_status()) => {
            return Some(json!({"type": CONDITION, "status": "True"}));
        }
        (None, Some(Outcome::OnTrial)) => {
            return Some(json!({"type": CONDITION, "status": "False", "reason": "OnTrial"}));
        }
        (None, Some(Outcome::Failed(cause))) => ("Failed", cause.as_str()),
        (None, _) => return None,
    };
    Some(json!({"type": CONDITION, "status": "False", "reason": reason, "message": message}))
}

async fn mark(
    objects: &Objects,
    pod: &Object,
    pin: Option<Value>,
    condition: Option<Value>,
) -> Result<(), StorageError> {
    let condition =
        condition.filter(|new| pod.pod_status().condition(CONDITION).is_none_or(|old| old.to_value() != *new));
    if pin.is_none() && condition.is_none() {
        return Ok(());
    }

    let mut change = |stored: &mut Value| {
        if let Some(pin) = &pin {
            stored["metadata"]["annotations"][KEPT] = pin.to_string().into();
        }
        if let Some(condition) = &condition {
            let others = items(&stored["status"]["conditions"]).iter().filter(|other| other["type"] != CONDITION);
            let all: Value = others.chain([condition]).cloned().collect();
            stored["status"]["conditions"] = all;
        }
        uid(stored) == pod.uid()
    };
    objects.modify(&PODS.key(pod.namespace(), pod.name()), &mut change).await.map(drop)
}

async fn delete(registry: &Registry, pod: &Object) -> Result<(), StorageError> {
    let preconditions = Some(Preconditions { uid: Some(pod.uid().into()), resource_version: None });
    let options = DeleteOptions { preconditions, ..DeleteOptions::default() };

    match registry.delete(ObjectRef::new(&PODS, pod.namespace(), pod.name()), &options).await {
        Err(error) if !matches!(error.code, 404 | 409) => Err(StorageError::Failed(error.message)),
        _ => Ok(()),
    }
}

/// Prepares a failed pod until that succeeds, and then requests another trial.
async fn download(services: Services, key: Key, failed: Value) {
    let mut backoff = PULL_DELAYS;
    let mut retry =
        |record: &mut Value| record["failed"]["restoredUid"] == failed["restoredUid"] && record::retry(record);

    loop {
        tokio::time::sleep(backoff.next_delay()).await;
        let Ok(pod) = husk_api::from_json(&failed["pod"]) else { return };

        let prepared = husk_node::internal::prepare(&services.node, pod, services.data_dir.clone()).await;
        if prepared.is_ok() && services.registry.objects().modify(&key, &mut retry).await.is_ok() {
            return;
        }
    }
}
