//! The mirror pods that show the node's static pods in the cluster (META-12).

use husk_api::view;
use husk_apiserver::node_pod_uid;
use serde_json::{Value, json};

use crate::json::{has_finished, is_terminating, pick, text};

/// The annotation that marks a mirror pod. `kubectl describe` looks up events by the uid that it holds.
const MIRROR: &str = "kubernetes.io/config.mirror";
/// The annotation with the digest of a static pod's manifest.
const HASH: &str = "kubernetes.io/config.hash";
const SOURCE: &str = "kubernetes.io/config.source";

/// Fields that refer to objects of the node, or that the cluster's admission derives from its own.
const LOCAL_FIELDS: [&str; 9] = [
    "imagePullSecrets",
    "overhead",
    "preemptionPolicy",
    "priority",
    "resourceClaims",
    "runtimeClassName",
    "schedulingGroup",
    "serviceAccount",
    "serviceAccountName",
];

/// Returns whether a pod of the cluster is a mirror pod.
pub(crate) fn is_mirror(remote: &Value) -> bool {
    view::meta(remote).annotations().contains_key(MIRROR)
}

/// Returns whether a pod in the node's store represents a static pod.
pub(crate) fn is_static(local: view::ObjectMeta<'_>) -> bool {
    local.annotations().contains_key(SOURCE)
}

/// Returns whether a mirror pod can go on showing a static pod. Otherwise it must be replaced.
pub(crate) fn is_current(remote: &Value, local: &Value, node_uid: Option<&str>) -> bool {
    let meta = view::meta(remote);
    let is_owned = |uid: &str| meta.owner_references().any(|owner| owner.uid() == uid);
    meta.annotations().get(MIRROR) == Some(node_pod_uid(local))
        && meta.annotations().get(HASH) == view::meta(local).annotations().get(HASH)
        && node_uid.is_none_or(is_owned)
        && !is_terminating(remote)
        // The node admits a static pod again after an eviction, but a terminal phase is final in the cluster.
        && (has_finished(local) || !has_finished(remote))
}

/// Returns the mirror pod for a static pod. It omits references to other objects, which NodeRestriction forbids.
pub(crate) fn mirror_of(local: &Value, node_name: &str, node_uid: &str) -> Value {
    let mut metadata = pick(&local["metadata"], &["namespace", "name", "labels", "annotations"]);
    metadata["annotations"][MIRROR] = node_pod_uid(local).into();
    metadata["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "Node", "name": node_name, "uid": node_uid, "controller": true}]);
    let mut spec = local["spec"].clone();
    spec["nodeName"] = node_name.into();
    let has_system_class = text(&spec["priorityClassName"]).starts_with("system-");
    if let Some(fields) = spec.as_object_mut() {
        fields.retain(|name, _| {
            !LOCAL_FIELDS.contains(&name.as_str()) && (name != "priorityClassName" || has_system_class)
        });
    }
    for list in ["initContainers", "containers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            remove_env_references(container);
        }
    }
    for volume in spec.get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten() {
        if ["emptyDir", "hostPath", "downwardAPI"].into_iter().all(|kind| volume.get(kind).is_none()) {
            *volume = json!({"name": volume["name"], "emptyDir": {}});
        }
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}

fn remove_env_references(container: &mut Value) {
    let Some(container) = container.as_object_mut() else { return };
    container.remove("envFrom");
    if let Some(Value::Array(variables)) = container.get_mut("env") {
        let sources = ["configMapKeyRef", "secretKeyRef"];
        variables.retain(|variable| sources.iter().all(|source| variable["valueFrom"][source].is_null()));
    }
}
