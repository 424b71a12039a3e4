//! Connects a board's system updates to the cluster's Node. Requests are copied from it to the node's own Node, where
//! the agent acts on them, and the version and the status are copied back.

use husk_api::system_update::{BOARD_LABEL, COMMITTED_LABEL, REQUEST, STATUS, VERSION_LABEL};
use husk_apiserver::ACKNOWLEDGE_LOSS;
use serde_json::{Value, json};

use crate::json::{condition, fields, pick, text};

/// Returns the annotations of the cluster's Node that the node acts on.
pub(super) fn annotations(remote: &Value) -> Value {
    pick(&remote["metadata"]["annotations"], &[&REQUEST[..], &[STATUS, ACKNOWLEDGE_LOSS][..]].concat())
}

/// Makes the request on the `local` Node of a board equal to the one on the cluster's. Returns whether it has changed.
pub(super) fn copy_request(remote: &Value, local: &mut Value) -> bool {
    let wanted = &remote["metadata"]["annotations"];
    let annotations = local.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    let Some(annotations) = annotations.filter(|annotations| annotations.contains_key(STATUS)) else { return false };
    let mut has_changed = false;
    for key in REQUEST {
        let before = match wanted.get(key) {
            Some(value) => annotations.insert(key.to_owned(), value.clone()),
            None => annotations.remove(key),
        };
        has_changed |= before.as_ref() != wanted.get(key);
    }
    has_changed
}

/// Copies the acknowledgement of the loss that the `local` Node reports. Returns whether that Node has changed.
pub(super) fn copy_acknowledgement(remote: &Value, local: &mut Value) -> bool {
    let id = &remote["metadata"]["annotations"][ACKNOWLEDGE_LOSS];
    // An outdated ID must not overwrite one that was set on the node itself.
    let is_current = text(&condition(&local["status"], "StateLost")["message"]).ends_with(&format!("={}", text(id)));
    is_current && std::mem::replace(&mut local["metadata"]["annotations"][ACKNOWLEDGE_LOSS], id.clone()) != *id
}

/// Returns the merge patch that gives the cluster's Node the version and the status of the `local` one, if they differ.
pub(super) fn status_patch(local: &Value, remote: &Value) -> Option<Value> {
    let report = |node: &Value| {
        let (version, status) = (&node["metadata"]["labels"][VERSION_LABEL], &node["metadata"]["annotations"][STATUS]);
        let mut labels = pick(&node["metadata"]["labels"], &[BOARD_LABEL, COMMITTED_LABEL]);
        labels[VERSION_LABEL] = version.clone();
        json!({"metadata": {"labels": labels, "annotations": {STATUS: status}}})
    };

    let current = report(remote);
    let mut patch = Some(report(local)).filter(|patch| *patch != current)?;
    // A host that has replaced a board must not keep its labels.
    for (key, _) in fields(&current["metadata"]["labels"]) {
        patch["metadata"]["labels"][key] = local["metadata"]["labels"][key].clone();
    }
    Some(patch)
}

#[cfg(test)]
mod tests {
    use husk_api::system_update::{STAGE_ONLY, URL};

    use super::*;

    fn node(annotations: Value) -> Value {
        let mut node = json!({"metadata": {"labels": {}}});
        node["metadata"]["annotations"] = annotations;
        node
    }

    #[test]
    fn only_the_current_acknowledgement_is_copied() {
        let mut local = node(json!({}));
        local["status"]["conditions"] = json!([{"type": "StateLost", "message": format!("run: {ACKNOWLEDGE_LOSS}=b")}]);
        let mut copy =
            |id: Value| copy_acknowledgement(&node(annotations(&node(json!({ACKNOWLEDGE_LOSS: id})))), &mut local);
        assert_eq!([json!(null), json!("a"), json!("b"), json!("b")].map(&mut copy), [false, false, true, false]);
    }

    #[test]
    fn cluster_owns_the_request() {
        let remote = node(json!({URL: "http://a/2", STATUS: "stale"}));
        let mut local = node(json!({URL: "http://a/1", STAGE_ONLY: "true", STATUS: "idle", "other": "kept"}));
        assert!(copy_request(&remote, &mut local));
        assert_eq!(local, node(json!({URL: "http://a/2", STATUS: "idle", "other": "kept"})));
        assert!(!copy_request(&remote, &mut local));
    }

    #[test]
    fn node_without_slots_is_left_alone() {
        let (remote, mut local) = (node(json!({URL: "http://a/2"})), node(json!({})));
        assert!(!copy_request(&remote, &mut local));
        assert_eq!(status_patch(&local, &remote), None);
    }

    #[test]
    fn status_is_sent_until_it_matches() {
        let mut local = node(json!({STATUS: "staged", URL: "http://a/2"}));
        local["metadata"]["labels"][VERSION_LABEL] = "1.0.0".into();
        let patch = status_patch(&local, &node(json!({STATUS: "idle"}))).expect("a patch");
        assert_eq!(patch, json!({"metadata": {"labels": {VERSION_LABEL: "1.0.0"}, "annotations": {STATUS: "staged"}}}));
        assert_eq!(status_patch(&local, &patch), None);
    }
}
