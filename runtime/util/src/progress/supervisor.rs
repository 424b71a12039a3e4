//! The periodic check of one agent's loops.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::Notify;

use super::SUPERVISOR;
use super::state::{CHECKS_PER_STALL, LoopState, OnStall};
use crate::ticks::next_tick;

/// Interval between checks. Stalls are measured in checks and not in elapsed time, so a clock jump or a suspension
/// counts as one interval, and an overloaded runtime delays the checks along with the loops.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Number of checks after which idle loops are polled, to verify that they are idle.
const CHECKS_PER_VERIFICATION: u32 = 4;

/// Minimum time without progress after which a loop that is not idle has stalled.
pub const STALL_TIMEOUT: Duration = CHECK_INTERVAL.saturating_mul(CHECKS_PER_STALL);

/// Checks the loops that run in its [scope](Self::scope). Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Supervisor(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    loops: Mutex<Loops>,
    stalled: Notify,
}

#[derive(Debug, Default)]
struct Loops {
    running: Vec<Weak<LoopState>>,
    statuses: BTreeMap<&'static str, LoopStatus>,
}

/// The totals of all loops that have run under one name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoopStatus {
    /// Number of times that [`STALL_TIMEOUT`] passed without progress.
    pub stalls: u64,
    /// Number of stalls that caused a restart.
    pub restarts: u64,
}

impl Supervisor {
    /// Returns the current task's supervisor.
    pub fn current() -> Option<Self> {
        SUPERVISOR.try_with(Clone::clone).ok().flatten()
    }

    /// Makes this the supervisor of the loops in `work`.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        SUPERVISOR.scope(Some(self.clone()), work)
    }

    /// Checks the loops until the future is dropped. Give it its own task, so that no loop can block it.
    pub async fn run(self) {
        loop {
            for _ in 0..CHECKS_PER_VERIFICATION {
                next_tick(CHECK_INTERVAL).await;
                self.running().iter().filter(|state| state.check()).for_each(|state| self.handle_stall(state));
            }
            self.running().iter().for_each(|state| state.verify_idle());
        }
    }

    /// Returns the names of the loops that have stalled again after a restart, or that stay stalled and cannot be
    /// restarted.
    pub fn failed(&self) -> Vec<&'static str> {
        let mut names = Vec::new();
        for state in self.running() {
            if state.has_failed() && !names.contains(&state.name) {
                names.push(state.name);
            }
        }
        names
    }

    /// Returns the totals for each loop name.
    pub fn statuses(&self) -> BTreeMap<&'static str, LoopStatus> {
        self.loops().statuses.clone()
    }

    /// Waits until a loop has stalled since this method last returned. Only one task may call it.
    pub async fn stalled(&self) {
        self.0.stalled.notified().await;
    }

    pub(super) fn add(&self, state: &Arc<LoopState>) {
        let mut loops = self.loops();
        loops.running.push(Arc::downgrade(state));
        loops.statuses.entry(state.name).or_default();
    }

    fn handle_stall(&self, state: &LoopState) {
        let mut loops = self.loops();
        let status = loops.statuses.entry(state.name).or_default();
        status.stalls += 1;
        status.restarts += u64::from(state.on_stall == OnStall::Restart);
        drop(loops);

        let response = match state.on_stall {
            OnStall::Restart => "restarting it",
            OnStall::Wait => "it cannot be restarted",
        };
        let liveness = if state.has_failed() { ", and the liveness check fails" } else { "" };
        tracing::error!("loop {} made no progress for {STALL_TIMEOUT:?}; {response}{liveness}", state.name);

        state.restart.notify_waiters();
        self.0.stalled.notify_one();
    }

    fn running(&self) -> Vec<Arc<LoopState>> {
        let mut loops = self.loops();
        loops.running.retain(|state| state.strong_count() > 0);
        loops.running.iter().filter_map(Weak::upgrade).collect()
    }

    fn loops(&self) -> MutexGuard<'_, Loops> {
        self.0.loops.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
