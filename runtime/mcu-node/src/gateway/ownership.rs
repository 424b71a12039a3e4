//! Decides which of a board's pods the gateway may remove.
//!
//! A pod without an object was deleted by force, or else the store is new, damaged or from an older backup. To tell these
//! apart, the store lists the pods that it has had. Any other pod keeps running until an administrator decides.

use std::collections::BTreeSet;

use husk_api::json::items;
use husk_apiserver::{ACKNOWLEDGE_LOSS, Involved, Key, NODES, NodeCondition, Objects, StorageError};
use husk_core::event::EventKind;
use husk_util::hex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The resource and the name of the stored list. The API does not serve it.
const RESOURCE: &str = "ownership.boards.husk.dev";
const NAME: &str = "pods";
/// The reason of the condition and of the event.
const REASON: &str = "UnknownPods";

#[derive(Default)]
pub(super) struct Ownership {
    /// The uids of the pods that have or have had an object, or whose removal was acknowledged.
    own: BTreeSet<String>,
    /// The description of the other pods on the board, if there are any.
    unknown: Option<String>,
}

impl Ownership {
    /// Takes the uids of the pods that have an object, and of those on the board.
    pub(super) async fn update(
        &mut self,
        objects: &Objects,
        node: &str,
        in_api: &[&str],
        on_board: &[&str],
    ) -> Result<(), StorageError> {
        let key = Key::new(RESOURCE, "", NAME);
        let record = objects.get(&key).await?.unwrap_or_default();
        let stored: Vec<&str> = items(&record["uids"]).iter().filter_map(Value::as_str).collect();

        for uid in stored.iter().chain(in_api) {
            self.own.insert((*uid).to_owned());
        }
        self.own.retain(|uid| in_api.contains(&uid.as_str()) || on_board.contains(&uid.as_str()));

        let unknown = self.hold_unknown(&objects.get(&NODES.key("", node)).await?.unwrap_or_default(), node, on_board);
        if let Some(message) = unknown.as_ref().filter(|_| unknown != self.unknown) {
            tracing::warn!(node, "{message}");
            objects.record_occurrence(Involved::Node, node, EventKind::Warning, REASON, message).await?;
        }
        self.unknown = unknown;

        // Outdated entries are harmless, so only a new pod causes a write. A full disk must not stop deletions.
        if self.own.iter().any(|uid| !stored.contains(&uid.as_str()))
            && let Err(error) = self.save(objects, &key).await
        {
            tracing::debug!(%error, "cannot store the list of a board's pods yet");
        }
        Ok(())
    }

    /// Returns whether the pod with this uid may be removed once it has no object.
    pub(super) fn owns(&self, uid: &str) -> bool {
        self.own.contains(uid)
    }

    /// Returns the Node's condition `StateLost`.
    pub(super) fn condition(&self) -> NodeCondition {
        let (reason, message) = match &self.unknown {
            Some(message) => (REASON, message.as_str()),
            None => ("StateIntact", "the gateway has found no unknown pods on the board"),
        };
        NodeCondition { kind: "StateLost", is_true: self.unknown.is_some(), reason, message: message.to_owned() }
    }

    /// Describes the unknown pods, or takes them over if the Node's annotation acknowledges exactly these.
    fn hold_unknown(&mut self, node: &Value, name: &str, on_board: &[&str]) -> Option<String> {
        let unknown: Vec<&str> = on_board.iter().copied().filter(|uid| !self.owns(uid)).collect();
        let uids = unknown.join(", ");
        let id = hex(&Sha256::digest(&uids)[..4]);

        if unknown.is_empty() || node["metadata"]["annotations"][ACKNOWLEDGE_LOSS] == id {
            for uid in unknown {
                self.own.insert(uid.to_owned());
            }
            return None;
        }
        Some(format!(
            "the board has pods that the gateway's store does not know, with the uids {uids}. They keep running, \
             without a network. Restore a backup of the gateway, or remove them with: kubectl annotate --overwrite \
             node {name} {ACKNOWLEDGE_LOSS}={id}"
        ))
    }

    async fn save(&self, objects: &Objects, key: &Key) -> Result<(), StorageError> {
        let uids: Value = self.own.iter().map(String::as_str).collect();
        let replace = |record: &mut Value| {
            record["uids"] = uids.clone();
            true
        };

        if objects.update(key, replace).await?.is_none() {
            objects.create(key, json!({"metadata": {"name": NAME, "uid": RESOURCE}, "uids": uids})).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use husk_apiserver::{Memory, NodeReport};

    use super::*;

    #[tokio::test]
    async fn unknown_pod_is_held_until_it_is_acknowledged() {
        let objects = Objects::new(Arc::new(Memory::default()));
        objects.report_node(&NodeReport { name: "chip".into(), ..NodeReport::default() }).await.expect("a Node");
        let after_restart = async |in_api: &[&str], on_board: &[&str]| {
            let mut ownership = Ownership::default();
            ownership.update(&objects, "chip", in_api, on_board).await.expect("a store");
            ownership
        };
        assert!(!after_restart(&["deleted"], &[]).await.condition().is_true);

        let held = after_restart(&[], &["deleted", "unknown"]).await;
        assert!(held.owns("deleted") && !held.owns("unknown") && held.condition().is_true);

        let acknowledge = |node: &mut Value| {
            node["metadata"]["annotations"][ACKNOWLEDGE_LOSS] = held.condition().message.rsplit('=').next().into();
            true
        };
        objects.update(&NODES.key("", "chip"), acknowledge).await.expect("annotated");
        assert!(!after_restart(&[], &["another"]).await.owns("another"));

        let released = after_restart(&[], &["unknown"]).await;
        assert!(released.owns("unknown") && !released.condition().is_true);
    }
}
