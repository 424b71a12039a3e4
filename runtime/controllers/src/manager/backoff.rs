//! Back-off after failed writes, and after pods that fail as soon as they are created. All times are monotonic.

use std::time::Duration;

/// Maximum delay before a failed write is repeated. Such a write does not reach the flash.
const MAX_WRITE_DELAY: Duration = Duration::from_secs(60);
/// Number of consecutive conflicts that are retried without a delay.
const FREE_CONFLICTS: u32 = 4;
/// Number of consecutive generations of failed pods that are replaced without a delay.
const FREE_REPLACEMENTS: u32 = 2;
const FIRST_REPLACEMENT_DELAY: Duration = Duration::from_secs(10);
/// Maximum delay before a failed pod is replaced. It equals that of a container in `CrashLoopBackOff`.
const MAX_REPLACEMENT_DELAY: Duration = Duration::from_secs(300);
/// Time without a failed pod after which the replacement delay is reset.
const REPLACEMENT_RESET: Duration = Duration::from_secs(900);

/// The recent failures of one object.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// Number of consecutive plans with a failed write.
    failed_plans: u32,
    /// Number of failed creations since the last successful one.
    failed_creations: u32,
    /// The time until which nothing may be created, and the reason.
    blocked: Option<(Duration, String)>,
    /// The name of the object whose creation caused `blocked`, if that name was in use.
    pub(super) taken_name: Option<String>,
    /// Number of consecutive generations of pods that have failed.
    failed_generations: u32,
    last_pod_failure: Duration,
    /// Sequence number from which pods count as replacements of those that failed last.
    first_replacement: u64,
}

impl Backoff {
    /// Returns the time until which nothing may be created and the reason, if creation is in back-off.
    pub(super) fn blocked(&self, now: Duration) -> Option<(Duration, &str)> {
        self.blocked.as_ref().filter(|(until, _)| now < *until).map(|(until, reason)| (*until, reason.as_str()))
    }

    /// Records a failed write other than a creation. Returns the delay before the next attempt.
    pub(super) fn write_failed(&mut self, is_conflict: bool) -> Duration {
        self.failed_plans = self.failed_plans.saturating_add(1);
        match self.failed_plans.saturating_sub(if is_conflict { FREE_CONFLICTS } else { 0 }) {
            0 => Duration::ZERO,
            failures => delay(Duration::from_secs(1), failures, MAX_WRITE_DELAY),
        }
    }

    pub(super) fn creation_failed(&mut self, now: Duration, message: &str, taken_name: Option<&str>) {
        self.failed_creations = self.failed_creations.saturating_add(1);
        let until = now + delay(Duration::from_secs(1), self.failed_creations, MAX_WRITE_DELAY);
        self.blocked = Some((until, message.into()));
        self.taken_name = taken_name.map(str::to_owned);
    }

    /// Records a successful plan. Returns whether no failure needs to be remembered any longer.
    pub(super) fn succeeded(&mut self, now: Duration) -> bool {
        self.failed_plans = 0;
        if self.blocked(now).is_none() {
            (self.blocked, self.failed_creations) = (None, 0);
        }
        self.blocked.is_none() && (self.failed_generations == 0 || now > self.last_pod_failure + REPLACEMENT_RESET)
    }

    /// Records the failure of the pod with the number `sequence`. Pods from `next_sequence` on are its replacements.
    /// Pods that existed together count once, so a node shutdown or a wave of evictions causes no delay.
    pub(super) fn pod_failed(&mut self, now: Duration, sequence: u64, next_sequence: u64, cause: &str) {
        if now > self.last_pod_failure + REPLACEMENT_RESET {
            self.failed_generations = 0;
        } else if sequence < self.first_replacement {
            return;
        }
        (self.last_pod_failure, self.first_replacement) = (now, next_sequence);
        self.failed_generations = self.failed_generations.saturating_add(1);
        if let failures @ 1.. = self.failed_generations.saturating_sub(FREE_REPLACEMENTS) {
            let delay = delay(FIRST_REPLACEMENT_DELAY, failures, MAX_REPLACEMENT_DELAY);
            let seconds = delay.as_secs();
            let message = format!("back-off {seconds}s replacing pods that keep failing; see the status of {cause}");
            self.blocked = Some((now + delay, message));
            self.taken_name = None;
        }
    }
}

/// Returns `first`, doubled for each failure after the first, up to `max`.
fn delay(first: Duration, failures: u32, max: Duration) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(failures - 1)).min(max)
}
