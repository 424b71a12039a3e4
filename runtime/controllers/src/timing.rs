//! Arithmetic with wall-clock times that were recorded before a possible jump of the clock.

use jiff::{SignedDuration, Timestamp};

pub(crate) use crate::json::timestamp as stamp;
use crate::{Plan, PodInfo};

/// Number of seconds by which a time in a pod's status may be ahead of the clock without counting as a jump.
const MAX_SKEW: i64 = 60;

/// Adds seconds to a time, and saturates.
pub(crate) fn plus(time: Timestamp, seconds: i64) -> Timestamp {
    let limit = if seconds < 0 { Timestamp::MIN } else { Timestamp::MAX };
    time.checked_add(SignedDuration::from_secs(seconds)).unwrap_or(limit)
}

/// Returns whether `time` was recorded before the clock was set back.
pub(crate) fn is_future(time: Timestamp, now: Timestamp) -> bool {
    time > plus(now, MAX_SKEW)
}

/// Returns whether `seconds` have passed since `start`, and otherwise requests a reconciliation for that time.
///
/// A delay that started in the future has passed. Otherwise, setting the clock back would stall the controller.
pub(crate) fn has_elapsed(start: Timestamp, seconds: i64, now: Timestamp, plan: &mut Plan) -> bool {
    let end = plus(start, seconds);
    let is_pending = now < end && !is_future(start, now);
    if is_pending {
        plan.wake(end);
    }
    !is_pending
}

/// Returns the creation time of a pod.
pub(crate) fn created_at(pod: &PodInfo) -> Timestamp {
    pod.metadata.creation_timestamp.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0)
}

/// Returns the best available estimate of the time at which a pod finished or was deleted.
pub(crate) fn finished_at(pod: &PodInfo) -> Timestamp {
    let exited = pod.exits.iter().filter_map(|exit| exit.finished_at).max().filter(|_| pod.is_finished());
    let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
    let deleted = pod.metadata.deletion_timestamp.as_ref().map(|time| plus(time.0, grace.saturating_neg()));
    let unready = pod.condition("Ready").filter(|ready| ready.status == "False").and_then(|ready| ready.since);
    exited.or(deleted).or(unready).unwrap_or_else(|| created_at(pod))
}

/// Returns whether a pod is not deleted and has been ready for `min_ready_seconds`. If it is only a matter of time,
/// a reconciliation is requested.
pub(crate) fn is_available(pod: &PodInfo, min_ready_seconds: Option<i32>, now: Timestamp, plan: &mut Plan) -> bool {
    if !pod.is_active() || !pod.is_ready() {
        return false;
    }
    let seconds = min_ready_seconds.unwrap_or(0);
    let since = pod.condition("Ready").and_then(|ready| ready.since);
    seconds <= 0 || since.is_some_and(|since| has_elapsed(since, seconds.into(), now, plan))
}
