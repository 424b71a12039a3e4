//! Reads and changes the record of a workload. See [`trial`] for its fields.

use husk_api::internal::json::{items, uid};
use husk_api::internal::trial::{self, KEPT, RECORDS, RESTORED, STATIC_HASH};
use husk_api::internal::view;
use husk_apiserver::{Key, STATIC_POD_UID};
use serde_json::{Value, json};

use super::observation::{IDLE, entries};

/// Maximum number of failed pods that a record names.
const MAX_UIDS: usize = 128;
/// Maximum number of times that a failed version is tried again in place of a working one.
pub(super) const MAX_RETRIES: u64 = 3;

/// Returns the key of a pod's record.
pub(crate) fn key(meta: view::ObjectMeta<'_>, spec: view::PodSpec<'_>) -> Option<Key> {
    Some(Key::new(RECORDS, meta.namespace(), &trial::record_name(meta, spec)?))
}

pub(super) fn new(key: &Key) -> Value {
    json!({"metadata": {"namespace": key.namespace, "name": key.name, "uid": key.name}})
}

pub(super) fn remove(object: &mut Value, fields: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        fields.iter().for_each(|field| drop(object.remove(*field)));
    }
}

/// Returns the `version` of a pod, and the `pod` without the fields that belong to one run of it.
fn entry(pod: &Value) -> Value {
    let mut entry = json!({"version": trial::version(view::meta(pod)), "pod": pod});

    let pod = &mut entry["pod"];
    remove(pod, &["status"]);
    remove(&mut pod["spec"], &["ephemeralContainers"]);
    remove(&mut pod["metadata"], &["resourceVersion", "deletionTimestamp", "deletionGracePeriodSeconds"]);
    entry
}

/// Makes a pod the one to return to.
pub(super) fn set_good(record: &mut Value, pod: &Value, kept: &Value) {
    let before = std::mem::replace(&mut record["good"], entry(pod));
    record["good"]["kept"] = kept.clone();

    if before["version"] != record["good"]["version"] {
        record["previous"] = before["version"].clone();
    }
}

/// Records the failure of a pod. `objects` are the versions of its ConfigMaps and Secrets.
pub(super) fn set_failed(record: &mut Value, pod: &Value, objects: &Value, cause: &str) {
    let before = record["failed"].take();
    let mut failed = entry(pod);

    let mut uids = vec![Value::from(uid(pod))];
    if before["version"] == failed["version"] {
        uids.extend(items(&before["uids"]).iter().take(MAX_UIDS - 1).cloned());

        // Each edit is a change of its own.
        if before["objects"] == *objects || failed["version"] != record["good"]["version"] {
            ["retries", "turns", "lastTurn", "repeated"]
                .into_iter()
                .for_each(|field| failed[field] = before[field].clone());
        }
    }
    failed["uids"] = uids.into();
    failed["objects"] = objects.clone();
    failed["cause"] = cause.into();
    // The kubelet may still know the uid of the original pod.
    failed["restoredUid"] = uuid::Uuid::new_v4().to_string().into();
    failed["at"] = format!("{:.0}", jiff::Timestamp::now()).into();

    record["failed"] = failed;
    remove(record, &["candidate", "refused"]);
}

/// Returns whether the last good version runs in place of a failed one.
pub(super) fn is_reverted(record: &Value) -> bool {
    record["failed"].is_object() && record["failed"]["retry"] != true
}

/// Like [`is_reverted`], for one version.
pub(super) fn is_reverted_version(record: &Value, version: &str) -> bool {
    is_reverted(record) && record["failed"]["version"] == version
}

/// Returns whether the failed version differs from the good one only in its configuration.
pub(super) fn is_failed_edit(record: &Value) -> bool {
    record["failed"]["version"] == record["good"]["version"]
}

/// Gives the failed version another trial. Each one interrupts the service, so their number is limited.
pub(super) fn retry(record: &mut Value) -> bool {
    let retries = record["failed"]["retries"].as_u64().unwrap_or(0);
    if !is_reverted(record) || retries >= MAX_RETRIES {
        return false;
    }

    record["failed"]["retries"] = (retries + 1).into();
    record["failed"]["retry"] = true.into();
    true
}

/// Exchanges the good configuration for the one with which the good version has last started, and back if that
/// is no better. Returns whether it did.
pub(super) fn swap_started(record: &mut Value) -> bool {
    let good = &mut record["good"];
    let swaps = good["swaps"].as_u64().unwrap_or(0);
    if !good["started"].is_object() || swaps >= 2 {
        return false;
    }

    good["swaps"] = (swaps + 1).into();
    let started = good["started"].take();
    good["started"] = std::mem::replace(&mut good["kept"], started);

    // A static pod cannot be updated, only replaced.
    if let Some(failed) = record.get_mut("failed") {
        failed["restoredUid"] = uuid::Uuid::new_v4().to_string().into();
        remove(failed, &["waiting"]);
    }
    true
}

/// Withdraws the commits of the edited objects with suspect paths. Returns whether there were any.
pub(super) fn return_to_started(record: &mut Value, is_suspect: &dyn Fn(&str) -> bool) -> bool {
    let before = record["good"].clone();
    let good = &mut record["good"];
    for (path, id) in before["started"]["objects"].as_object().into_iter().flatten() {
        if is_suspect(path) {
            good["kept"]["objects"][path] = id.clone();
        }
    }

    if good["kept"] == good["started"] {
        remove(good, &["started"]);
    }
    good["kept"] != before["kept"]
}

/// Returns the pinned configuration of a held or restored pod.
pub(super) fn pinned(meta: view::ObjectMeta<'_>) -> Option<Value> {
    serde_json::from_slice(meta.annotations().get(KEPT)?.as_bytes()).ok().filter(Value::is_object)
}

/// Returns the configuration to which a held or restored pod should be pinned.
pub(super) fn pin_for(record: &Value, meta: view::ObjectMeta<'_>) -> Option<Value> {
    let good = &record["good"];
    if let Some(pin) = pinned(meta) {
        return Some(if pin == good["started"] { good["kept"].clone() } else { pin });
    }

    // An edit that is still on trial probably belongs to the successor, unless it may be a repair.
    let is_repair = entries(&record["candidate"]["before"]).any(|(_, level)| level >= IDLE);
    let order = if is_repair { ["candidate", "good"] } else { ["good", "candidate"] };
    let entry = order.into_iter().find(|entry| record[*entry]["version"] == trial::version(meta))?;
    Some(record[entry]["kept"].clone())
}

/// Returns a new pod of the last good version, which is pinned to its images and configuration.
pub(super) fn restored(record: &Value) -> Value {
    let kept = &record["good"]["kept"];
    let new_uid = &record["failed"]["restoredUid"];
    let mut pod = record["good"]["pod"].clone();

    let mark = if husk_api::replica::is_replica(&pod) { uid(&pod) } else { "true" }.to_owned();
    pod["metadata"]["labels"][RESTORED] = mark.into();
    pod["metadata"]["uid"] = new_uid.clone();
    pod["metadata"]["creationTimestamp"] = record["failed"]["at"].clone();

    let annotations = &mut pod["metadata"]["annotations"];
    annotations[KEPT] = kept.to_string().into();
    annotations[RESTORED] = record["failed"]["cause"].clone();
    remove(annotations, &[STATIC_POD_UID]);
    for key in [STATIC_HASH, "kubernetes.io/config.mirror"] {
        if let Some(hash) = annotations.get_mut(key) {
            hash.clone_from(new_uid);
        }
    }
    pod
}
