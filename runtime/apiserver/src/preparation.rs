//! Gets the successor of a pod ready to start before that pod is stopped, on a standalone node and in a cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use husk_api::view;
use husk_util::Backoff;
use husk_util::task::{BoxFuture, spawn};
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::storage::Key;

/// Time for which failures are not reported. A ConfigMap may be applied just after its workload.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// The second attempt reports a lasting failure. The maximum is that of a kubelet's pulls.
const RETRY_DELAYS: Backoff = Backoff::new(QUIET_TIME, Duration::from_secs(300));
/// Minimum interval between attempts while objects or connections keep changing.
const MIN_DELAY: Duration = Duration::from_secs(1);
/// Duration of an attempt after which the failure of the previous one is no longer reported.
const FAILURE_EXPIRY: Duration = Duration::from_secs(45);
/// Time beyond the grace period for which the images and the code stay reserved after a preparation is dropped.
const RESERVATION_MARGIN: Duration = Duration::from_secs(10);

/// Prepares a pod whose manifest is in the given directory. The result keeps its images and its code on the node.
type Prepare = dyn Fn(Value, PathBuf) -> BoxFuture<'static, Result<Box<dyn Send>, String>> + Send + Sync;

/// The progress of a preparation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    /// There is no failure to report yet, or a long attempt has not ended.
    Running,
    /// The last attempt has failed for this reason.
    Failed(String),
    /// The pod can start without the network.
    Ready,
}

/// The state of one preparation.
pub struct Entry {
    id: Uuid,
    /// The key that was passed to [`Preparer::start`].
    pub key: Key,
    /// The progress so far.
    pub stage: Stage,
}

/// Starts the preparations of one node. Clones share them.
#[derive(Clone)]
pub struct Preparer {
    prepare: Arc<Prepare>,
    data_dir: PathBuf,
    references: watch::Receiver<u64>,
    connections: watch::Receiver<u64>,
    /// The preparations that have not been dropped, oldest first.
    pub entries: watch::Sender<Vec<Entry>>,
}

/// A preparation, which is repeated until it succeeds or is dropped.
pub struct Preparation {
    /// The pod that is being prepared.
    pub pod: Value,
    id: Uuid,
    entries: watch::Sender<Vec<Entry>>,
    task: AbortHandle,
}

impl Preparer {
    /// Creates a preparer. `references` changes when a missing object may have arrived.
    pub fn new(prepare: Arc<Prepare>, data_dir: PathBuf, references: watch::Receiver<u64>) -> Self {
        let connections = watch::Sender::default().subscribe();
        Self { prepare, data_dir, references, connections, entries: watch::Sender::default() }
    }

    /// Returns a preparer with its own entries, which also retries when `connections` shows that the link has returned.
    pub fn for_link(&self, connections: watch::Receiver<u64>) -> Self {
        Self { connections, entries: watch::Sender::default(), ..self.clone() }
    }

    /// Starts to prepare a pod for the object with this key. `base` is the directory of its manifest file.
    pub fn start(&self, key: Key, pod: Value, base: Option<PathBuf>) -> Preparation {
        let id = Uuid::new_v4();
        self.entries.send_modify(|all| all.push(Entry { id, key, stage: Stage::Running }));

        let base = base.unwrap_or_else(|| self.data_dir.clone());
        let task = spawn(self.clone().run(id, pod.clone(), base)).abort_handle();
        Preparation { pod, id, entries: self.entries.clone(), task }
    }

    async fn run(mut self, id: Uuid, pod: Value, base: PathBuf) {
        let started = Instant::now();
        let mut backoff = RETRY_DELAYS;
        // Up to a quarter more keeps a fleet from retrying in step.
        let jitter = u32::from(id.as_bytes()[0]);

        let _reservation = loop {
            self.references.mark_unchanged();
            self.connections.mark_unchanged();

            // A download may take days. The pull has its own timeouts.
            let mut attempt = (self.prepare)(pod.clone(), base.clone());
            let result = match timeout(FAILURE_EXPIRY, &mut attempt).await {
                Ok(result) => result,
                Err(_) => {
                    self.publish(id, Stage::Running);
                    attempt.await
                }
            };
            match result {
                Ok(reservation) => break reservation,
                Err(cause) if started.elapsed() >= QUIET_TIME => self.publish(id, Stage::Failed(cause)),
                Err(_) => {}
            }

            let delay = backoff.next_delay();
            sleep(MIN_DELAY).await;
            tokio::select! {
                () = sleep(delay + delay * jitter / 1024 - MIN_DELAY) => {}
                Ok(()) = self.references.changed() => {}
                Ok(()) = self.connections.changed() => {}
            }
        };
        self.publish(id, Stage::Ready);

        // The old pod begins to stop at about the time of the drop, and the new one needs the reservation after that.
        let mut entries = self.entries.subscribe();
        drop(self);
        drop(entries.wait_for(|all| all.iter().all(|entry| entry.id != id)).await);

        let grace = view::Pod::new(&pod).spec().termination_grace_period_seconds().unwrap_or(0);
        sleep(Duration::from_secs(grace.unsigned_abs()) + RESERVATION_MARGIN).await;
    }

    fn publish(&self, id: Uuid, stage: Stage) {
        self.entries.send_modify(|all| {
            if let Some(entry) = all.iter_mut().find(|entry| entry.id == id) {
                entry.stage = stage;
            }
        });
    }
}

impl Preparation {
    /// Returns the progress so far.
    pub fn stage(&self) -> Stage {
        self.entries.borrow().iter().find(|entry| entry.id == self.id).map_or(Stage::Running, |it| it.stage.clone())
    }
}

impl Drop for Preparation {
    fn drop(&mut self) {
        if self.stage() != Stage::Ready {
            self.task.abort();
        }
        self.entries.send_modify(|all| all.retain(|entry| entry.id != self.id));
    }
}

#[cfg(test)]
mod tests;
