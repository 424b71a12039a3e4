//! Carries out the update that the Node requests.
//!
//! The request is a desired state: it is passed to a worker at every start of the agent, and again after a transient
//! failure. The worker records a request that has been carried out, so one that was rolled back is not repeated.

use std::time::Duration;

use bytes::Bytes;
use husk_update::{Install, Operation, Reply};
use husk_util::{Backoff, idle};
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::watch;

use super::Workers;
use super::node::Request;

/// Initial and maximum delay before a request is repeated after a transient failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(15);
const MAX_BACKOFF: Duration = Duration::from_secs(3600);

/// Handles each new request, until the sender is dropped.
pub(super) async fn run(workers: &Workers, mut requests: watch::Receiver<Request>) {
    while idle(requests.changed()).await.is_ok() {
        let request = requests.borrow_and_update().clone();
        let Ok(request) = request else { continue };
        // This clone detects a newer request, without hiding it from the loop.
        let mut newer = requests.clone();
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        while needs_retry(workers, request.clone(), &mut newer).await {
            tokio::select! {
                () = idle(tokio::time::sleep(backoff.next_delay())) => {}
                _ = newer.changed() => break,
            }
        }
    }
}

/// Passes a request to a worker, and returns whether it has failed transiently. A newer request ends the worker.
async fn needs_retry(workers: &Workers, request: Option<Install>, newer: &mut watch::Receiver<Request>) -> bool {
    let mut replies = workers.spawn(&Operation::Reconcile(request), Bytes::new());
    let mut reply = replies.next().await;
    if reply == Reply::Started {
        reply = tokio::select! {
                    biased;
                    // A download may take days. The worker has its own timeouts.
        reply = idle(replies.next()) => reply,
                    _ = newer.changed() => {
                        if let Some(worker) = workers.run_dir.busy_worker().and_then(Pid::from_raw) {
                            let _ = kill_process(worker, Signal::KILL);
                        }
                        return false;
                    }
                };
    }
    match reply {
        Reply::Conflict(error) | Reply::Failed(error) => {
            tracing::warn!(error, "cannot install the update that the Node requests; retrying");
            true
        }
        Reply::Refused(error) => {
            tracing::warn!(error, "refused the update that the Node requests");
            false
        }
        _ => false,
    }
}
