//! Applies the verdicts of trials to the pods that the node's own controllers create.
//!
//! The workload itself is never changed, so the next `apply` or `rollout undo` finds what the last one has left.

use husk_api::trial::{Record, Retry};
use husk_api::{trial, view};
use husk_apiserver::{Key, Objects, PODS, StorageError};
use serde_json::Value;

use super::kept::Live;
use super::subject::is_unfinished;
use super::{machine, record};

/// Number of rejected creations at which a version fails. The controllers' back-off spreads them over 15 s.
const MAX_REFUSALS: u64 = 5;

/// Returns the pod to create in place of one whose version has failed.
pub(crate) async fn substitute(objects: &Objects, pod: &Value) -> Option<Value> {
    let stored = objects.read(&key(pod)?).await.ok()?;
    in_place_of(&record::read(stored.as_ref()), pod)
}

pub(super) fn in_place_of(record: &Record, pod: &Value) -> Option<Value> {
    let meta = view::meta(pod);
    let mut restored = record::restored(record).filter(|_| record.rejects(meta))?;

    // The name, the owner and the labels make the controller count the pod as the one that it wanted.
    let mut own = meta.to_value();
    let old = view::meta(&restored);
    own["annotations"] = old.annotations().json().to_value();
    for (key, value) in old.labels().iter().filter(|(key, _)| !meta.labels().contains_key(key)) {
        own["labels"][key] = value.into();
    }
    restored["metadata"] = own;

    // Admission sets these again, from classes that may have changed.
    let spec = view::Pod::new(&restored).spec();
    let mut admitted = Vec::new();
    if !spec.priority_class_name().is_empty() {
        admitted.extend(["priority", "preemptionPolicy"]);
    }
    if !spec.runtime_class_name().is_empty() {
        admitted.push("overhead");
    }
    record::remove(&mut restored["spec"], &admitted);
    Some(restored)
}

/// Counts a creation that the API has rejected, if the workload has no pod left.
pub(crate) async fn note_refusal(objects: &Objects, pod: &Value, cause: &str) -> Result<(), StorageError> {
    let Some(key) = key(pod) else { return Ok(()) };
    let pods = objects.read_all(&PODS.scope(None)).await?;
    if pods.iter().any(|it| is_unfinished(it) && record::key(it.meta(), it.pod_spec()).as_ref() == Some(&key)) {
        return Ok(());
    }

    let ids = Live::read(objects, pod, &record::read(objects.read(&key).await?.as_ref())).await?.ids();
    let mut count = |stored: &mut Value| {
        let meta = view::meta(pod);
        let version = trial::version(meta);
        let mut record = record::decode(stored.clone());
        if record.fallback().is_none_or(|good| good.version == version) || record.rejects(meta) {
            return false;
        }

        let count = record.refused.get(version).unwrap_or(&0) + 1;
        record.refused.clear();
        record.refused.insert(version.into(), count);
        if count >= MAX_REFUSALS {
            record.candidate = None;
            machine::displace(&mut record, pod, &ids, cause.into(), Retry::WithEdit);
        }
        *stored = record::encode(&mut record, &key);
        true
    };
    objects.modify(&key, &mut count).await.map(drop)
}

fn key(pod: &Value) -> Option<Key> {
    let pod = view::Pod::new(pod);
    trial::policy(pod.meta()).and_then(|_| record::key(pod.meta(), pod.spec()))
}
