//! Node shutdown: pods stop by priority, critical ones last (TERM-10).
//!
//! With a `shutdownGracePeriod` the pods fail, as with the kubelet. Without one they are suspended and resume at the
//! next start.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::Node;
use super::allocations::Allocations;
use crate::disruption::Disruption;
use crate::io::PodUid;
use crate::pod::NodeVerdict;
use crate::reasons;
use crate::spec::SYSTEM_CRITICAL_PRIORITY;
use crate::status::CowStr;
use crate::time::{Duration, Instant};

/// Maximum time for each of the two priority groups to be suspended. It is systemd's default stop timeout.
const MAX_SUSPEND_STEP: Duration = Duration::from_secs(90);

/// Maximum duration of a shutdown without `shutdownGracePeriod`.
pub const MAX_SUSPEND_DURATION: Duration = MAX_SUSPEND_STEP.saturating_mul(2);

/// A shutdown in progress.
#[derive(Debug)]
pub(super) struct Shutdown {
    /// The remaining steps, as minimum priority and duration. The last entry is next.
    steps: Vec<(i32, Duration)>,
    /// Pods that must stop before the next step.
    waits_for: BTreeSet<PodUid>,
    /// Deadline of the current step.
    until: Instant,
    /// Whether pods are suspended instead of terminated.
    suspends: bool,
    over: bool,
}

impl Shutdown {
    /// Returns when the next step that stops any pod is due, or when the last step ends.
    pub(super) fn next_wake(&self, allocations: &Allocations) -> Option<Instant> {
        let (mut due, mut steps) = (self.until, self.steps.iter().rev().peekable());
        while let Some((min_priority, period)) = steps.next() {
            if allocations.any_active_in_range(*min_priority, steps.peek().map(|(next, _)| *next)) {
                break;
            }
            due = due + *period;
        }
        (!self.over).then_some(due)
    }

    pub(super) const fn is_over(&self) -> bool {
        self.over
    }

    pub(super) fn mark_stopped(&mut self, uid: &PodUid) {
        self.waits_for.remove(uid);
    }
}

impl Node {
    pub(super) fn shut_down(&mut self, now: Instant, grace: Duration, critical: Duration) {
        if self.shutdown.is_some() {
            return;
        }
        let suspends = grace.is_zero();
        let (grace, critical) =
            if suspends { (MAX_SUSPEND_DURATION, MAX_SUSPEND_STEP) } else { (grace, critical.min(grace)) };
        let steps = Vec::from([(SYSTEM_CRITICAL_PRIORITY, critical), (i32::MIN, grace - critical)]);
        self.shutdown = Some(Shutdown { steps, waits_for: BTreeSet::new(), until: now, suspends, over: false });
        self.advance_shutdown(now);
    }

    /// Starts the next step once all pods of the current step have stopped or its deadline has passed.
    pub(super) fn advance_shutdown(&mut self, now: Instant) {
        while let Some(shutdown) = &mut self.shutdown
            && !shutdown.over
            && (shutdown.waits_for.is_empty() || shutdown.until <= now)
        {
            let Some((min_priority, period)) = shutdown.steps.pop() else {
                shutdown.over = true;
                return;
            };
            let below = shutdown.steps.last().map(|(next, _)| *next);
            // A step without pods sets no timer, so it may be processed after it was due.
            let start =
                if self.allocations.any_active_in_range(min_priority, below) { now } else { shutdown.until.min(now) };
            shutdown.until = start + period;
            let in_step = |priority: i32| priority >= min_priority && below.is_none_or(|below| priority < below);
            let all: Vec<PodUid> = self
                .pods
                .iter()
                .filter(|pod| pod.holds_resources() && in_step(pod.spec.priority()))
                .map(|pod| pod.uid.clone())
                .collect();
            shutdown.waits_for.extend(all.iter().cloned());
            let suspends = shutdown.suspends;
            for uid in all {
                self.end_for_shutdown(now, &uid, period, suspends);
            }
        }
    }

    fn end_for_shutdown(&mut self, now: Instant, uid: &PodUid, period: Duration, suspends: bool) {
        let period = i64::try_from(period.as_secs()).unwrap_or(i64::MAX);
        self.with_pod(now, uid, |pod, context| {
            if suspends {
                return pod.suspend(period, context);
            }
            let pod_grace_seconds = pod.spec.termination_grace_period_seconds.unwrap_or(period);
            let verdict = NodeVerdict {
                reason: CowStr::Borrowed(reasons::TERMINATED),
                message: reasons::TERMINATED_MESSAGE.into(),
                disruption: Some(Disruption::TerminationByKubelet),
                grace_seconds: Some(pod_grace_seconds.min(period)),
            };
            pod.terminate(verdict, context);
        });
    }
}
