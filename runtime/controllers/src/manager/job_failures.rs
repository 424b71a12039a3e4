//! The consecutive pod failures of each Job. They are kept in memory because a deleted pod leaves no other trace.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use super::Now;
use super::index::Uid;
use crate::{PodInfo, job};

/// The failures of the Jobs whose last pod did not succeed.
#[derive(Debug, Default)]
pub(super) struct JobFailures(BTreeMap<Uid, Streak>);

/// The failures of a Job since its last success, including those that `podFailurePolicy` ignores.
#[derive(Debug, Default)]
struct Streak {
    count: usize,
    /// Monotonic time of the last failure. It is set by the reconciliation that follows the failure.
    last: Option<Duration>,
}

impl JobFailures {
    /// Records the change of a pod that has the tracking finalizer. The Job controller removes that finalizer before it
    /// deletes a surplus pod, so such a pod is no failure.
    pub(super) fn observe(&mut self, job: &Uid, before: Option<&PodInfo>, pod: &PodInfo) {
        if pod.is_active() || before.is_some_and(PodInfo::is_finished) {
            return;
        }
        if pod.phase == "Succeeded" {
            return self.remove(job);
        }
        let is_new = before.is_none_or(PodInfo::is_active);
        // A deleted pod counts once, but the delay starts again when the pod has stopped.
        if is_new || pod.is_finished() {
            let streak = self.0.entry(job.clone()).or_default();
            *streak = Streak { count: streak.count.saturating_add(is_new.into()), last: None };
        }
    }

    pub(super) fn remove(&mut self, job: &str) {
        self.0.remove(job);
    }

    /// Returns the wall-clock time at which the back-off of a Job ends, or `None` if it is not in back-off.
    pub(super) fn backoff_end(&mut self, job: &str, now: Now) -> Option<Timestamp> {
        let streak = self.0.get_mut(job)?;
        let delay = Duration::from_secs(job::failure_delay(streak.count).unsigned_abs());
        let remaining = (*streak.last.get_or_insert(now.uptime) + delay).saturating_sub(now.uptime);
        now.wall.checked_add(remaining).ok().filter(|end| *end > now.wall)
    }
}
