//! The start and the result of a comparison with the previous release.

use alloc::vec::Vec;
use core::time::Duration;

use super::{GLANCE, MAX_COMPARISONS, Step, Trial};
use crate::duty::{Duty, Finding, State, Task};
use crate::record::{Cause, Origin, Phase, Question, Shared, Verdict};
use crate::watch::{Condition, Seen};

/// The result of the previous release for one duty, at one moment.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Fulfilled,
    /// The release has no such duty, or cannot repeat it now.
    Absent,
    Unknown,
    Failing,
}

impl Trial {
    /// Starts a comparison. Returns false if it could decide nothing.
    pub(super) fn compare(&mut self, suspects: &[&Seen<'_>], failures: Vec<Cause>, step: &Step<'_>) -> bool {
        let record = &self.record;
        let Some(previous) = record.previous.as_ref().filter(|_| record.comparisons < MAX_COMPARISONS) else {
            return false;
        };

        // A new duty that fails may be the mistyped successor of one that the release has dropped.
        let is_dropped = |old: &Duty| step.work.iter().all(|it| !it.duty.includes(old) && !old.includes(&it.duty));
        let has_dropped = previous.iter().filter(|it| matches!(it.task, Task::Run | Task::Named(_))).any(is_dropped);

        let mut questions: Vec<Question> = Vec::new();
        for Seen { fault, .. } in suspects {
            let is_silent = !previous.contains(&fault.duty.with(Task::Report));
            let is_known = record.previous_has(&fault.duty);
            let is_dispensable = !fault.duty.task.is_reported() || has_dropped || (is_known && is_silent);

            let proof = (self.watch.longest_pause(fault) * 2).min(step.settle).max(GLANCE);
            if (is_known || is_dispensable) && questions.iter().all(|known| known.fault != *fault) {
                questions.push(Question { fault: fault.clone(), proof_seconds: proof.as_secs(), is_dispensable });
            }
        }

        // Whether a crashing pod is ready or has reported depends on the moment.
        let all = questions.clone();
        questions.retain(|it| {
            all.iter().all(|other| other == it || !other.fault.explains(&it.fault) || it.fault.explains(&other.fault))
        });
        if questions.is_empty() {
            return false;
        }

        suspects.iter().for_each(|seen| self.record.share(&seen.fault, Origin::Compared));
        self.record.comparisons += 1;
        self.leave(Phase::Comparing(questions), failures);
        true
    }

    pub(super) fn follow_comparison(&mut self, questions: &[Question], step: &Step<'_>) {
        let faults = Vec::from_iter(&step.view.faults);
        let overdue = self.overdue(&faults, step);
        let is_started = step.view.starting.is_empty();

        let mut won = Vec::new();
        let mut is_open = false;
        for Question { fault, proof_seconds, is_dispensable } in questions {
            let duty = &fault.duty;
            let answer = answer(duty, step);

            // Without the duty in question, a release does better only if it has no fault of its own that is as bad.
            let is_own = |seen: &&Seen<'_>| {
                let is_common = |it: &Shared| it.origin == Origin::Compared && it.fault.explains(&seen.fault);
                (duty.task.is_reported() || !seen.fault.duty.task.is_reported())
                    && !self.record.excuses(&seen.fault)
                    && !self.record.shared.iter().any(is_common)
            };
            let is_sound = !faults.iter().any(is_own);
            let is_broken = overdue.iter().any(is_own);

            let is_better = match answer {
                Answer::Fulfilled => true,
                Answer::Absent => *is_dispensable && is_sound,
                Answer::Unknown | Answer::Failing => false,
            };

            let proof = Duration::from_secs(*proof_seconds);
            if self.watch.has_held(Condition::Fulfilled(duty.clone()), is_better && is_started, proof) {
                won.push(duty.clone());
            }

            let has_failed = |seen: &&Seen<'_>| seen.fault.duty.includes(duty) || seen.fault.explains(fault);
            is_open |= match answer {
                Answer::Absent => *is_dispensable && !is_broken,
                _ => !overdue.iter().any(has_failed),
            };
            // A pod that keeps running needs a moment to notice the change.
            self.has_seen_outage |= answer == Answer::Failing
                && duty.task != Task::Ready
                && (self.record.changed.contains(&duty.subject) || self.watch.now > self.watch.clock_start() + GLANCE);
        }

        // A pod that has yet to replace its slow predecessor has no duties, which says nothing about its release.
        let end = self.watch.clock_start() + step.deadline + step.settle;
        if !won.is_empty() {
            self.prefer_previous(won);
        } else if is_started && (!is_open || self.watch.has_passed(end)) {
            self.keep_current(questions);
        }
    }

    fn prefer_previous(&mut self, won: Vec<Duty>) {
        let record = &mut self.record;
        let is_certain = record.comparisons == 1 && !record.has_passed && !self.has_seen_outage;

        // These faults are no longer shared, whatever an earlier outage has suggested.
        record.shared.retain(|shared| shared.origin == Origin::Before && !won.contains(&shared.fault.duty));
        record.lost.retain(|lost| !won.contains(lost));
        record.lost.extend(won);

        if is_certain {
            record.phase = Phase::Reverted;
            self.decide(Verdict::Reverted, self.record.failures.clone());
            self.watch.wake = Some(self.watch.now);
        } else {
            // An outage may have ended just now, so the current release gets one more attempt.
            self.enter(Phase::Current);
        }
    }

    fn keep_current(&mut self, questions: &[Question]) {
        if questions.iter().any(|question| !question.fault.duty.task.is_reported()) {
            let mut causes = self.record.failures.clone();
            causes.iter_mut().take(1).for_each(|cause| cause.message += "; the previous release does no better");
            self.decide(Verdict::Stuck, causes);
        }
        self.enter(Phase::Current);
    }
}

/// Returns the result of the release that runs for a duty of the other one.
fn answer(duty: &Duty, step: &Step<'_>) -> Answer {
    let find = |task: Task| step.work.iter().filter(move |it| it.duty.is_beside(duty) && it.duty.task == task);
    let is_failing = |finding: &Finding| step.view.faults.iter().any(|seen| core::ptr::eq(seen.finding, finding));
    let of_all = |findings: &mut dyn Iterator<Item = &Finding>| {
        findings.fold(Answer::Absent, |answer, finding| match (answer, &finding.state) {
            _ if is_failing(finding) => Answer::Failing,
            (Answer::Failing | Answer::Unknown, _) => answer,
            (_, State::Fulfilled) => Answer::Fulfilled,
            (_, State::Silent) => answer,
            _ => Answer::Unknown,
        })
    };

    // A duty that the guest reports on has an answer only once it has reported.
    let reports = match (of_all(&mut find(Task::Run)), of_all(&mut find(Task::Report))) {
        (Answer::Failing | Answer::Unknown, _) | (_, Answer::Failing) => Answer::Unknown,
        (_, reports) => reports,
    };

    match &duty.task {
        Task::Complete => Answer::Absent,
        Task::Schedule if find(Task::Schedule).all(|finding| !is_failing(finding)) => Answer::Absent,
        task if task.is_reported() && reports != Answer::Fulfilled => reports,
        Task::Named(_) => {
            let covering = || step.work.iter().filter(|finding| finding.duty.includes(duty));
            let nearest = covering().map(|finding| &finding.duty).max();
            of_all(&mut covering().filter(|finding| Some(&finding.duty) == nearest))
        }
        Task::Count(count) => {
            let failing = step.view.faults.iter().map(|seen| &seen.fault.duty).filter(|it| it.is_beside(duty));
            let failing = failing.map(|it| match it.task {
                Task::Count(count) => count,
                Task::Work => *count,
                _ => 1,
            });
            if failing.fold(0, u32::saturating_add) < *count { Answer::Fulfilled } else { Answer::Failing }
        }
        task => of_all(&mut find(task.clone())),
    }
}
