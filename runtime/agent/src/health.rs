//! The agent's health checks, which back `/livez` and `/readyz`.

use std::future::ready;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use husk_apiserver::Check;
use husk_node::Kubelet;
use husk_node::host::clock::Clock;
use husk_store::{Batch, CommitError, DiskError, Store};
use husk_util::Supervisor;
use tokio::sync::{Notify, watch};

use crate::node_events::NodeEvent;

/// Time without a response after which the node's event loop is considered hung.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between test writes after a disk error.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Key of the test write that checks whether the disk is writable.
const TEST_WRITE_KEY: &str = "health.try";

/// Tracks whether the store can be written.
#[derive(Debug, Default)]
pub(crate) struct StoreHealth {
    failure: Mutex<Option<WriteFailure>>,
    /// Whether the current failure has been reported as a node event.
    is_reported: AtomicBool,
    /// Notified when a write fails because the disk is full.
    pub(crate) disk_filled: Notify,
}

#[derive(Clone, Debug)]
struct WriteFailure {
    reason: String,
    is_full: bool,
    last_attempt: Instant,
}

impl WriteFailure {
    fn new(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), is_full: false, last_attempt: Instant::now() }
    }
}

/// The mutable health state of the agent.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) store: StoreHealth,
    /// Whether the disk is read-only, or fails writes for another reason than a lack of space.
    pub(crate) is_unwritable: watch::Sender<bool>,
    /// Whether the pods of the previous run have been restored and their statuses published.
    pub(crate) is_restored: AtomicBool,
    /// Whether the agent is shutting down.
    pub(crate) is_shutting_down: AtomicBool,
}

impl StoreHealth {
    /// Records a failed write.
    pub(crate) fn record_failure(&self, error: &DiskError) {
        let was_full = self.is_full();
        self.set(Some(WriteFailure { is_full: error.is_full(), ..WriteFailure::new(error) }));
        if error.is_full() && !was_full {
            self.disk_filled.notify_one();
        }
    }

    /// Returns true if the last write failed because the disk was full.
    pub(crate) fn is_full(&self) -> bool {
        self.failure().is_some_and(|failure| failure.is_full)
    }

    fn set(&self, failure: Option<WriteFailure>) {
        *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = failure;
    }

    /// Returns true if the last write failed although the disk was not full.
    pub(crate) fn is_failing(&self) -> bool {
        self.failure().is_some_and(|failure| !failure.is_full)
    }

    /// Records that the disk is read-only, which no write may have shown yet.
    pub(crate) fn record_read_only(&self, data_dir: &Path) {
        if self.failure().is_none() {
            self.set(Some(WriteFailure::new(format!("{}: {}", data_dir.display(), rustix::io::Errno::ROFS))));
        }
    }

    /// Returns a node event for a new failure, once per failure.
    pub(crate) fn take_event(&self) -> Option<NodeEvent> {
        let failure = self.failure();
        let was_reported = self.is_reported.swap(failure.is_some(), Ordering::Relaxed);
        let WriteFailure { reason, .. } = failure.filter(|_| !was_reported)?;
        Some(NodeEvent::warning("StateNotWritten", reason))
    }

    fn failure(&self) -> Option<WriteFailure> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Health {
    /// Returns the health checks. They hold weak references, because they may outlive the store and the node.
    pub(crate) fn checks(self: &Arc<Self>, node: &Arc<Kubelet>, store: &Arc<Store>, clock: Clock) -> Vec<Check> {
        let node = Arc::downgrade(node);
        let supervisor = Supervisor::current().unwrap_or_default();
        let sync_loop = Check::readiness("syncloop", move || check_loops(supervisor.failed(), node.clone()));

        let health = self.clone();
        let store = Arc::downgrade(store);
        let store = Check::readiness("store", move || {
            let health = health.clone();
            let store = store.clone();
            async move { health.check_store(store, clock).await }
        });

        let health = self.clone();
        let restore = Check::readiness("restore", move || {
            ready(require(health.is_restored.load(Ordering::Relaxed), "pods of the previous run are being restored"))
        });

        let health = self.clone();
        let shutdown = Check::readiness("shutdown", move || {
            ready(require(!health.is_shutting_down.load(Ordering::Relaxed), "the node is shutting down"))
        });

        vec![sync_loop.also_for_liveness(), store, restore, shutdown]
    }

    /// Checks the store. After a failure it retries with a test write, so that the check passes as soon as the disk
    /// recovers.
    pub(crate) async fn check_store(&self, store: Weak<Store>, clock: Clock) -> Result<(), String> {
        let Some(WriteFailure { reason, last_attempt, .. }) = self.store.failure() else { return Ok(()) };
        let Some(store) = store.upgrade().filter(|_| last_attempt.elapsed() >= RETRY_INTERVAL) else {
            return Err(reason);
        };

        let now = clock.now();
        let batch = Batch::new().fact(TEST_WRITE_KEY, now.as_nanos().to_le_bytes().to_vec());
        let failure = match husk_util::task::spawn_blocking(move || store.commit(now, batch)).await {
            Ok(Ok(_)) => None,
            Ok(Err(error)) => {
                let is_full = matches!(&error, CommitError::Disk(error) if error.is_full());
                Some(WriteFailure { is_full, ..WriteFailure::new(error) })
            }
            Err(error) => Some(WriteFailure::new(error)),
        };

        self.store.set(failure.clone());
        failure.map_or(Ok(()), |failure| Err(failure.reason))
    }
}

/// Checks that no supervised loop has stalled, and that the kubelet responds.
async fn check_loops(stalled: Vec<&'static str>, node: Weak<Kubelet>) -> Result<(), String> {
    if !stalled.is_empty() {
        return Err(format!("stalled loops: {}; restart the agent", stalled.join(", ")));
    }

    let node = node.upgrade().ok_or("the node has ended")?;
    match tokio::time::timeout(RESPONSE_TIMEOUT, node.is_responsive()).await {
        Ok(is_responsive) => require(is_responsive, "the node has ended"),
        Err(_) => Err(format!("the node has not answered for {} seconds", RESPONSE_TIMEOUT.as_secs())),
    }
}

fn require(condition: bool, otherwise: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(otherwise.to_owned()) }
}
