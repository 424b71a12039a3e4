//! Gives the images that an earlier release has stored to the workloads that name them.

use std::path::Path;
use std::sync::Arc;

use husk_api::k8s::Pod;
use husk_images::ImageStore;
use husk_store::{Scope, Store};
use serde_json::{Value, json};

use super::State;

/// The resources whose objects may create pods later, each with its kind and the path of its template.
const CONTROLLERS: [(&str, &str, &str); 5] = [
    ("replicasets.apps", "ReplicaSet", "/spec/template"),
    ("statefulsets.apps", "StatefulSet", "/spec/template"),
    ("daemonsets.apps", "DaemonSet", "/spec/template"),
    ("jobs.batch", "Job", "/spec/template"),
    ("cronjobs.batch", "CronJob", "/spec/jobTemplate/spec/template"),
];

/// Records the access of the images that have none, before any pod starts. Until that succeeds, all pods may use them.
pub(super) async fn adopt_images(data_dir: &Path, state: &State) {
    if state.store.is_incomplete() {
        return;
    }

    let (images, store, references) = (ImageStore::of(data_dir), state.store.clone(), Arc::clone(&state.references));
    let adopt = move || {
        let with_keys = |pod: Pod| {
            let keys = husk_node::pull_keyring(&pod, &*references);
            (pod, keys)
        };
        images.adopt(&mut pods(&store).map(with_keys))
    };

    if let Ok(Err(error)) = husk_util::task::spawn_blocking(adopt).await {
        tracing::warn!(%error, "cannot record which pods may use the stored images");
    }
}

/// Returns the stored pods, and a pod for each controller. Objects are decoded only when the iterator reaches them.
fn pods(store: &Store) -> impl Iterator<Item = Pod> {
    let sources = [("pods", "Pod", "")].into_iter().chain(CONTROLLERS);

    sources.flat_map(move |(resource, kind, path)| {
        store.list(Scope { resource, namespace: None }).objects.into_iter().filter_map(move |object| {
            let object: Value = serde_json::from_slice(&object.body).ok()?;
            let mut pod = object.pointer(path)?.as_object()?.clone();

            if !path.is_empty() {
                let (name, uid) = (&object["metadata"]["name"], &object["metadata"]["uid"]);
                let owner = json!({"apiVersion": "", "kind": kind, "name": name, "uid": uid, "controller": true});
                let namespace = &object["metadata"]["namespace"];
                pod.insert("metadata".into(), json!({"namespace": namespace, "uid": uid, "ownerReferences": [owner]}));
            }
            husk_api::from_json(&Value::Object(pod)).ok()
        })
    })
}
