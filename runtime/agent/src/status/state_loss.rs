//! The Node's condition `StateLost`, which lasts until an administrator acknowledges the loss or the state returns.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use husk_apiserver::{ACKNOWLEDGE_LOSS, NodeCondition, Object};
use husk_core::Instant;
use husk_node::host::clock::Clock;
use husk_store::{Batch, LOSS_FACT, Store, UNREADABLE_FACT, loss_fact};
use husk_util::run_blocking;

/// Commits a batch together with the description of a loss. Must be called on a thread that may block.
pub(crate) fn record(store: &Store, now: Instant, batch: Batch, description: &str) {
    let fact = loss_fact(store.fact(LOSS_FACT).as_deref(), description);
    let batch = batch.fact(LOSS_FACT, fact).essential();
    if let Err(error) = store.commit(now, batch.clone()).or_else(|_| store.apply_unwritten(batch)) {
        tracing::error!(%error, "cannot record a loss: {description}");
    }
}

/// The kinds of loss that an administrator can acknowledge.
#[derive(Clone, Copy)]
enum Loss {
    Unreadable,
    Damaged,
}

/// Computes the condition.
pub(crate) struct LossMonitor {
    store: Weak<Store>,
    clock: Clock,
    /// Secrets become locked only when files are read, so a whole store need not be asked again once there are none.
    may_be_locked: AtomicBool,
}

impl LossMonitor {
    pub(crate) fn new(store: &Arc<Store>, clock: Clock) -> Self {
        Self { store: Arc::downgrade(store), clock, may_be_locked: AtomicBool::new(true) }
    }

    /// Returns the condition, after clearing a loss that the Node's annotation acknowledges.
    pub(crate) async fn condition(&self, name: &str, node: Option<&Object>) -> NodeCondition {
        let (is_true, reason, message) = if let Some(message) = self.loss(Loss::Unreadable, name, node).await {
            (true, "StateUnreadable", message)
        } else if let Some(message) = self.loss(Loss::Damaged, name, node).await {
            (true, "StateDamaged", message)
        } else if let Some(message) = self.locked_secrets().await {
            (true, "SecretsLocked", message)
        } else {
            (false, "StateIntact", "the agent has no unacknowledged loss of state".to_owned())
        };
        NodeCondition { kind: "StateLost", is_true, reason, message }
    }

    async fn loss(&self, loss: Loss, name: &str, node: Option<&Object>) -> Option<String> {
        let (fact, remedy) = match loss {
            Loss::Unreadable => {
                (UNREADABLE_FACT, "They return when it can be read. To give them up, restore a backup or")
            }
            Loss::Damaged => (LOSS_FACT, "Restore a backup, or check the workloads and"),
        };
        let store = self.store.upgrade()?;
        let fact = String::from_utf8_lossy(&store.fact(fact)?).into_owned();
        let (id, description) = fact.split_once(' ')?;

        if node.is_some_and(|node| node.meta().annotations().get(ACKNOWLEDGE_LOSS) == Some(id)) {
            let now = self.clock.now();
            // After a failure, the next update of the Node tries again.
            let acknowledge = move || match loss {
                Loss::Unreadable => store.abandon_unread().is_ok(),
                Loss::Damaged => store.commit(now, Batch::new().drop_fact(LOSS_FACT).essential()).is_ok(),
            };
            if matches!(run_blocking(acknowledge).await, Ok(true)) {
                return None;
            }
        }
        Some(format!("{description}. {remedy} run: kubectl annotate --overwrite node {name} {ACKNOWLEDGE_LOSS}={id}"))
    }

    async fn locked_secrets(&self) -> Option<String> {
        let store = self.store.upgrade().filter(|_| self.may_be_locked.load(Ordering::Relaxed))?;
        let locked = run_blocking(move || store.locked_secrets()).await.ok()?;
        self.may_be_locked.store(locked.is_some(), Ordering::Relaxed);
        locked.map(|locked| locked.to_string())
    }
}
