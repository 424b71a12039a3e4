//! The rules after a return to the previous release.

use alloc::vec::Vec;

use super::{GLANCE, MAX_COMPARISONS, RETRY_DELAYS, Step, Trial, causes_of};
use crate::duty::Task;
use crate::record::{Phase, Verdict};
use crate::watch::{Condition, Seen};

impl Trial {
    pub(super) fn follow_previous(&mut self, step: &Step<'_>) {
        let record = &self.record;
        let counts = |seen: &&Seen<'_>| {
            let duty = &seen.fault.duty;
            record.has_lost(duty)
                || (!duty.task.is_external() && duty.task != Task::Own && !record.excuses(&seen.fault))
        };
        let faults = Vec::from_iter(step.view.faults.iter().filter(counts));
        let overdue = self.overdue(&faults, step);

        let is_outage = |seen: &&Seen<'_>| seen.fault.duty.task.is_reported();
        let broken = Vec::from_iter(overdue.iter().copied().filter(|seen| !is_outage(seen)));
        let is_up = step.view.starting.is_empty() && faults.iter().all(is_outage);

        // A crash loop has pauses, so recovering from one takes longer.
        let span = if self.record.verdict == Verdict::Stuck { step.settle } else { GLANCE };
        if self.watch.has_held(Condition::Quiet, is_up, span) {
            self.decide(Verdict::Reverted, self.record.failures.clone());
        } else if !broken.is_empty() {
            let mut causes = causes_of(&broken);
            causes.iter_mut().for_each(|cause| cause.message.insert_str(0, "the previous release fails too: "));
            self.decide(Verdict::Stuck, causes);
        }

        if self.record.phase == Phase::Reverted {
            self.reconsider(&faults, &overdue, step);
        }
    }

    /// Gives the current release another trial after a delay, or if it may be the repair of a new failure.
    fn reconsider(&mut self, faults: &[&Seen<'_>], overdue: &[&Seen<'_>], step: &Step<'_>) {
        let record = &mut self.record;
        if self.watch.has_held(Condition::Clean, faults.is_empty() && record.has_retried, step.settle) {
            record.has_retried = false;
        }

        let has_crashed =
            |it: &&Seen<'_>| it.fault.duty.task == Task::Run && record.changed.contains(&it.fault.duty.subject);
        let is_down = overdue.iter().any(has_crashed);
        let may_retry = !record.has_retried && record.comparisons < MAX_COMPARISONS;

        // A trial proves nothing while the previous release fails the same duties.
        let is_resting = faults.iter().all(|seen| !record.has_lost(&seen.fault.duty));
        let delay = RETRY_DELAYS.get(record.retries);

        if may_retry && (is_down || overdue.iter().any(|seen| record.has_lost(&seen.fault.duty))) {
            record.has_retried = true;
            record.comparisons += 1;
            if is_down {
                // The earlier result no longer shows that the previous release is the better one.
                record.lost.clear();
            }
        } else if delay.is_some_and(|delay| self.watch.has_held(Condition::Resting, is_resting, *delay)) {
            record.retries += 1;
        } else {
            return;
        }

        record.starts = 0;
        self.enter(Phase::Current);
    }
}
