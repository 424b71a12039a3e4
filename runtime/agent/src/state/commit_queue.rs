//! Collects the writes that arrive during a transaction, so that the next transaction holds all of them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use husk_node::WriteSource;
use husk_node::host::clock::Clock;
use husk_store::{Batch, CommitError, Committed, Store};
use husk_util::payer;
use husk_util::payer::{Payer, thread_cpu_time};
use tokio::sync::oneshot;

use super::wear::{self, Wear};

type Outcome = Result<Committed, CommitError>;
type Waiting = Vec<(Batch, Writer)>;

/// The task that waits for a batch.
struct Writer {
    source: WriteSource,
    payer: Option<Arc<dyn Payer>>,
    sender: oneshot::Sender<Outcome>,
}

/// The writes that wait for the disk.
pub(super) struct CommitQueue {
    store: Arc<Store>,
    clock: Clock,
    wear: Wear,
    /// `None` while no thread is writing.
    waiting: Mutex<Option<Waiting>>,
}

impl CommitQueue {
    pub(super) fn new(store: Arc<Store>, clock: Clock, wear: Wear) -> Arc<Self> {
        Arc::new(Self { store, clock, wear, waiting: Mutex::default() })
    }

    /// Commits a batch. The write continues if the future is dropped. Returns `None` if the agent is shutting down.
    pub(super) async fn commit(self: &Arc<Self>, batch: Batch) -> Option<Outcome> {
        let batch = match self.store.try_commit_in_memory(batch) {
            Ok(outcome) => {
                // A caller that writes in a loop must let the watches keep up.
                tokio::task::coop::consume_budget().await;
                return Some(outcome);
            }
            Err(batch) => batch,
        };
        let (sender, outcome) = oneshot::channel();
        let is_idle = {
            let mut waiting = self.waiting();
            let is_idle = waiting.is_none();
            waiting
                .get_or_insert_default()
                .push((batch, Writer { source: wear::source(), payer: payer::current(), sender }));
            is_idle
        };
        if is_idle {
            let queue = self.clone();
            husk_util::task::detach(move || queue.write_until_empty());
        }
        outcome.await.ok()
    }

    fn write_until_empty(&self) {
        loop {
            let (batches, writers): (Vec<_>, Vec<_>) = match &mut *self.waiting() {
                Some(waiting) if !waiting.is_empty() => std::mem::take(waiting).into_iter().unzip(),
                idle => return *idle = None,
            };

            let started = payer::start_of_charge(thread_cpu_time());
            let outcomes = self.store.commit_all(self.clock.now(), batches);
            let cpu_each = thread_cpu_time().saturating_sub(started) / u32::try_from(writers.len()).unwrap_or(u32::MAX);

            for (Writer { source, payer, sender }, outcome) in writers.into_iter().zip(outcomes) {
                payer.inspect(|payer| payer.charge_cpu(cpu_each));
                // A shared transaction counts for its first writer.
                self.wear.charge(&self.store, source);
                // The client may have disconnected.
                let _ = sender.send(outcome);
            }
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Option<Waiting>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
