//! Stores the decisions about one workload, and makes its pods follow them.

use std::sync::Arc;

use husk_api::internal::json::{items, text, uid};
use husk_api::internal::trial::{self, CONDITION, KEPT, RESTORED, REVERTED};
use husk_apiserver::internal::Object;
use husk_apiserver::{DeleteOptions, Expected, Key, ObjectRef, Objects, PODS, Preconditions, Registry, StorageError};
use husk_images::ImageStore;
use husk_node::internal::Finding;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::decision::{Outcome, Progress, Sample, is_unfinished};
use super::kept::{self, Live};
use super::observation::Observation;
use super::preparation::{Preparation, Preparer, Stage};
use super::{evidence, record};
use crate::node::LocalNode;
use crate::pod_object::node_uid;

/// Time without a pod after which a workload counts as deleted, and its last good version is removed.
pub(super) const FORGET_AFTER_MS: u64 = 300_000;
/// Time after the return of the good objects within which a rollback also restores the template.
const ROLLBACK_MS: u64 = 20_000;
/// The fields of a failure that can lead to another trial.
const RETRY_GROUNDS: &[&str] = &["unprepared", "levels", "waiting", "repeat"];

/// The parts of the agent that trials use.
pub(super) struct Services {
    pub(super) registry: Registry,
    pub(super) node: Arc<LocalNode>,
    pub(super) images: ImageStore,
    pub(super) preparer: Preparer,
    pub(super) findings: watch::Receiver<Vec<Finding>>,
}

/// A workload that has a record, or a pod that needs one.
pub(super) struct Workload {
    pub(super) key: Key,
    /// The pods for the next reconciliation.
    pub(super) pods: Vec<Object>,
    pub(super) forget_at: Option<u64>,
    progress: Progress,
    /// The time at which the failed version is tried with the good objects.
    retry_at: Option<u64>,
    /// The preparation of a failed version that has never had its images.
    download: Option<Preparation>,
}

/// Returns whether a pod needs a record.
pub(super) fn takes_part(pod: &Object) -> bool {
    let meta = pod.meta();
    let has_hand_over = pod.is_replica() && meta.annotations().contains_key(husk_api::replica::HAND_OVER);
    trial::policy(meta).is_some() || has_hand_over || trial::is_held(meta) || meta.annotations().contains_key(RESTORED)
}

impl Workload {
    pub(super) fn new(key: Key) -> Self {
        let progress = Progress::default();
        Self { key, pods: Vec::new(), forget_at: None, progress, retry_at: None, download: None }
    }

    pub(super) fn next_wake_ms(&self) -> Option<u64> {
        self.retry_at.into_iter().chain(self.progress.next_wake_ms()).chain(self.forget_at).min()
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

        let stage = services.preparer.entries.borrow().iter().rfind(|it| it.key == self.key).map(|it| it.stage.clone());
        let is_needed = pods.iter().any(takes_part) || (stage.is_some() && self.download.is_none());
        self.forget_at = self.forget_at.or(Some(now + FORGET_AFTER_MS)).filter(|_| !is_needed);
        if self.forget_at.is_some_and(|due| due <= now) {
            objects.remove(&self.key, stored.as_ref().map_or("", Object::uid)).await?;
            return Ok(Value::Null);
        }

        let before = stored.as_ref().map_or_else(|| record::new(&self.key), Object::to_value);
        let mut record = before.clone();
        accept_predecessor(services, &mut record, &pods, stopped).await?;
        self.reconsider(services, &mut record, now).await?;

        // Without this, a restart between two pods would leave the successor unschedulable.
        if pods.is_empty()
            && let Ok(pod) = husk_api::from_json(&record["good"]["pod"])
        {
            services.node.peripherals().declare(&pod);
        }

        // A verdict that cannot be stored must be reached again, so it changes the progress only after the write.
        let mut progress = self.progress.clone();
        let subject = progress.subject(&record, &pods).filter(|pod| takes_part(pod) && !waits_for_room(pod, &pods));

        // A rolling update keeps the old pod until the restored one is ready, which then needs the attention.
        let has_restored = record::is_reverted(&record)
            && pods.iter().any(|pod| trial::is_restored(pod.meta()) && is_unfinished(pod) && !pod.is_terminating());
        let subject = subject.filter(|pod| !has_restored || record["good"]["version"] != trial::version(pod.meta()));

        let mut outcome = None;
        if let Some(pod) = subject {
            outcome = Some(Self::evaluate(services, &mut progress, &mut record, pod, now).await?);
        } else {
            progress.pause();
            let is_good = |pod: &&Object| {
                trial::is_restored(pod.meta())
                    || (!takes_part(pod) && record["good"]["version"] == trial::version(pod.meta()))
            };
            if let Some(object) = pods.iter().filter(|pod| is_unfinished(pod) && !pod.is_terminating()).find(is_good) {
                let pod = object.without_managed_fields();
                let seen = observation(services, object, &pod, &record);
                progress.observe_good(&mut record, &pod, &seen, now);
            }
        }

        if matches!(outcome, Some(Outcome::OnTrial | Outcome::Waiting(_))) {
            self.progress = progress.clone();
        }
        if record != before {
            let expected = stored.map_or(Expected::Absent, |stored| Expected::Revision(stored.revision()));
            objects.storage(&self.key.resource).write(&self.key, expected, record.clone()).await?;
        }
        self.progress = progress;

        if let (Some(pod), Some(Outcome::Reverted(cause))) = (subject, &outcome) {
            evidence::announce(services, pod, cause).await;
        }
        for pod in &pods {
            let is_peer = subject.is_some_and(|subject| trial::version(subject.meta()) == trial::version(pod.meta()));
            let obstacle = match &stage {
                Some(Stage::Failed(cause)) if pod.phase() == "Running" && self.download.is_none() => {
                    Some(cause.as_str())
                }
                _ => None,
            };
            enforce(services, &record, pod, outcome.as_ref().filter(|_| is_peer), obstacle).await?;
        }
        Ok(record)
    }

    async fn evaluate(
        services: &Services,
        progress: &mut Progress,
        record: &mut Value,
        subject: &Object,
        now: u64,
    ) -> Result<Outcome, StorageError> {
        let objects = services.registry.objects();
        let pod = subject.without_managed_fields();
        // In the other order, the effect of an edit could count as the state before it.
        let seen = observation(services, subject, &pod, record);
        let (live, current) = configuration(services, &pod, record).await?;
        let is_held = trial::is_held(subject.meta());
        let current = record::pin_for(record, subject.meta()).filter(|_| is_held).unwrap_or(current);

        let sample = Sample { pod: &pod, seen: &seen, live: &current, mounted: &live.mounted() };
        let outcome = progress.observe(record, sample, now);

        if let Outcome::Reverted(_) = outcome {
            record["failed"]["logs"] = evidence::logs(services, subject);
        } else if outcome == Outcome::Committed && !is_held && trial::is_ready(subject.pod_status()) {
            // A later pod of the good version means that the rollout was undone.
            let is_undone = text(&pod["metadata"]["creationTimestamp"]) >= text(&record["failed"]["at"]);
            match record.get_mut("failed").filter(|_| is_undone) {
                // The cluster may still have the failed pods.
                Some(failed) if subject.is_replica() => record::remove(failed, RETRY_GROUNDS),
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

    /// Gives a failed version another trial if its images have arrived, or its objects have changed.
    async fn reconsider(&mut self, services: &Services, record: &mut Value, now: u64) -> Result<(), StorageError> {
        let download = self.download.take();
        let retry_at = self.retry_at.take();
        if !record::is_reverted(record) {
            return Ok(());
        }

        let failed = &record["failed"];
        if failed["unprepared"] == true && failed["retries"].is_null() {
            // A slow link does not make a version bad.
            let start = || services.preparer.start(self.key.clone(), failed["pod"].clone(), None);
            self.download = Some(download.filter(|it| it.pod == failed["pod"]).unwrap_or_else(start));
        }
        let has_images = self.download.as_ref().is_some_and(|download| download.stage() == Stage::Ready);

        // The removal of an object repairs nothing.
        let ids = Live::read(services.registry.objects(), &failed["pod"], record).await?.ids();
        let changed =
            || ids.as_object().into_iter().flatten().filter(|(path, id)| *id != "" && failed["objects"][*path] != **id);
        let is_changed = changed().next().is_some();

        if is_changed && record::is_failed_edit(record) {
            record["failed"]["retry"] = true.into();
        } else if has_images || changed().any(|(path, id)| record["good"]["kept"]["objects"][path] != *id) {
            record::retry(record);
        } else if is_changed && husk_api::replica::is_replica(&failed["pod"]) {
            // The release was rolled back. Under `OnDelete`, its pod stays in the cluster nevertheless.
            record::remove(&mut record["failed"], RETRY_GROUNDS);
        } else if is_changed {
            self.retry_at = retry_at.or(Some(now + ROLLBACK_MS)).filter(|due| now < *due);
            if self.retry_at.is_none() && !record::retry(record) {
                record["failed"]["objects"] = ids;
            }
        }
        Ok(())
    }
}

fn observation(services: &Services, object: &Object, pod: &Value, record: &Value) -> Observation {
    let uid = node_uid(object);
    let findings = Vec::from_iter(services.findings.borrow().iter().filter(|it| it.pod == uid).cloned());
    Observation::new(pod, &findings, record)
}

/// Returns the configuration with which a pod would start now.
async fn configuration(services: &Services, pod: &Value, record: &Value) -> Result<(Live, Value), StorageError> {
    let live = Live::read(services.registry.objects(), pod, record).await?;
    let images = kept::images(&services.images, pod).await;

    let current = json!({"objects": live.ids(), "images": images});
    Ok((live, current))
}

/// Accepts a predecessor that had no trial as the good version.
async fn accept_predecessor(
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
        let known = record::pin_for(record, pod.meta());
        let pod = pod.without_managed_fields();
        let (live, current) = configuration(services, &pod, record).await?;
        let current = known.unwrap_or(current);

        live.store(objects, &current).await?;
        record::set_good(record, &pod, &current);
    }
    Ok(())
}

/// Returns whether a pod may be waiting for the port, peripheral or memory of another pod of its workload.
fn waits_for_room(pod: &Object, pods: &[Object]) -> bool {
    let is_admitted = |pod: &Object| pod.pod_status().start_time().is_some();
    is_unfinished(pod) && !is_admitted(pod) && pods.iter().any(|other| is_admitted(other) && is_unfinished(other))
}

/// Replaces, pins or annotates one pod as its record demands. `outcome` is that of its version, and `obstacle` the
/// reason why its successor cannot be prepared.
async fn enforce(
    services: &Services,
    record: &Value,
    pod: &Object,
    outcome: Option<&Outcome>,
    obstacle: Option<&str>,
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

    let is_pinned = trial::is_held(pod.meta()) || (trial::is_restored(pod.meta()) && !is_static);
    let pin =
        record::pin_for(record, pod.meta()).filter(|pin| is_pinned && record::pinned(pod.meta()).as_ref() != Some(pin));

    let mut annotations = Vec::from_iter(pin.map(|pin| (KEPT, Some(pin.to_string()))));
    if !trial::is_restored(pod.meta()) && !is_static && pod.meta().annotations().get(RESTORED) != obstacle {
        annotations.push((RESTORED, obstacle.map(str::to_owned)));
    }
    mark(objects, pod, &annotations, condition(record, pod, outcome, obstacle)).await
}

/// Returns the condition that a pod should have, if it is known. Null stands for none.
fn condition(record: &Value, pod: &Object, outcome: Option<&Outcome>, obstacle: Option<&str>) -> Option<Value> {
    let restored = pod.meta().annotations().get(RESTORED).filter(|_| trial::is_restored(pod.meta()));
    let restored =
        restored.map(|cause| if record["failed"]["cause"] == cause { trial::cause(record) } else { cause.into() });
    let outcome = outcome.filter(|_| trial::policy(pod.meta()).is_some() && is_unfinished(pod));
    let present = pod.pod_status().condition(CONDITION);

    let (reason, message) = match (obstacle.or(restored.as_deref()), outcome) {
        (Some(cause), _) => (REVERTED, cause),
        (None, Some(Outcome::Committed)) if trial::is_ready(pod.pod_status()) => {
            return Some(json!({"type": CONDITION, "status": "True"}));
        }
        (None, Some(Outcome::OnTrial)) => {
            return Some(json!({"type": CONDITION, "status": "False", "reason": "OnTrial"}));
        }
        (None, Some(Outcome::Waiting(message))) => ("OnTrial", message.as_str()),
        (None, Some(Outcome::Failed(cause))) => ("Failed", cause.as_str()),
        (None, _) => return present.filter(|it| it.reason() == REVERTED).map(|_| Value::Null),
    };
    Some(json!({"type": CONDITION, "status": "False", "reason": reason, "message": message}))
}

async fn mark(
    objects: &Objects,
    pod: &Object,
    annotations: &[(&str, Option<String>)],
    condition: Option<Value>,
) -> Result<(), StorageError> {
    let condition =
        condition.filter(|new| pod.pod_status().condition(CONDITION).is_none_or(|old| old.to_value() != *new));
    if annotations.is_empty() && condition.is_none() {
        return Ok(());
    }

    let mut change = |stored: &mut Value| {
        for (key, value) in annotations {
            match value {
                Some(value) => stored["metadata"]["annotations"][*key] = value.as_str().into(),
                None => record::remove(&mut stored["metadata"]["annotations"], &[key]),
            }
        }
        if let Some(condition) = &condition {
            let others = items(&stored["status"]["conditions"]).iter().filter(|other| other["type"] != CONDITION);
            let all: Value = others.chain([condition]).filter(|it| !it.is_null()).cloned().collect();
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
