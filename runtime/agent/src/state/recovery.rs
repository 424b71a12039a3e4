//! Matches the records and objects of the agent's previous run: which pods resume, which are created again, and what is
//! left over.
//!
//! A record is the kubelet's checkpoint of a pod's state. An object is the Pod in the API. A crash can leave one
//! without the other.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use husk_api::WallClockEpoch;
use husk_api::replica::is_replica;
use husk_api::static_pod::FILE_ANNOTATION;
use husk_apiserver::{Objects, PODS, Shared};
use husk_core::Instant;
use husk_core::io::PodUid;
use husk_core::record::PodRecord;
use husk_core::spec::RestartPolicy;
use husk_node::pod::directory::{pod_dir, remove};
use husk_node::security::users::PODS_DIR as FOLDERS;
use husk_node::volumes::MemoryVolumes;
use husk_node::{ContainerView, Restored};
use husk_store::{Store, Unreadable};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use super::unreadable_records::is_replacement;
use crate::pod_object::{self, State, is_mirror_pod, is_terminating, key_of, object_uid, uid_of};
use crate::sources::static_pods::manifest_dir;

/// The pods that a new run starts with.
#[derive(Default)]
pub(crate) struct RecoveredPods {
    /// Pods that resume from their records.
    pub(crate) restored: Vec<Restored>,
    /// Records that are restored when their pod is applied.
    pub(crate) deferred: Vec<PodRecord>,
    /// Replacements of the pods that a shutdown terminated, with the directories that their images are relative to.
    pub(crate) recreated: Vec<(Pod, PathBuf)>,
    /// The objects of restored and re-created pods, and of deleted pods that have nothing left to run.
    pub(crate) objects: Vec<Shared>,
    /// The static pods among them.
    pub(crate) static_pods: Vec<Pod>,
    /// Directories of unknown pods. A manifest may still name one of them, for example if the state was quarantined.
    pub(crate) leftovers: Vec<PathBuf>,
}

/// The base directories against which the image paths of pods are resolved, and the location of in-memory volumes.
#[derive(Clone, Copy)]
pub(crate) struct Bases<'a> {
    /// For pods from the API: the data directory.
    pub(crate) data_dir: &'a Path,
    /// For static pods: the directory of the manifests, if there is one.
    pub(crate) manifests: Option<&'a Path>,
    /// For pods of bundles.
    pub(crate) bundles: &'a Path,
    /// The location of volumes in memory.
    pub(crate) memory: &'a MemoryVolumes,
}

impl Bases<'_> {
    fn base_for(self, object: &Value) -> PathBuf {
        let file = object["metadata"]["annotations"][FILE_ANNOTATION].as_str().unwrap_or_default();
        let dir = is_mirror_pod(object).then(|| manifest_dir(file, self.manifests, self.bundles)).flatten();
        dir.unwrap_or(self.data_dir).to_owned()
    }
}

/// Matches records with objects. Afterwards every pod object either has a status or belongs to a restored pod.
pub(crate) async fn gather(
    objects: &Objects,
    store: &Store,
    now: Instant,
    records: Vec<PodRecord>,
    unreadable: &[Unreadable],
    bases: Bases<'_>,
    wall: &WallClockEpoch,
) -> RecoveredPods {
    let page = match objects.list(&PODS.scope(None)).await {
        Ok(page) => page,
        Err(error) => {
            tracing::error!(%error, "cannot read the pods in the store");
            return RecoveredPods::default();
        }
    };
    let mut by_uid: HashMap<PodUid, Shared> = page.items.into_iter().map(|object| (uid_of(&object), object)).collect();
    let with_volumes = unreadable.iter().map(|record| PodUid::from(&*record.uid)).collect();
    let mut recovery = Recovery { objects, store, now, bases, wall, with_volumes, recovered: RecoveredPods::default() };
    let any_recreated = records.iter().any(PodRecord::awaits_recreation);
    for record in records {
        let pod = by_uid.get(record.uid()).and_then(|object| pod_object::pod_of(object));
        let Some((pod, object)) = pod.and_then(|pod| Some((pod, by_uid.remove(record.uid())?))) else {
            recovery.record_without_object(record);
            continue;
        };
        let is_deleted = is_terminating(&object) && !is_mirror_pod(&object);
        if record.awaits_recreation() && !is_deleted && may_be_recreated(&object) {
            recovery.recreate(object).await;
        } else if is_admitted_again(&record) {
            recovery.discard(record.uid());
            recovery.remove_mirror(&object).await;
        } else if any_recreated && record.is_waiting() && !is_deleted && !is_mirror_pod(&object) {
            // Restored now, it would take the resources of a pod that was running before the shutdown.
            recovery.recovered.deferred.push(record);
            recovery.set_new_status(&object).await;
        } else {
            recovery.restore(record, pod, object).await;
        }
    }
    for object in by_uid.into_values() {
        recovery.object_without_record(object).await;
    }
    // The unknown directories may belong to pods that cannot be read yet.
    if store.is_incomplete() {
        return recovery.recovered;
    }
    RecoveredPods { leftovers: leftovers(bases, &recovery.with_volumes), ..recovery.recovered }
}

/// Returns true for a static pod that the node rejected or evicted. Like the kubelet, the agent admits it again at each
/// start, unless it has run and must not run twice.
fn is_admitted_again(record: &PodRecord) -> bool {
    let may_run = record.spec().restart_policy != RestartPolicy::Never || record.status().container_statuses.is_empty();
    record.meta().is_static
        && !record.is_deleting()
        && record.ended_by_node().is_some()
        && may_run
        && !is_replacement(record)
}

/// Returns whether a pod that a shutdown terminated may run again. The controller of a cluster's pod may be out of
/// reach, so such a pod runs again under its uid, provided that it is meant to run continuously.
pub(super) fn may_be_recreated(pod: &Value) -> bool {
    if is_replica(pod) { pod["spec"]["restartPolicy"] == "Always" } else { !belongs_to_job(pod) }
}

/// Returns true for a pod that a Job controls. The Job counts such a pod as failed and replaces it, so a recreated copy
/// would run without being counted.
fn belongs_to_job(pod: &Value) -> bool {
    let mut owners = pod["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.any(|owner| owner["controller"] == true && owner["apiVersion"] == "batch/v1" && owner["kind"] == "Job")
}

/// The state of [`gather`].
struct Recovery<'a> {
    objects: &'a Objects,
    store: &'a Store,
    now: Instant,
    bases: Bases<'a>,
    wall: &'a WallClockEpoch,
    /// Pods whose directories are kept.
    with_volumes: HashSet<PodUid>,
    recovered: RecoveredPods,
}

impl Recovery<'_> {
    async fn restore(&mut self, record: PodRecord, pod: Pod, object: Shared) {
        self.with_volumes.insert(record.uid().clone());
        if is_mirror_pod(&object) {
            self.recovered.static_pods.push(pod.clone());
        }
        // The record may be older than the deletion.
        let is_newly_deleted = is_terminating(&object) && !record.is_deleting() && !is_mirror_pod(&object);
        if record.is_deleting() || is_newly_deleted {
            // The node may report only that the pod is gone, while a finalizer keeps the object.
            self.set_deleted_status(&record, &pod, &object).await;
        }
        let deletion = is_newly_deleted.then(|| pod_object::deletion(&object));
        self.recovered.restored.push(Restored { record, pod, deletion, base: self.bases.base_for(&object) });
        self.recovered.objects.push(object);
    }

    /// Replaces a pod that a shutdown terminated, as a controller would in a cluster. Static pods and replicas
    /// keep their uids.
    ///
    /// The object is replaced in one write, so neither a power cut nor a full disk can lose the pod: until that write
    /// it is an object without a record, which is started under its old uid.
    async fn recreate(&mut self, old: Shared) {
        self.discard(&uid_of(&old));
        let key = key_of(&old);
        let replaced = self.objects.update(&key, |object| {
            if !is_mirror_pod(object) && !is_replica(object) {
                renew_identity(object);
            }
            // Ephemeral containers run once, in the pod that they were added to.
            if let Some(spec) = object["spec"].as_object_mut() {
                spec.remove("ephemeralContainers");
            }
            pod_object::set_initial_status(object);
            true
        });
        let object = match replaced.await {
            Ok(object) => object.unwrap_or(old),
            Err(error) => {
                tracing::warn!(pod = key.name, %error, "a pod that the shutdown terminated keeps its uid");
                self.set_new_status(&old).await;
                old
            }
        };
        let Some(mut pod) = pod_object::pod_of(&object) else { return };
        if is_mirror_pod(&object) {
            self.recovered.static_pods.push(pod.clone());
        } else if is_replica(&object) {
            // The node does not reject a pod of the cluster that has started before.
            pod.status.get_or_insert_default().start_time = pod.metadata.creation_timestamp.clone();
        }
        self.with_volumes.insert(uid_of(&object));
        self.recovered.recreated.push((pod, self.bases.base_for(&object)));
        self.recovered.objects.push(object);
    }

    /// Handles a record that has no object. A static pod runs before its mirror pod is written, and while a deleted one
    /// is replaced, so its record waits for its manifest. Any other pod without an object was deleted.
    fn record_without_object(&mut self, record: PodRecord) {
        if record.awaits_recreation() || is_admitted_again(&record) {
            self.discard(record.uid());
        } else if record.meta().is_static && !record.is_deleting() {
            self.recovered.deferred.push(record);
        } else {
            self.store.forget(self.now, &record.uid().0);
        }
    }

    /// Handles an object that has no record: the agent stopped before the pod's first record was written, or after its
    /// last one was dropped.
    async fn object_without_record(&mut self, object: Shared) {
        let uid = uid_of(&object);
        if is_mirror_pod(&object) {
            return self.remove_mirror(&object).await;
        }
        self.set_new_status(&object).await;
        if !is_terminating(&object) {
            self.with_volumes.insert(uid);
            return;
        }
        self.store.forget(self.now, &uid.0);
        self.with_volumes.remove(&uid);
        let key = key_of(&object);
        if let Err(error) = self.objects.end(&key, &uid.0).await {
            tracing::error!(pod = key.name, %error, "a pod that was deleted can't be removed yet");
        }
        self.recovered.objects.push(object);
    }

    /// Removes the volumes and the record of a pod that starts again from the beginning.
    fn discard(&self, uid: &PodUid) {
        remove(&pod_dir(self.bases.data_dir, uid));
        self.bases.memory.remove(uid);
        self.store.forget(self.now, &uid.0);
    }

    /// Removes a mirror pod. A new one is created if the manifest still exists.
    async fn remove_mirror(&self, object: &Value) {
        let key = key_of(object);
        if let Err(error) = self.objects.remove(&key, object_uid(object)).await {
            tracing::error!(pod = key.name, %error, "an outdated mirror pod cannot be removed");
        }
    }

    /// Gives an object the status of a new pod. Statuses are not stored, so an object has none until it is set here or
    /// by the node.
    async fn set_new_status(&self, object: &Value) {
        self.set_status(object, |object| {
            pod_object::set_initial_status(object);
            true
        })
        .await;
    }

    async fn set_deleted_status(&self, record: &PodRecord, pod: &Pod, object: &Value) {
        let Some(status) = pod_object::final_status(record, object, self.now) else {
            return self.set_new_status(object).await;
        };
        let views = ContainerView::for_terminated(pod.spec.as_ref());
        let state = State { status: Arc::new(status), views, deletion: None };
        self.set_status(object, |object| {
            pod_object::apply_state(object, &state, is_mirror_pod(object), self.wall, &[], None)
        })
        .await;
    }

    async fn set_status(&self, object: &Value, change: impl FnMut(&mut Value) -> bool) {
        let key = key_of(object);
        if let Err(error) = self.objects.update(&key, change).await {
            tracing::error!(pod = key.name, %error, "the status of a pod cannot be set");
        }
    }
}

/// Turns an object into that of a new pod with the same name and spec.
fn renew_identity(object: &mut Value) {
    let now = Timestamp::from_second(Timestamp::now().as_second()).unwrap_or(Timestamp::UNIX_EPOCH);
    object["metadata"]["uid"] = uuid::Uuid::new_v4().to_string().into();
    object["metadata"]["creationTimestamp"] = now.to_string().into();
}

/// Returns the directories that belong to none of these pods.
fn leftovers(bases: Bases<'_>, used: &HashSet<PodUid>) -> Vec<PathBuf> {
    let used: HashSet<&OsStr> = used.iter().map(|uid| OsStr::new(&*uid.0)).collect();
    let entries = std::fs::read_dir(bases.data_dir.join(FOLDERS)).into_iter().flatten().flatten();
    let on_disk = entries.filter(|entry| !used.contains(&*entry.file_name())).map(|entry| entry.path());
    on_disk.chain(bases.memory.leftovers(&used)).collect()
}
