//! Prepares successors in the background, with one task per pod.

use std::sync::Arc;
use std::time::Duration;

use husk_api::internal::view;
use husk_util::internal::{SmallMap, idle};
use serde_json::Value;
use tokio::sync::watch;

use crate::Backoff;
use crate::backoff::pause;
use crate::context::{Context, Task, publish};
use crate::json::uid_of;

/// Maximum delay between two attempts, as for a kubelet's pulls.
const MAX_DELAY: Duration = Duration::from_secs(300);
/// Duration of an attempt after which the failure of the previous one is no longer reported.
const FAILURE_EXPIRY: Duration = Duration::from_secs(45);

/// The progress of a preparation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::replica) enum Stage {
    /// The first attempt, or a long one, has not ended.
    Running,
    /// The last attempt has failed for this reason.
    Failed(String),
    Ready,
}

struct Preparation {
    spec: Value,
    stage: watch::Receiver<Stage>,
    _task: Task,
}

/// The preparations by the uid of their pod.
#[derive(Default)]
pub(in crate::replica) struct Preparations {
    all: SmallMap<String, Preparation>,
    /// Notified when a stage changes.
    pub(in crate::replica) changes: watch::Sender<()>,
}

impl Preparations {
    pub(super) fn stage(&self, uid: &str) -> Option<Stage> {
        Some(self.all.get(uid)?.stage.borrow().clone())
    }

    /// Starts to prepare a replica, unless that has begun for the same spec. Returns the stage.
    pub(super) fn start(&mut self, context: &Arc<Context>, replica: Value) -> Stage {
        let uid = uid_of(&replica).to_owned();
        if self.all.get(&uid).is_none_or(|known| known.spec != replica["spec"]) {
            let (sender, stage) = watch::channel(Stage::Running);
            let spec = replica["spec"].clone();
            let changes = self.changes.clone();

            let run = move |context| prepare(context, replica.clone(), sender.clone(), changes.clone());
            self.all.insert(
                uid.clone(),
                Preparation { spec, stage, _task: Task::spawn("cluster-preparation", context, run) },
            );
        }
        self.stage(&uid).unwrap_or(Stage::Running)
    }

    /// Ends the preparation of a pod, which releases its images.
    pub(super) fn cancel(&mut self, uid: &str) {
        self.all.remove(uid);
    }

    /// Ends the preparations of all pods except the pending ones among `remote`.
    pub(in crate::replica) fn retain<'a>(&mut self, remote: impl Iterator<Item = &'a Value> + Clone) {
        self.all.retain(|uid, _| {
            remote.clone().any(|pod| uid_of(pod) == uid && view::Pod::new(pod).status().phase() == "Pending")
        });
    }
}

async fn prepare(context: Arc<Context>, replica: Value, stage: watch::Sender<Stage>, changes: watch::Sender<()>) {
    let Some(preparer) = &context.preparer else { return };
    let mut backoff = Backoff::new(Duration::from_secs(4), MAX_DELAY);
    let mut connections = context.client.connections();
    let set = |new| {
        publish(&stage, new);
        changes.send_replace(());
    };

    loop {
        // A download may take days. The pull has its own timeouts.
        let mut attempt = preparer(replica.clone());
        let result = tokio::select! {
            result = &mut attempt => result,
            () = pause(FAILURE_EXPIRY) => {
                set(Stage::Running);
                idle(attempt).await
            }
        };

        match result {
            Ok(_ready) => {
                set(Stage::Ready);
                return idle(std::future::pending()).await;
            }
            Err(cause) => set(Stage::Failed(cause)),
        }

        tokio::select! {
            () = pause(backoff.next_delay()) => {}
            Ok(()) = connections.changed() => {}
        }
    }
}
