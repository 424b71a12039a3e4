//! The effect of a delete request on the pod object (TERM-01, TERM-05).

use serde::{Deserialize, Serialize};

use crate::status::Phase;
use crate::time::{Duration, Instant};

/// A deletion in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// `deletionGracePeriodSeconds`.
    pub grace_seconds: i64,
    /// `deletionTimestamp`: the end of the grace period.
    pub timestamp: Instant,
}

/// The outcome of a delete request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The first request starts the deletion and increments the generation.
    Begin(Deletion),
    /// A request with a shorter grace period shortens the deletion in progress.
    Shorten(Deletion),
    /// No change, because the deletion in progress is at least as fast.
    Pending,
    /// The object is removed immediately.
    RemoveNow,
}

/// The state of the pod to be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// The deletion in progress, if any.
    pub deletion: Option<Deletion>,
    /// `terminationGracePeriodSeconds` of its spec.
    pub spec_grace_seconds: Option<i64>,
    /// Whether the pod is bound to a node.
    pub scheduled: bool,
    /// Its phase.
    pub phase: Phase,
}

/// Decides the outcome of a delete request with an optional grace period of `requested` seconds. The grace period can
/// only shrink.
pub fn decide(target: &Target, requested: Option<i64>, now: Instant) -> Verdict {
    // A negative grace period is treated as one second.
    let grace_or_one = |seconds: i64| if seconds < 0 { 1 } else { seconds };
    let Some(in_progress) = target.deletion else {
        let runs = target.scheduled && !target.phase.is_terminal();
        let grace = requested.or(target.spec_grace_seconds).unwrap_or(0);
        let grace_seconds = if runs { grace_or_one(grace) } else { 0 };
        return Verdict::Begin(Deletion { grace_seconds, timestamp: now + seconds(grace_seconds) });
    };
    if in_progress.grace_seconds == 0 {
        return Verdict::RemoveNow;
    }
    match requested.map(grace_or_one) {
        Some(grace_seconds) if grace_seconds < in_progress.grace_seconds => {
            // The grace period counts from the first request.
            let began = in_progress.timestamp.since_epoch().saturating_sub(seconds(in_progress.grace_seconds));
            let timestamp = Instant::ZERO + began + seconds(grace_seconds);
            // If the new deadline has passed, move it to now and leave a grace period of at most one second.
            let grace_seconds = if timestamp < now { grace_seconds.min(1) } else { grace_seconds };
            Verdict::Shorten(Deletion { grace_seconds, timestamp: timestamp.max(now) })
        }
        _ => Verdict::Pending,
    }
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(seconds.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::from_secs(100);

    fn running(deletion: Option<Deletion>) -> Target {
        Target { deletion, spec_grace_seconds: Some(30), scheduled: true, phase: Phase::Running }
    }

    #[test]
    fn first_request_defaults_to_spec_grace_period() {
        let started = |grace_seconds, at| Verdict::Begin(Deletion { grace_seconds, timestamp: Instant::from_secs(at) });
        assert_eq!(decide(&running(None), None, NOW), started(30, 130));
        assert_eq!(decide(&running(None), Some(5), NOW), started(5, 105));
    }

    #[test]
    fn non_running_pod_gets_no_grace_period() {
        let ended = Target { phase: Phase::Succeeded, ..running(None) };
        let unscheduled = Target { scheduled: false, ..running(None) };
        for target in [ended, unscheduled] {
            assert_eq!(decide(&target, Some(30), NOW), Verdict::Begin(Deletion { grace_seconds: 0, timestamp: NOW }));
        }
    }

    #[test]
    fn second_request_only_shortens_grace_period() {
        let pending = running(Some(Deletion { grace_seconds: 30, timestamp: Instant::from_secs(120) }));
        assert_eq!(decide(&pending, Some(60), NOW), Verdict::Pending);
        assert_eq!(decide(&pending, Some(30), NOW), Verdict::Pending);
        assert_eq!(decide(&pending, None, NOW), Verdict::Pending);
        let shorter = Deletion { grace_seconds: 15, timestamp: Instant::from_secs(105) };
        assert_eq!(decide(&pending, Some(15), NOW), Verdict::Shorten(shorter));
        let just_over = Deletion { grace_seconds: 10, timestamp: NOW };
        assert_eq!(decide(&pending, Some(10), NOW), Verdict::Shorten(just_over));
        let over = Deletion { grace_seconds: 1, timestamp: NOW };
        assert_eq!(decide(&pending, Some(5), NOW), Verdict::Shorten(over));
        assert_eq!(decide(&pending, Some(1), NOW), Verdict::Shorten(over));
    }

    #[test]
    fn request_after_forced_deletion_removes_immediately() {
        let forced = running(Some(Deletion { grace_seconds: 0, timestamp: NOW }));
        assert_eq!(decide(&forced, Some(30), NOW), Verdict::RemoveNow);
    }
}
