//! The Node's condition `StateLost`, which lasts until an administrator acknowledges the loss.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use husk_apiserver::NodeCondition;
use husk_apiserver::internal::ACKNOWLEDGE_LOSS;
use husk_core::Instant;
use husk_node::host::clock::Clock;
use husk_store::internal::{LOSS_FACT, loss_fact};
use husk_store::{Batch, Store};
use husk_util::internal::run_blocking;
use serde_json::Value;

/// Commits a batch together with the description of a loss. Must be called on a thread that may block.
pub(crate) fn record(store: &Store, now: Instant, batch: Batch, description: &str) {
    let fact = loss_fact(store.fact(LOSS_FACT).as_deref(), description);
    if let Err(error) = store.commit(now, batch.fact(LOSS_FACT, fact).essential()) {
        tracing::error!(%error, "cannot record a loss: {description}");
    }
}

/// Computes the condition.
pub(crate) struct LossMonitor {
    store: Weak<Store>,
    clock: Clock,
    /// Secrets become locked only at the start, so the store need not be asked again once there are none.
    may_be_locked: AtomicBool,
}

impl LossMonitor {
    pub(crate) fn new(store: &Arc<Store>, clock: Clock) -> Self {
        Self { store: Arc::downgrade(store), clock, may_be_locked: AtomicBool::new(true) }
    }

    /// Returns the condition, after clearing a loss that the Node's annotation acknowledges.
    pub(crate) async fn condition(&self, name: &str, node: Option<&Value>) -> NodeCondition {
        let (is_true, reason, message) = if let Some(message) = self.loss(name, node).await {
            (true, "StateDamaged", message)
        } else if let Some(message) = self.locked_secrets().await {
            (true, "SecretsLocked", message)
        } else {
            (false, "StateIntact", "the agent has no unacknowledged loss of state".to_owned())
        };
        NodeCondition { kind: "StateLost", is_true, reason, message }
    }

    async fn loss(&self, name: &str, node: Option<&Value>) -> Option<String> {
        let store = self.store.upgrade()?;
        let fact = String::from_utf8_lossy(&store.fact(LOSS_FACT)?).into_owned();
        let (id, description) = fact.split_once(' ')?;

        if node.is_some_and(|node| node["metadata"]["annotations"][ACKNOWLEDGE_LOSS] == id) {
            let now = self.clock.now();
            // After a failure, the next update of the Node tries again.
            let _ = run_blocking(move || store.commit(now, Batch::new().drop_fact(LOSS_FACT).essential())).await;
            return None;
        }
        Some(format!(
            "{description}. Restore a backup, or check the workloads and run: kubectl annotate --overwrite node {name} \
             {ACKNOWLEDGE_LOSS}={id}"
        ))
    }

    async fn locked_secrets(&self) -> Option<String> {
        let store = self.store.upgrade().filter(|_| self.may_be_locked.load(Ordering::Relaxed))?;
        let locked = run_blocking(move || store.locked_secrets()).await.ok()?;
        self.may_be_locked.store(locked.is_some(), Ordering::Relaxed);
        locked.map(|locked| locked.to_string())
    }
}
