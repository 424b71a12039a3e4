//! Moves the stored objects to the node's new name, for example after a change of the host name.

use std::sync::Arc;

use husk_api::replica::is_replica;
use husk_apiserver::NODES;
use husk_core::Instant;
use husk_store::{Batch, Expect, Object, ObjectKey, Scope, Store};
use serde_json::Value;

use crate::pod_object::is_mirror_pod;

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
/// The fields, labels and annotations whose value is the name of a node.
const NODE_NAME_KEYS: [&str; 4] = ["nodeName", HOSTNAME_LABEL, "volume.kubernetes.io/selected-node", "metadata.name"];

/// Renames the Node and all references to it in one transaction, if the agent last ran under another name.
///
/// The Node keeps its labels and taints, and pods keep their volumes. Static pods are replaced later, because their
/// names and UIDs derive from the node's name. The objects of a cluster stay as the cluster has them.
pub(crate) fn follow(store: &Store, now: Instant, name: &str) {
    let Some(node) = previous_node(store, name) else { return };
    let old = node.key.name();

    let mut batch = Batch::new().delete(node.key.clone(), Expect::Any);
    for stored in store.contents().objects {
        // An unreadable Secret or ConfigMap merely keeps the old name in its labels and annotations.
        let Ok(stored) = store.load(&stored).inspect_err(|error| tracing::warn!("{error}")) else { continue };
        let Ok(before @ Value::Object(_)) = serde_json::from_slice(&stored.body) else { continue };
        if is_mirror_pod(&before) || is_replica(&before) {
            continue;
        }

        let mut object = before.clone();
        let mut key = stored.key.clone();
        replace_references(&mut object, old, name);
        if key == node.key {
            object["metadata"]["name"] = name.into();
            key = ObjectKey::new(NODES.plural, "", name);
        }
        if object != before {
            batch = batch.put(key, &stored.uid, object.to_string().into_bytes(), Expect::Any);
        }
    }

    match store.commit(now, batch.essential()) {
        Ok(_) => tracing::info!("the node was renamed from {old} to {name}; its objects now refer to the new name"),
        Err(error) => tracing::error!(%error, "cannot rename the node {old} to {name}; set husk.nodeName to {old}"),
    }
}

/// Returns the Node that the agent reported last, unless there is one with its present name.
fn previous_node(store: &Store, name: &str) -> Option<Arc<Object>> {
    let nodes = store.list(Scope { resource: NODES.plural, namespace: None }).objects;
    if nodes.iter().any(|node| node.key.name() == name) {
        return None;
    }

    // Clients can create Nodes too, but the agent labels its own.
    let is_own = |node: &Arc<Object>| {
        let object: Value = serde_json::from_slice(&node.body).unwrap_or_default();
        let labels = &object["metadata"]["labels"];
        labels[HOSTNAME_LABEL] == node.key.name() && labels["kubernetes.io/arch"].is_string()
    };
    nodes.into_iter().filter(is_own).max_by_key(|node| node.version)
}

/// Replaces the name of a node in the metadata and the spec of an object.
pub(crate) fn replace_references(object: &mut Value, old: &str, new: &str) {
    for part in ["metadata", "spec"] {
        object.get_mut(part).into_iter().for_each(|part| replace_node_name(part, old, new));
    }
}

fn replace_node_name(value: &mut Value, old: &str, new: &str) {
    let is_node_selector = value["key"].as_str().is_some_and(|key| NODE_NAME_KEYS.contains(&key));
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| replace_node_name(item, old, new)),
        Value::Object(fields) => {
            for (key, field) in fields {
                match field {
                    Value::String(name) if name == old && NODE_NAME_KEYS.contains(&key.as_str()) => {
                        new.clone_into(name)
                    }
                    Value::Array(names) if is_node_selector => {
                        names.iter_mut().filter(|name| **name == old).for_each(|name| *name = new.into());
                    }
                    _ => replace_node_name(field, old, new),
                }
            }
        }
        _ => {}
    }
}
