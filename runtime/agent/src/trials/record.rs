//! Stores the record of a workload, and derives from it the pods that run in place of a displaced version.

use husk_api::trial::{Displaced, KEPT, Kept, Origin, RECORDS, RESTORED, Record, STATIC_HASH};
use husk_api::{trial, view};
use husk_apiserver::{Key, Object, STATIC_POD_UID};
use serde_json::Value;

/// The field of a restored pod's annotation [`KEPT`] that tells it from the other pods of one comparison.
const RUN: &str = "run";

/// Returns the key of a pod's record.
pub(crate) fn key(meta: view::ObjectMeta<'_>, spec: view::PodSpec<'_>) -> Option<Key> {
    Some(Key::new(RECORDS, meta.namespace(), &trial::record_name(meta, spec)?))
}

/// Reads a record. One that is unreadable counts as empty, so that the workload runs and gets a new one.
pub(super) fn decode(stored: Value) -> Record {
    Record::decode(stored).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the record of a trial; the workload has no last good version");
        Record::default()
    })
}

/// Like [`decode`], for a record that may not exist.
pub(super) fn read(stored: Option<&Object>) -> Record {
    stored.map(|stored| decode(stored.to_value())).unwrap_or_default()
}

/// Fills in the time and the uid that the rules cannot know, and returns the stored form.
pub(super) fn encode(record: &mut Record, key: &Key) -> Value {
    if let Some(failed) = &mut record.failed {
        // The kubelet may still know the uid of the original pod.
        failed.restored_uid.get_or_insert_with(|| uuid::Uuid::new_v4().to_string());
        if failed.at.is_empty() {
            failed.at = format!("{:.0}", jiff::Timestamp::now());
        }
    }
    record.encode(&key.namespace, &key.name)
}

pub(super) fn remove(object: &mut Value, fields: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        fields.iter().for_each(|field| drop(object.remove(*field)));
    }
}

/// Returns the configuration to which a held pod should be pinned.
pub(super) fn pin_for(record: &Record, meta: view::ObjectMeta<'_>) -> Option<Kept> {
    let version = trial::version(meta);
    let good = record.good.iter().find(|good| good.version == version).map(|good| &good.kept);
    let candidate = record.candidate.as_ref().filter(|candidate| candidate.version == version);

    // An edit that is still on trial probably belongs to the successor, unless it may be a repair.
    let candidate = candidate.filter(|candidate| good.is_none() || candidate.origin == Origin::Repair);
    let mut pin = candidate.map(|candidate| &candidate.kept).or(good).cloned();

    // A pod that returns from a comparison is held until the cluster confirms it.
    if let Some(failed) = record.failed.as_ref().filter(|_| record.has_displaced(meta.uid())) {
        pin.get_or_insert_default().objects.clone_from(&failed.objects);
    }
    if let Some(present) = Kept::pinned(meta) {
        let pin = pin.get_or_insert_default();
        pin.images.extend(present.images);
        pin.objects.extend(present.objects);
    }
    pin
}

/// Returns whether a restored pod is the one that a record asks for.
pub(super) fn is_current(failed: &Displaced, meta: view::ObjectMeta<'_>) -> bool {
    let pin: Option<Value> = meta.annotations().get(KEPT).and_then(|pin| serde_json::from_slice(pin.as_bytes()).ok());

    match pin.as_ref().and_then(|pin| pin.get(RUN)) {
        Some(run) => run.as_str() == failed.restored_uid.as_deref(),
        // Earlier releases have restored only one version.
        None => failed.comparison.is_none(),
    }
}

/// Returns a new pod of the version that runs in place of the wanted one. It is pinned to its images and configuration.
pub(super) fn restored(record: &Record) -> Option<Value> {
    let failed = record.displaced()?;
    let (good, kept) = record.stand_in()?;
    let uid = failed.restored_uid.as_deref()?;

    let mut pin = kept.to_value();
    pin[RUN] = uid.into();
    let mark = if husk_api::replica::is_replica(&good.pod) { view::meta(&good.pod).uid() } else { "true" };

    let mut pod = good.pod.clone();
    let meta = &mut pod["metadata"];
    meta["labels"][RESTORED] = mark.into();
    meta["uid"] = uid.into();
    meta["creationTimestamp"] = failed.at.as_str().into();

    let annotations = &mut meta["annotations"];
    annotations[KEPT] = pin.to_string().into();
    annotations[RESTORED] = failed.cause.as_str().into();
    remove(annotations, &[STATIC_POD_UID]);
    for key in [STATIC_HASH, "kubernetes.io/config.mirror"] {
        if let Some(hash) = annotations.get_mut(key) {
            *hash = uid.into();
        }
    }
    Some(pod)
}
