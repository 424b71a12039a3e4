//! Watches the objects that the volume controller depends on.

use std::collections::BTreeMap;
use std::sync::Arc;

use husk_apiserver::{
    Key, NODES, Objects, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, Resource, STORAGE_CLASSES, StorageError,
    Watch,
};
use husk_controllers::volumes::Consumer;
use serde_json::Value;

/// The watches, and a summary of the pods that refer to claims. Other pods cause no reconciliation.
pub(super) struct Watches {
    pods: Watch,
    claims: Watch,
    volumes: Watch,
    classes: Watch,
    nodes: Watch,
    consumers: BTreeMap<Key, Arc<Consumer>>,
}

impl Watches {
    pub(super) async fn start(objects: &Objects) -> Result<Self, StorageError> {
        let pods = objects.storage(PODS.plural).scan(&PODS.scope(None), None).await?;
        let watch = |resource: &Resource| objects.watch_from_now(resource.scope(None));
        let mut watches = Self {
            pods: objects.watch(PODS.scope(None), pods.revision)?,
            claims: watch(&PERSISTENT_VOLUME_CLAIMS)?,
            volumes: watch(&PERSISTENT_VOLUMES)?,
            classes: watch(&STORAGE_CLASSES)?,
            nodes: watch(&NODES)?,
            consumers: BTreeMap::new(),
        };
        for pod in pods {
            let pod = pod?;
            watches.set_pod(&super::key_of(&PODS, &pod), Some(&pod));
        }
        Ok(watches)
    }

    pub(super) fn consumers(&self) -> Vec<Arc<Consumer>> {
        self.consumers.values().cloned().collect()
    }

    /// Waits for a relevant change. This function is cancel-safe.
    pub(super) async fn changed(&mut self) -> Result<(), StorageError> {
        loop {
            tokio::select! {
                change = self.pods.next() => {
                    let change = change?;
                    if self.set_pod(&change.key, change.after.as_deref()) {
                        return Ok(());
                    }
                }
                change = self.claims.next() => return change.map(drop),
                change = self.volumes.next() => return change.map(drop),
                change = self.classes.next() => return change.map(drop),
                change = self.nodes.next() => {
                    let change = change?;
                    if labels(change.before.as_deref()) != labels(change.after.as_deref()) {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Consumes the changes that have already happened.
    pub(super) async fn drain(&mut self) -> Result<(), StorageError> {
        loop {
            tokio::select! {
                biased;
                changed = self.changed() => changed?,
                () = std::future::ready(()) => return Ok(()),
            }
        }
    }

    /// Updates the summary of a pod, and returns whether it has changed.
    fn set_pod(&mut self, key: &Key, pod: Option<&Value>) -> bool {
        match pod.filter(|pod| !husk_api::replica::is_replica(pod)).and_then(Consumer::from_pod).map(Arc::new) {
            Some(consumer) => self.consumers.insert(key.clone(), consumer.clone()) != Some(consumer),
            None => self.consumers.remove(key).is_some(),
        }
    }
}

/// Returns the labels of a node, which decide whether a volume's node affinity matches.
fn labels(node: Option<&Value>) -> Option<&Value> {
    node.map(|node| &node["metadata"]["labels"])
}
