//! The agent's health checks, which back `/livez` and `/readyz`.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use husk_apiserver::Check;
use husk_core::event::EventKind;
use husk_node::host::clock::Clock;
use husk_node::volumes::is_read_only;
use husk_store::{Batch, CommitError, DiskError, Store};
use husk_util::internal::Supervisor;
use tokio::sync::Notify;

use crate::node::LocalNode;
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

/// The mutable health state of the agent.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) store: StoreHealth,
    /// Whether the pods of the previous run have been restored and their statuses published.
    pub(crate) is_restored: AtomicBool,
    /// Whether the agent is shutting down.
    pub(crate) is_shutting_down: AtomicBool,
}

impl StoreHealth {
    /// Records a failed write.
    pub(crate) fn record_failure(&self, error: &DiskError) {
        let was_full = self.is_full();
        self.set(Some(error.to_string()), error.is_full());
        if error.is_full() && !was_full {
            self.disk_filled.notify_one();
        }
    }

    /// Returns true if the last write failed because the disk was full.
    pub(crate) fn is_full(&self) -> bool {
        self.failure().is_some_and(|failure| failure.is_full)
    }

    fn set(&self, reason: Option<String>, is_full: bool) {
        let failure = reason.map(|reason| WriteFailure { reason, is_full, last_attempt: Instant::now() });
        *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = failure;
    }

    /// Returns a node event for a new failure, once per failure. Also detects a read-only disk while nothing is being
    /// written.
    pub(crate) fn take_event(&self, data_dir: &Path) -> Option<NodeEvent> {
        if self.failure().is_none() && is_read_only(data_dir).unwrap_or(false) {
            self.set(Some(format!("{}: {}", data_dir.display(), rustix::io::Errno::ROFS)), false);
        }
        let failure = self.failure();
        let was_reported = self.is_reported.swap(failure.is_some(), Ordering::Relaxed);
        let WriteFailure { reason, .. } = failure.filter(|_| !was_reported)?;
        Some((EventKind::Warning, "StateNotWritten", reason))
    }

    fn failure(&self) -> Option<WriteFailure> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Health {
    /// Returns the health checks. They hold weak references, because they may outlive the store and the node.
    pub(crate) fn checks(self: &Arc<Self>, node: &Arc<LocalNode>, store: &Arc<Store>, clock: Clock) -> Vec<Check> {
        let (node, store) = (Arc::downgrade(node), Arc::downgrade(store));
        let (health, restore_health, shutdown_health) = (self.clone(), self.clone(), self.clone());
        let supervisor = Supervisor::current().unwrap_or_default();
        vec![
            Check {
                name: "syncloop",
                is_vital: true,
                look: Box::new(move || {
                    let node = node.clone();
                    let failed = supervisor.failed();
                    Box::pin(async move {
                        if !failed.is_empty() {
                            return Err(format!("stalled loops: {}; restart the agent", failed.join(", ")));
                        }

                        let node = node.upgrade().ok_or("the node has ended")?;
                        match tokio::time::timeout(RESPONSE_TIMEOUT, node.is_responsive()).await {
                            Ok(true) => Ok(()),
                            Ok(false) => Err("the node has ended".into()),
                            Err(_) => {
                                Err(format!("the node has not answered for {} seconds", RESPONSE_TIMEOUT.as_secs()))
                            }
                        }
                    })
                }),
            },
            Check {
                name: "store",
                is_vital: false,
                look: Box::new(move || {
                    let (health, store) = (health.clone(), store.clone());
                    Box::pin(async move { health.check_store(store, clock).await })
                }),
            },
            Check {
                name: "restore",
                is_vital: false,
                look: Box::new(move || {
                    let is_restored = restore_health.is_restored.load(Ordering::Relaxed);
                    let reason = "pods of the previous run are being restored";
                    Box::pin(async move { if is_restored { Ok(()) } else { Err(reason.into()) } })
                }),
            },
            Check {
                name: "shutdown",
                is_vital: false,
                look: Box::new(move || {
                    let is_shutting_down = shutdown_health.is_shutting_down.load(Ordering::Relaxed);
                    Box::pin(
                        async move { if is_shutting_down { Err("the node is shutting down".into()) } else { Ok(()) } },
                    )
                }),
            },
        ]
    }

    /// Checks the store. After a failure it retries with a test write, so that the check passes as soon as the disk
    /// recovers.
    pub(crate) async fn check_store(&self, store: Weak<Store>, clock: Clock) -> Result<(), String> {
        let Some(WriteFailure { reason, last_attempt: tried, .. }) = self.store.failure() else { return Ok(()) };
        let Some(store) = store.upgrade().filter(|_| tried.elapsed() >= RETRY_INTERVAL) else { return Err(reason) };
        let now = clock.now();
        let batch = Batch::new().fact(TEST_WRITE_KEY, now.as_nanos().to_le_bytes().to_vec());
        let committed = husk_engine::task::spawn_blocking(move || store.commit(now, batch)).await;
        let is_full = matches!(&committed, Ok(Err(CommitError::Disk(error))) if error.is_full());
        let reason = match committed {
            Ok(Ok(_)) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(error) => Some(error.to_string()),
        };
        self.store.set(reason.clone(), is_full);
        reason.map_or(Ok(()), Err)
    }
}
