//! Exchanges requests and results with the Node in the node's own API, in the same annotations as in a cluster.

use husk_api::json::text;
use husk_api::replica::{DEVICE, SETTINGS, SETTINGS_ATTEMPT, SETTINGS_NAMESPACE};
use husk_apiserver::{NODES, Objects, SECRETS, StorageError};
use husk_util::idle;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{Channel, Origin, RETRY_DELAY};

/// The other end of the local [`Channel`].
pub(in crate::cluster) struct LocalRequests {
    objects: Objects,
    node_name: String,
    annotations: watch::Sender<Option<Value>>,
    status: watch::Sender<Value>,
}

impl LocalRequests {
    pub(in crate::cluster) fn new(objects: Objects, node_name: String) -> Self {
        Self { objects, node_name, annotations: watch::Sender::default(), status: watch::Sender::default() }
    }

    pub(in crate::cluster) fn channel(&self) -> Channel {
        Channel { origin: Origin::Local, annotations: self.annotations.subscribe(), status: self.status.clone() }
    }

    /// Follows the Node and the status. Never returns.
    pub(in crate::cluster) async fn run(&self) {
        loop {
            if let Err(error) = self.follow().await {
                tracing::debug!(%error, "cannot report the settings on the Node; retrying");
            }
            idle(tokio::time::sleep(RETRY_DELAY)).await;
        }
    }

    async fn follow(&self) -> Result<(), StorageError> {
        let mut statuses = self.status.subscribe();
        drop(idle(statuses.wait_for(|status| !status.is_null())).await);
        let mut changes = self.objects.watch_from_now(NODES.scope(None))?;

        loop {
            let status = statuses.borrow_and_update().clone();
            Box::pin(self.exchange(&status)).await?;

            tokio::select! {
                change = idle(changes.next_key()) => drop(change?),
                _ = statuses.changed() => {}
            }
        }
    }

    async fn exchange(&self, status: &Value) -> Result<(), StorageError> {
        let report = Value::from(json!({"settings": status}).to_string());
        let mut seen = None;
        let mut is_fulfilled = false;

        let mut update = |node: &mut Value| {
            let all = &mut node["metadata"]["annotations"];
            // A request that stayed would apply again after `husk leave`, or when a backup is restored.
            is_fulfilled = status["phase"] == "Committed" && all.get(SETTINGS) == status.get("source");
            if let Some(all) = all.as_object_mut().filter(|_| is_fulfilled) {
                all.remove(SETTINGS);
            }

            seen =
                Some(json!({SETTINGS: all.get(SETTINGS), SETTINGS_ATTEMPT: all.get(SETTINGS_ATTEMPT), DEVICE: report}));
            std::mem::replace(&mut all[DEVICE], report.clone()) != report || is_fulfilled
        };
        self.objects.modify(&NODES.key("", &self.node_name), &mut update).await?;
        self.annotations.send_if_modified(|known| std::mem::replace(known, seen) != *known);

        let key = SECRETS.key(SETTINGS_NAMESPACE, text(&status["source"]));
        if is_fulfilled && let Some(secret) = self.objects.get(&key).await? {
            self.objects.remove(&key, text(&secret["metadata"]["uid"])).await?;
        }
        Ok(())
    }
}
