//! Commits the writes of a pass in one transaction. A pass lasts until the controllers have no more work.
//!
//! The writes take effect in memory, so that each task sees those of its predecessors. Any other transaction includes
//! them, so no pod record, and thus no published status of a pod, is ever durable without them. A power cut before the
//! commit leaves the state from before the pass, from which the controllers repeat it.

use std::sync::Arc;
use std::time::Duration;

use husk_apiserver::{Object, Registry};
use husk_controllers::{Failure, Plan, Task, Write};
use husk_node::{JOB_NAME_LABEL, WriteSource};
use husk_store::Store;
use husk_util::{Backoff, run_blocking};
use tokio::time::Instant;

use crate::state::wear::{JOINS_PASS, Wear};

const SPENT: &str =
    "this workload's share of the node's write budget is spent; run Jobs less often, or raise husk.writesPerDay";
/// Maximum number of tasks between a write and its commit, in case the controllers never run out of work.
const MAX_TASKS: usize = 64;
/// Time after a ReplicaSet has changed several pods during which further pods count as part of the same burst.
const BURST_PERIOD: Duration = Duration::from_secs(2);
const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

#[derive(Clone, Copy)]
enum State {
    Committed,
    Open { tasks: usize },
    Failed { retry_at: Instant },
}

/// The writer of the workload controllers.
pub(super) struct Pass {
    store: Arc<Store>,
    wear: Wear,
    state: State,
    backoff: Backoff,
    burst_end: Instant,
}

impl Pass {
    pub(super) fn new(store: Arc<Store>, wear: Wear) -> Self {
        Self { store, wear, state: State::Committed, backoff: RETRY_DELAYS, burst_end: Instant::now() }
    }

    /// Adds a task to the pass, before its writes.
    pub(super) fn add(&mut self, task: &Task, plan: &Plan) {
        if let State::Open { tasks } = &mut self.state {
            *tasks += 1;
        }
        if is_replica_set(task) && plan.writes.iter().filter(|write| joins_pass(write)).count() > 1 {
            self.burst_end = Instant::now() + BURST_PERIOD;
        }
    }

    /// Returns whether the pass must be committed before the next task.
    pub(super) fn is_full(&self) -> bool {
        matches!(self.state, State::Open { tasks: MAX_TASKS.. })
    }

    /// Performs a write of a task. A Job or a CronJob that has spent its share of the budget retries with back-off.
    /// The other controllers keep services running, and never wait.
    pub(super) async fn write(&mut self, registry: &Registry, task: &Task, write: &Write) -> Result<Object, Failure> {
        let run = match write {
            Write::Create { object, .. } if matches!(task.target.kind.name, "Job" | "CronJob") => Some(object),
            _ => None,
        };
        if run.is_some_and(|object| !self.wear.budget.admits_run(self.wear.clock.now(), object)) {
            return Err(Failure { is_conflict: false, message: SPENT.into() });
        }

        let written = JOINS_PASS.scope(joins_pass(write), super::writes::perform(registry, write)).await?;
        if let Some(pod) = run.filter(|_| written.kind() == "Pod") {
            self.wear.budget.count_run(pod);
        }

        // A Job's pod needs no commit, because its start and its exit each cause one.
        let is_job_pod = written.kind() == "Pod" && written.labels().contains_key(JOB_NAME_LABEL);
        if joins_pass(write) && !is_job_pod {
            if matches!(self.state, State::Committed) {
                self.state = State::Open { tasks: 0 };
            }
            if is_replica_set(task) && Instant::now() < self.burst_end {
                self.store.expedite_batched(self.wear.clock.now(), written.uid());
            }
        }
        Ok(written)
    }

    /// Makes the writes durable. If the disk rejects them, returns the time until the next attempt.
    pub(super) async fn commit(&mut self) -> Option<Duration> {
        match self.state {
            State::Committed => return None,
            State::Failed { retry_at } if Instant::now() < retry_at && self.store.is_refused() => {
                return Some(retry_at.saturating_duration_since(Instant::now()));
            }
            State::Open { .. } | State::Failed { .. } => {}
        }

        let store = self.store.clone();
        let wear = self.wear.clone();
        let flush = move || {
            let flushed = store.flush_deferred(wear.clock.now());
            wear.charge(&store, WriteSource::Store);
            flushed.inspect_err(|error| tracing::warn!(%error, "cannot store the controllers' writes; retrying"))
        };
        if matches!(run_blocking(flush).await, Ok(Ok(()))) {
            self.state = State::Committed;
            self.backoff.reset();
            return None;
        }

        let delay = self.backoff.next_delay();
        self.state = State::Failed { retry_at: Instant::now() + delay };
        Some(delay)
    }
}

fn is_replica_set(task: &Task) -> bool {
    matches!(task.target.kind.name, "ReplicaSet" | "ReplicationController")
}

/// Returns whether a write waits for the commit of its pass. A write of another kind may have an effect that cannot be
/// undone, such as the removal of a volume's data, so it is durable before it is visible. Most statuses need no disk.
fn joins_pass(write: &Write) -> bool {
    let kind = match write {
        Write::Create { kind, .. } => kind,
        Write::Patch { target, .. } | Write::Delete { target, .. } => &target.kind,
        Write::Status { .. } => return false,
    };
    matches!(kind.name, "ControllerRevision" | "Deployment" | "Pod" | "ReplicaSet")
}
