//! Verifies and repairs the agent's files, at the start and periodically.

use std::sync::Arc;
use std::time::Duration;

use husk_apiserver::Objects;
use husk_store::{Finding, Store};
use husk_util::{idle, next_tick, run_blocking, spare, supervise};
use tokio::time::Instant;

pub(crate) use super::protected_files::ProtectedFiles;
use crate::node_events::{self, NodeEvent};

/// Interval at which credentials are checked and repairs are reported.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Interval at which the store and the image index are verified.
const VERIFY_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum delay between attempts to complete a copy of the store.
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// Returns the events for the repairs since the last call. Waits for a running transaction.
pub(crate) fn events(store: &Store) -> Vec<NodeEvent> {
    let of_store = store.take_findings().into_iter().map(|finding| {
        let (reason, message) = match finding {
            Finding::Repaired(message) => ("StateRepaired", message),
            Finding::Unprotected(message) => ("StateCopyFailed", message),
        };
        tracing::warn!("{message}");
        NodeEvent::warning(reason, message)
    });
    let of_files = spare::take_repairs().into_iter().map(|path| {
        NodeEvent::warning("StateRepaired", format!("{}: repaired a damaged or missing file", path.display()))
    });
    of_store.chain(of_files).collect()
}

/// Runs for the lifetime of the agent.
pub(crate) async fn run(files: ProtectedFiles, store: Arc<Store>, objects: Objects, node: String) {
    supervise("upkeep", || verify_periodically(&files, &store, &objects, &node)).await;
}

async fn verify_periodically(files: &ProtectedFiles, store: &Arc<Store>, objects: &Objects, node: &str) {
    let mut verified = Instant::now();
    let mut backoff = POLL_INTERVAL;
    loop {
        idle(next_tick(POLL_INTERVAL)).await;

        let age = verified.elapsed();
        let files = files.clone();
        let store = store.clone();
        let checked = run_blocking(move || {
            let is_due = age >= if store.needs_maintenance() { backoff } else { VERIFY_INTERVAL };
            if is_due {
                store.maintain();
                files.protect();
            } else {
                files.protect_credentials();
            }
            super::labels::update(&files.data_dir, if is_due { Duration::MAX } else { 2 * POLL_INTERVAL });
            (is_due, events(&store))
        });
        let Ok((is_verified, events)) = checked.await else { continue };

        if is_verified {
            verified = Instant::now();
            backoff = if age >= VERIFY_INTERVAL { POLL_INTERVAL } else { (backoff * 2).min(MAX_BACKOFF) };
        }
        node_events::record(objects, node, events).await;
    }
}
