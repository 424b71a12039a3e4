//! Creates the node's namespaces for the cluster's pods, which their events need, and removes the unused ones.

use std::collections::BTreeSet;

use husk_api::RawObject;
use husk_apiserver::{DeleteOptions, NAMESPACES, ObjectRef, RESOURCES, Registry, StorageError, WriteOptions};
use serde_json::json;

/// The annotation of a namespace that was created for the cluster's pods.
const ANNOTATION: &str = "husk.dev/created-for-cluster";

/// Creates a namespace unless it exists. A pod also runs without it, so a failure is only logged.
pub(super) async fn ensure(registry: &Registry, name: &str) {
    if !matches!(registry.objects().read(&NAMESPACES.key("", name)).await, Ok(None)) {
        return;
    }
    let value = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "annotations": {ANNOTATION: "true"}}});
    let (target, object) = (ObjectRef::new(&NAMESPACES, "", name), RawObject { value, repeated: Vec::new() });
    if let Err(error) = registry.create(target, object, &WriteOptions::default()).await {
        tracing::debug!(namespace = name, %error, "cannot create the namespace of a cluster's pod");
    }
}

/// Deletes the namespaces that [`ensure`] has created, unless they are in `used` or a local client has put an object
/// into them.
pub(super) async fn prune(registry: &Registry, used: &BTreeSet<String>) -> Result<(), StorageError> {
    for namespace in registry.objects().read_all(&NAMESPACES.scope(None)).await? {
        let name = namespace.name();
        if namespace.meta().annotations().contains_key(ANNOTATION)
            && !used.contains(name)
            && is_empty(registry, name).await?
            && let Err(error) = registry.delete(ObjectRef::new(&NAMESPACES, "", name), &DeleteOptions::default()).await
        {
            tracing::debug!(namespace = name, %error, "cannot delete an unused namespace");
        }
    }
    Ok(())
}

async fn is_empty(registry: &Registry, namespace: &str) -> Result<bool, StorageError> {
    for resource in RESOURCES.iter() {
        if !resource.namespaced || resource.kind == "Event" || !resource.verbs.contains(&"delete") {
            continue;
        }
        for object in registry.objects().snapshot(&resource.scope(Some(namespace))).await?.summaries() {
            let object = object?;
            let is_default = matches!(
                (resource.kind, object.name()),
                ("ServiceAccount", "default") | ("ConfigMap", "kube-root-ca.crt")
            );
            if resource.kind == "Pod" || !(is_default || object.is_replica()) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
