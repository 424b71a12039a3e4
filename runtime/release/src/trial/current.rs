//! The rules while the current release runs.

use alloc::vec::Vec;

use super::{GLANCE, MAX_COMPARISONS, Step, Trial, causes_of};
use crate::duty::{Finding, State, Task};
use crate::record::{Origin, Phase, Verdict};
use crate::watch::{Condition, Seen};

/// Number of further deadlines for which a verdict waits for the end of an outage, which may hide a mistake.
const OUTAGE_DEADLINES: u32 = 2;
/// Maximum number of times that the interval between comparisons doubles.
const MAX_DOUBLINGS: u32 = 9;

impl Trial {
    pub(super) fn follow_current(&mut self, step: &Step<'_>) {
        let record = &self.record;
        let counts = |seen: &&Seen<'_>| {
            !record.excuses(&seen.fault) && (record.suspects(&seen.fault) || !seen.fault.duty.task.is_external())
        };
        let faults = Vec::from_iter(step.view.faults.iter().filter(counts));
        let suspects = Vec::from_iter(faults.iter().copied().filter(|seen| record.suspects(&seen.fault)));

        self.note_proven(step);
        let overdue = self.overdue(&faults, step);
        if !overdue.is_empty() {
            self.overdue_since.get_or_insert(self.watch.now);
        }

        let lost = Vec::from_iter(overdue.iter().copied().filter(|seen| self.record.has_lost(&seen.fault.duty)));
        if !lost.is_empty() {
            return self.leave(Phase::Reverted, causes_of(&lost));
        }

        if self.is_comparison_due(&suspects, &overdue, step) {
            let named = Vec::from_iter(overdue.iter().chain(&suspects).copied());
            if self.compare(&suspects, causes_of(&named), step) {
                return;
            }
            suspects.iter().for_each(|seen| self.record.share(&seen.fault, Origin::Compared));
        }
        self.conclude(&faults, &overdue, step);
    }

    /// A new fault is compared at its deadline. An outage can hide a mistake, so one that lasts is compared again.
    fn is_comparison_due(&mut self, suspects: &[&Seen<'_>], overdue: &[&Seen<'_>], step: &Step<'_>) -> bool {
        let record = &self.record;
        let is_new = overdue.iter().any(|seen| record.suspects(&seen.fault) && !record.is_shared(&seen.fault));

        // A crash loop has pauses.
        let is_doubtful = record.previous.is_some()
            && record.comparisons < MAX_COMPARISONS
            && self
                .watch
                .recent()
                .any(|fault| record.is_shared(fault) && record.suspects(fault) && !record.excuses(fault));
        let interval = step.deadline * (1 << record.comparisons.clamp(1, MAX_DOUBLINGS));

        let has_waited = self.watch.has_held(Condition::Doubtful, is_doubtful, interval);
        is_new || (has_waited && suspects.iter().any(|seen| overdue.iter().any(|it| it.fault == seen.fault)))
    }

    /// Reaches a verdict, if one is due. No fault in `overdue` is left to compare.
    fn conclude(&mut self, faults: &[&Seen<'_>], overdue: &[&Seen<'_>], step: &Step<'_>) {
        let is_outage = |seen: &&Seen<'_>| seen.fault.duty.task.is_reported();
        let broken = Vec::from_iter(overdue.iter().copied().filter(|seen| !is_outage(seen)));

        let is_started = step.view.starting.is_empty();
        let is_quiet = is_started && faults.iter().all(|seen| is_outage(seen) && self.record.is_shared(&seen.fault));
        let is_clean = self.watch.has_held(Condition::Clean, is_started && faults.is_empty(), step.settle);
        let is_quiet = self.watch.has_held(Condition::Quiet, is_quiet, step.settle);

        if !broken.is_empty() {
            return self.decide(Verdict::Stuck, causes_of(&broken));
        }
        if is_quiet {
            let recent = Vec::from_iter(self.watch.recent());
            self.record.shared.retain(|shared| recent.contains(&&shared.fault));
        }
        if self.record.verdict == Verdict::Committed && self.record.lost.is_empty() {
            return;
        }

        let clock_start = self.watch.clock_start();
        let has_results = step.work.iter().all(|finding| finding.state != State::Undecided);
        if is_clean && (has_results || self.watch.has_passed(clock_start + step.deadline)) {
            return self.commit(step);
        }

        let grace = if self.record.previous.is_some() { step.deadline * OUTAGE_DEADLINES } else { Default::default() };
        if is_quiet && !overdue.is_empty() && self.overdue_since.is_some_and(|it| self.watch.has_passed(it + grace)) {
            return self.accept_outage(faults, step);
        }

        // On a noisy bus, each duty may fail now and then without ever reaching its deadline.
        let is_noise = is_started && faults.is_empty() && self.watch.recent().all(|it| it.duty.task.is_reported());
        if is_noise && self.record.lost.is_empty() && self.watch.has_passed(clock_start + step.deadline + grace) {
            self.commit(step);
        }
    }

    /// Reaches a verdict although guests report failures, because the previous release does no better.
    fn accept_outage(&mut self, faults: &[&Seen<'_>], step: &Step<'_>) {
        let record = &self.record;
        let is_added = |seen: &Seen<'_>| !record.previous_has(&seen.fault.duty);
        let is_obstacle = |seen: &&Seen<'_>| {
            !record.has_failed_before(&seen.fault) && (seen.fault.duty.task == Task::Work || is_added(seen))
        };

        let obstacles = Vec::from_iter(faults.iter().copied().filter(is_obstacle));
        if obstacles.is_empty() {
            return self.commit(step);
        }

        // A release that does all the work of its predecessor is the better one to return to.
        self.record.has_passed |= obstacles.iter().all(|seen| is_added(seen));
        let is_beside = |seen: &&Seen<'_>| obstacles.iter().any(|it| it.fault.duty.is_beside(&seen.fault.duty));
        self.decide(Verdict::Stuck, causes_of(&Vec::from_iter(faults.iter().copied().filter(is_beside))));
    }

    fn commit(&mut self, step: &Step<'_>) {
        let record = &mut self.record;
        record.has_passed = true;
        record.starts = 0;
        record.lost.clear();
        record.failures.clear();

        // The next release must be compared on these too.
        let failing = step.view.faults.iter().map(|seen| &seen.fault.duty);
        record.duties.extend(failing.filter(|duty| matches!(duty.task, Task::Named(_))).cloned());

        let has_fault = |finding: &Finding| step.view.faults.iter().any(|it| it.fault.duty.is_beside(&finding.duty));
        let working = step.work.iter().filter(|finding| finding.duty.task == Task::Run && !has_fault(finding));
        record
            .proven
            .extend(working.map(|it| it.duty.with(Task::Work)).filter(|it| record.changed.contains(&it.subject)));

        self.overdue_since = None;
        self.decide(Verdict::Committed, Vec::new());
    }

    /// Records the changed containers that report no failure. A silent one may fail unnoticed until the commit.
    fn note_proven(&mut self, step: &Step<'_>) {
        for Finding { duty, .. } in step.work.iter().filter(|finding| finding.duty.task == Task::Work) {
            if !self.record.changed.contains(&duty.subject) || self.record.proven.contains(duty) {
                continue;
            }

            let works = step.view.faults.iter().all(|seen| !seen.fault.duty.is_beside(duty));
            if self.watch.has_held(Condition::Fulfilled(duty.clone()), works, GLANCE) {
                self.record.proven.insert(duty.clone());
            }
        }
    }
}
