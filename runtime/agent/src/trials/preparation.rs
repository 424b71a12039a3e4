//! Gets the successor of a pod ready to start before that pod is stopped, as the hand-over does in a cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use husk_apiserver::{BoxFuture, Key};
use husk_util::internal::Backoff;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use crate::node::LocalNode;

const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
/// Minimum interval between attempts while objects keep changing.
const MIN_DELAY: Duration = Duration::from_secs(1);
/// Time for which failures are not reported. A ConfigMap may be applied just after its workload.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// Time beyond the old pod's grace period for which the images and the code stay reserved.
const RESERVATION_SECONDS: u64 = 10;

/// Prepares a pod whose manifest is in the given directory. The result keeps its images on the node.
type Prepare = dyn Fn(Value, PathBuf) -> BoxFuture<Result<Box<dyn Send>, String>> + Send + Sync;

/// The progress of a preparation.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Stage {
    Running,
    /// The last attempt has failed for this reason.
    Failed(String),
    Ready,
}

/// The progress of one preparation, with the key of its workload's record.
pub(crate) struct Entry {
    id: uuid::Uuid,
    pub(super) key: Key,
    pub(super) stage: Stage,
}

/// Starts the preparations of one node. Clones share them.
#[derive(Clone)]
pub(crate) struct Preparer {
    prepare: Arc<Prepare>,
    data_dir: PathBuf,
    /// Notified when a missing object may have arrived.
    references: watch::Receiver<u64>,
    pub(crate) entries: watch::Sender<Vec<Entry>>,
}

/// A preparation, which is repeated until it succeeds or is dropped.
pub(crate) struct Preparation {
    pub(crate) pod: Value,
    id: uuid::Uuid,
    entries: watch::Sender<Vec<Entry>>,
    task: AbortHandle,
}

impl Preparer {
    pub(crate) fn new(prepare: Arc<Prepare>, data_dir: PathBuf, references: watch::Receiver<u64>) -> Self {
        Self { prepare, data_dir, references, entries: watch::Sender::default() }
    }

    /// Returns the preparer for the pods of the agent's own kubelet.
    pub(crate) fn for_kubelet(node: &Arc<LocalNode>, data_dir: PathBuf, references: watch::Receiver<u64>) -> Self {
        let node = Arc::downgrade(node);
        let prepare = move |pod: Value, base| -> BoxFuture<Result<Box<dyn Send>, String>> {
            let node = node.clone();
            Box::pin(async move {
                let pod = husk_api::from_json(&pod).map_err(|error| error.to_string())?;
                let work = node.upgrade().map(|node| husk_node::internal::prepare(&node, pod, base));
                Ok(Box::new(work.ok_or("the agent is stopping")?.await?) as Box<dyn Send>)
            })
        };
        Self::new(Arc::new(prepare), data_dir, references)
    }

    /// Starts to prepare a pod for the workload with this record. `base` is the directory of its manifest file.
    pub(crate) fn start(&self, key: Key, pod: Value, base: Option<PathBuf>) -> Preparation {
        let id = uuid::Uuid::new_v4();
        self.entries.send_modify(|all| all.push(Entry { id, key, stage: Stage::Running }));

        let base = base.unwrap_or_else(|| self.data_dir.clone());
        let work: BoxFuture<()> = Box::pin(self.clone().run(id, pod.clone(), base));
        Preparation { pod, id, entries: self.entries.clone(), task: tokio::spawn(work).abort_handle() }
    }

    async fn run(mut self, id: uuid::Uuid, pod: Value, base: PathBuf) {
        let started = Instant::now();
        let mut backoff = RETRY_DELAYS;

        let _reservation = loop {
            self.references.mark_unchanged();
            let cause = match (self.prepare)(pod.clone(), base.clone()).await {
                Ok(reservation) => break reservation,
                Err(cause) => cause,
            };
            if started.elapsed() >= QUIET_TIME {
                self.publish(id, Stage::Failed(cause));
            }

            tokio::select! {
                () = sleep(backoff.next_delay()) => {}
                Ok(()) = self.references.changed() => sleep(MIN_DELAY).await,
            }
        };
        self.publish(id, Stage::Ready);

        let grace = pod["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(0);
        drop(self);
        sleep(Duration::from_secs(grace.saturating_add(RESERVATION_SECONDS))).await;
    }

    fn publish(&self, id: uuid::Uuid, stage: Stage) {
        self.entries.send_modify(|all| {
            if let Some(entry) = all.iter_mut().find(|entry| entry.id == id) {
                entry.stage = stage;
            }
        });
    }
}

impl Preparation {
    pub(crate) fn stage(&self) -> Stage {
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
