//! Writes pod records to the store, on the store's batching schedule (TERM-11, NODE-04).

use std::io;
use std::pin::Pin;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use husk_core::Instant;
use husk_core::io::{PodUid, Urgency};
use husk_core::record::PodRecord;
use husk_core::status::Phase;
use husk_node::host::clock::Clock;
use husk_node::{Checkpointer, WriteBudget, WriteClass, WriteSource};
use husk_store::{DiskError, Store};
use husk_util::idle;
use tokio::sync::{Mutex, Notify, watch};

use super::milestones::{Importance, Milestones};
use super::wear::Wear;
use crate::health::Health;

/// Time by which the writes of a pending pod are postponed, so that all steps of a quick start share one.
const START_WINDOW: Duration = Duration::from_millis(50);

/// Persists the node's pod records.
pub(crate) struct RecordWriter {
    store: Arc<Store>,
    clock: Clock,
    health: Arc<Health>,
    pub(crate) wear: Wear,
    milestones: std::sync::Mutex<Milestones>,
    /// Wakes the write loop when a record or the store has changed.
    wake: Notify,
    /// Held during a write, so that many waiting containers share a transaction and do not each block a thread.
    writing: Mutex<()>,
    /// The number of transactions that have ended.
    written: watch::Sender<u64>,
}

impl Checkpointer for RecordWriter {
    fn persist(&self, now: Instant, record: &PodRecord, urgency: Urgency) {
        let uid = &record.uid().0;
        let importance = self.milestones().update(record);
        match (importance, self.wear.blocked_until(WriteClass::Records)) {
            (Importance::Milestone, _) | (Importance::Ordinary, None) => {
                let is_starting = record.status().phase == Phase::Pending && !record.is_deleting();
                self.store.persist(if is_starting { now + START_WINDOW } else { now }, uid, record.to_bytes(), urgency)
            }
            (_, not_before) => self.store.defer_record(now, uid, Some(record.to_bytes()), not_before),
        }
        self.wake.notify_one();
    }

    fn flush(&self) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send + '_>> {
        Box::pin(self.run_blocking(Store::flush))
    }

    fn flush_pod(&self, pod: &PodUid) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send + '_>> {
        let uid = pod.0.clone();
        Box::pin(self.run_blocking(move |store, now| store.flush_record(now, &uid)))
    }

    fn has_all_records(&self) -> bool {
        !self.store.is_incomplete()
    }

    fn write_budget(&self) -> WriteBudget {
        self.wear.budget.clone()
    }
}

impl RecordWriter {
    pub(crate) fn new(store: Arc<Store>, clock: Clock, health: Arc<Health>, wear: Wear) -> Self {
        Self {
            store,
            clock,
            health,
            wear,
            milestones: Default::default(),
            wake: Notify::new(),
            writing: Mutex::new(()),
            written: watch::Sender::new(0),
        }
    }

    /// Returns whether a pod has a change that must be durable and is not on disk yet.
    pub(crate) fn is_pending(&self, pod: &PodUid) -> bool {
        self.store.is_pending(&pod.0)
    }

    /// Writes the pod's next changes without the batching delay, because a client has just changed the pod.
    pub(crate) fn expedite(&self, pod: &PodUid) {
        self.store.expedite(self.clock.now(), &pod.0);
    }

    /// Removes the record of a pod whose containers and object are both gone.
    pub(crate) fn forget(&self, pod: &PodUid) {
        let importance = self.milestones().remove(pod);
        match importance {
            Importance::Derived => self.store.defer_record(self.clock.now(), &pod.0, None, None),
            Importance::Milestone | Importance::Ordinary => self.store.forget(self.clock.now(), &pod.0),
        }
        self.wake.notify_one();
    }

    /// Returns whether writes to the disk are currently failing.
    pub(crate) fn is_refused(&self) -> bool {
        self.store.is_refused()
    }

    /// Returns a receiver that is notified whenever records may have been written.
    pub(crate) fn written(&self) -> watch::Receiver<u64> {
        self.written.subscribe()
    }

    /// Writes records as they become due, for the lifetime of the agent. `version` signals all changes of the store.
    pub(crate) async fn run(self: Arc<Self>, mut version: watch::Receiver<u64>) {
        // A transaction ends before its writer returns, so the write loop would report it too late.
        let report = async {
            // The sender is owned by the store, which `self` keeps alive.
            while version.changed().await.is_ok() {
                let ended = self.store.ended_transactions();
                self.written.send_if_modified(|known| std::mem::replace(known, ended) != ended);
                self.wake.notify_one();
            }
        };
        tokio::join!(report, self.write_when_due());
    }

    async fn write_when_due(&self) {
        loop {
            let wait = self.store.next_wake().map(|at| self.clock.until(at));
            let due = async {
                match wait {
                    // A timer would add up to a millisecond.
                    Some(Duration::ZERO) => {}
                    Some(wait) => tokio::time::sleep(wait).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = idle(self.wake.notified()) => {}
                () = due => log_failure(self.run_blocking(Store::advance).await),
            }
        }
    }

    /// Writes all pending records. A failure is logged.
    pub(crate) async fn write_pending(&self) {
        log_failure(self.run_blocking(Store::flush).await);
    }

    fn milestones(&self) -> MutexGuard<'_, Milestones> {
        self.milestones.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run_blocking(
        &self,
        work: impl FnOnce(&Store, Instant) -> Result<(), DiskError> + Send + 'static,
    ) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let (store, now) = (self.store.clone(), self.clock.now());
        let written = husk_util::task::spawn_blocking(move || work(&store, now)).await.map_err(io::Error::other)?;
        self.wear.charge(&self.store, WriteSource::Store);
        written.inspect_err(|error| self.health.store.record_failure(error)).map_err(io::Error::other)
    }
}

fn log_failure(written: io::Result<()>) {
    if let Err(error) = written {
        tracing::warn!(%error, "pod records cannot be written; they are kept in memory and the write is retried");
    }
}
