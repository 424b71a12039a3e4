//! The progress of one loop, and the decision that it has stalled.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use tokio::sync::Notify;

/// Number of consecutive checks without progress that make a stall.
pub(super) const CHECKS_PER_STALL: u32 = 12;
/// Number of checks without a stall after which a restart counts as successful.
const CHECKS_TO_RECOVER: u32 = 2 * CHECKS_PER_STALL;
/// Number of stalls without a recovery after which a loop has failed.
const STALLS_TO_FAIL: u32 = 2;

/// The supervisor's response to a stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnStall {
    Restart,
    Wait,
}

/// The state that a loop shares with its supervisor.
#[derive(Debug)]
pub(super) struct LoopState {
    pub(super) name: &'static str,
    pub(super) on_stall: OnStall,
    pub(super) restart: Notify,
    counters: Mutex<Counters>,
}

#[derive(Debug, Default)]
struct Counters {
    /// Sequence number of the latest poll.
    poll: u64,
    /// Number of idle waits that the latest poll left pending.
    idle_waits: u32,
    /// The waker of the latest poll.
    waker: Option<Waker>,
    has_progressed: bool,
    checks_without_progress: u32,
    checks_since_stall: u32,
    /// Number of stalls since the last recovery.
    stalls: u32,
}

impl LoopState {
    pub(super) fn new(name: &'static str, on_stall: OnStall) -> Self {
        let counters = Counters { has_progressed: true, ..Counters::default() };
        Self { name, on_stall, restart: Notify::new(), counters: Mutex::new(counters) }
    }

    pub(super) fn start_poll(&self, waker: &Waker) {
        let mut counters = self.counters();
        counters.poll += 1;
        counters.idle_waits = 0;
        counters.waker = Some(waker.clone());
    }

    pub(super) fn record_progress(&self) {
        self.counters().has_progressed = true;
    }

    /// Wakes an idle loop, which counts as busy until it polls an idle wait again.
    ///
    /// This exposes a loop that polled a stored wait and then, in the same poll, got stuck elsewhere.
    pub(super) fn verify_idle(&self) {
        let mut counters = self.counters();
        let was_idle = std::mem::take(&mut counters.idle_waits) > 0;
        let waker = counters.waker.take_if(|_| was_idle);
        drop(counters);

        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Performs one periodic check. Returns true if it completes a stall.
    pub(super) fn check(&self) -> bool {
        let mut counters = self.counters();
        counters.checks_since_stall = counters.checks_since_stall.saturating_add(1);

        if std::mem::take(&mut counters.has_progressed) || counters.idle_waits > 0 {
            counters.checks_without_progress = 0;
            // A restarted loop may take a few steps before it reaches the cause of its stall again.
            if self.on_stall == OnStall::Wait || counters.checks_since_stall >= CHECKS_TO_RECOVER {
                counters.stalls = 0;
            }
            return false;
        }

        counters.checks_without_progress += 1;
        if counters.checks_without_progress < CHECKS_PER_STALL {
            return false;
        }

        counters.checks_without_progress = 0;
        counters.checks_since_stall = 0;
        counters.stalls = counters.stalls.saturating_add(1);
        true
    }

    pub(super) fn has_failed(&self) -> bool {
        self.counters().stalls >= STALLS_TO_FAIL
    }

    fn counters(&self) -> MutexGuard<'_, Counters> {
        self.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps a loop idle until the mark is dropped or the loop is polled again.
pub(super) struct IdleMark {
    state: Arc<LoopState>,
    poll: u64,
}

impl IdleMark {
    pub(super) fn new(state: &Arc<LoopState>) -> Self {
        let mut counters = state.counters();
        counters.idle_waits += 1;
        Self { state: state.clone(), poll: counters.poll }
    }
}

impl Drop for IdleMark {
    fn drop(&mut self) {
        let mut counters = self.state.counters();
        if counters.poll == self.poll {
            counters.idle_waits = counters.idle_waits.saturating_sub(1);
        }
    }
}
