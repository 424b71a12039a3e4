//! Charges the store's writes to the node's write budget, and distinguishes the controllers' writes from those of clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use husk_api::view;
use husk_node::host::clock::Clock;
use husk_node::{JOB_NAME_LABEL, WriteBudget, WriteClass, WriteSource};
use husk_store::Store;
use serde_json::Value;

/// Default of `husk.writesPerDay`, without the share of the logs.
const DEFAULT_WITHOUT_LOGS: u64 = 384 << 20;

tokio::task_local! {
    /// Set during a write of a controller, to whether the commit of its pass covers the write. The registry lies between
    /// the controllers and the storage, and has no parameter for it.
    pub(crate) static JOINS_PASS: bool;
}

/// The write budget, and the part of the store's writes that has been charged to it. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Wear {
    pub(crate) budget: WriteBudget,
    pub(crate) clock: Clock,
    charged: Arc<AtomicU64>,
}

/// Returns the budget for the settings `husk.writesPerDay` and `husk.logs.writesPerDay`.
pub(crate) fn budget(total: Option<u64>, logs: u64) -> WriteBudget {
    WriteBudget::new(total.unwrap_or(DEFAULT_WITHOUT_LOGS.saturating_add(logs)))
}

impl Wear {
    pub(crate) fn new(budget: WriteBudget, store: &Store, clock: Clock) -> Self {
        Self { budget, clock, charged: Arc::new(store.written().flash_bytes.into()) }
    }

    /// Charges everything that the store has written since the last call.
    pub(crate) fn charge(&self, store: &Store, source: WriteSource) {
        let written = store.written().flash_bytes;
        let before = self.charged.fetch_max(written, Ordering::Relaxed);
        self.budget.charge(self.clock.now(), source, written.saturating_sub(before));
    }

    /// Returns the time until which work of this class must wait, if it must.
    pub(crate) fn blocked_until(&self, class: WriteClass) -> Option<husk_core::Instant> {
        Some(self.budget.ready_at(class)).filter(|ready| *ready > self.clock.now())
    }
}

/// Returns the source of the current task's writes.
pub(super) fn source() -> WriteSource {
    JOINS_PASS.try_with(|_| WriteSource::Store).unwrap_or(WriteSource::Api)
}

/// Returns whether a write may join a later transaction. `object` is `None` for a deletion.
pub(super) fn is_deferrable(resource: &str, object: Option<&Value>) -> bool {
    match JOINS_PASS.try_with(|joins_pass| *joins_pass) {
        Ok(joins_pass) => joins_pass || is_job_bookkeeping(resource, object),
        Err(_) => resource == "pods" && object.is_some_and(|pod| precedes_removal(view::meta(pod))),
    }
}

/// Returns whether the controllers derive a write again from the pod records after a crash.
fn is_job_bookkeeping(resource: &str, object: Option<&Value>) -> bool {
    match (resource, object) {
        ("cronjobs.batch", _) | ("jobs.batch" | "pods", None) => true,
        // A client may be waiting for the outcome of a Job that it has created.
        ("jobs.batch", Some(job)) => {
            let job = view::Job::new(job);
            job.meta().owner_references().first().kind() == "CronJob" || job.status().conditions().is_empty()
        }
        ("pods", Some(pod)) => view::meta(pod).labels().contains_key(JOB_NAME_LABEL),
        _ => false,
    }
}

/// Returns whether nothing delays the removal of a pod. Only the node writes such a pod, just before it removes it; a
/// client's request removes it directly.
fn precedes_removal(pod: view::ObjectMeta<'_>) -> bool {
    pod.is_terminating() && pod.deletion_grace_period_seconds() == Some(0) && pod.finalizers().is_empty()
}
