//! Applies the verdicts of trials to the pods that the node's own controllers create.
//!
//! The workload itself is never changed, so the next `apply` or `rollout undo` finds what the last one has left.

use husk_api::internal::{trial, view};
use husk_apiserver::{Key, Objects, PODS, StorageError};
use serde_json::{Value, json};

use super::decision::is_unfinished;
use super::kept::Live;
use super::record;

/// Number of rejected creations at which a version fails. The controllers' back-off spreads them over 15 s.
const MAX_REFUSALS: u64 = 5;

/// Returns the pod to create in place of one whose version has failed.
pub(crate) async fn substitute(objects: &Objects, pod: &Value) -> Option<Value> {
    let record = objects.read(&key(pod)?).await.ok()??.to_value();
    if !trial::is_rejected(&record, view::meta(pod)) {
        return None;
    }

    // The name, the owner and the labels make the controller count the pod as the one that it wanted.
    let mut restored = record::restored(&record);
    let mut old = std::mem::replace(&mut restored["metadata"], pod["metadata"].clone());
    for (key, value) in view::meta(pod).labels().iter() {
        old["labels"][key] = value.into();
    }
    for field in ["labels", "annotations"] {
        restored["metadata"][field] = old[field].take();
    }

    // Admission sets these again, from classes that may have changed.
    let spec = &mut restored["spec"];
    if spec["priorityClassName"].is_string() {
        record::remove(spec, &["priority", "preemptionPolicy"]);
    }
    if spec["runtimeClassName"].is_string() {
        record::remove(spec, &["overhead"]);
    }
    Some(restored)
}

/// Counts a creation that the API has rejected, if the workload has no pod left.
pub(crate) async fn note_refusal(objects: &Objects, pod: &Value, cause: &str) -> Result<(), StorageError> {
    let Some(key) = key(pod) else { return Ok(()) };
    let pods = objects.read_all(&PODS.scope(None)).await?;
    if pods.iter().any(|it| is_unfinished(it) && record::key(it.meta(), it.pod_spec()).as_ref() == Some(&key)) {
        return Ok(());
    }

    let stored = objects.read(&key).await?.map(|it| it.to_value()).unwrap_or_default();
    let ids = Live::read(objects, pod, &stored).await?.ids();
    let mut count = |record: &mut Value| {
        let meta = view::meta(pod);
        let version = trial::version(meta);
        if !trial::has_fallback(record) || record["good"]["version"] == version || trial::is_rejected(record, meta) {
            return false;
        }

        match record["refused"][version].as_u64().unwrap_or(0) + 1 {
            MAX_REFUSALS.. => record::set_failed(record, pod, &ids, cause),
            count => record["refused"] = json!({version: count}),
        }
        true
    };
    objects.modify(&key, &mut count).await.map(drop)
}

fn key(pod: &Value) -> Option<Key> {
    let pod = view::Pod::new(pod);
    trial::policy(pod.meta()).and_then(|_| record::key(pod.meta(), pod.spec()))
}
