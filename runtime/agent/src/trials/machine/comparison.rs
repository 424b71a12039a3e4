//! The start and the verdict of a comparison.

use husk_api::trial::{Comparison, Fault, Report, Retry, Subject, Visit};

use super::duties::{self, Answer};
use super::timers::{Timers, millis};
use super::versions::{self, displace};
use super::{GLANCE_MS, Step};

impl Step<'_> {
    /// Starts to try the good versions from the position `first` on, and a reverted one that may be the repair. Returns
    /// false if none of them can decide anything.
    pub(super) fn compare(&mut self, subject: Subject, suspects: &[Fault], first: usize) -> bool {
        let record = &mut *self.record;
        let new = duties::uncompared(suspects, &record.tally.compared);
        record.tally.compared.extend(new);

        let disputed = self.seen.disputed(suspects);
        let mut visits = versions::visits(record, first, self.pod, &self.progress.kept, self.seen, &disputed);
        let reverted = record.displaced().filter(|_| subject == Subject::Restored);
        if reverted.is_some_and(|failed| suspects.iter().any(|fault| duties::is_disputed(failed, fault))) {
            visits.push(versions::visit_to_wanted(record, &disputed));
        }
        if visits.is_empty() {
            return false;
        }

        record.tally.comparisons += 1;
        if subject == Subject::Wanted {
            displace(record, self.pod, &self.progress.kept.objects, self.seen.explain(suspects), Retry::Later);
        }
        if let Some(failed) = &mut record.failed {
            if subject == Subject::Wanted {
                failed.duties = disputed;
            }
            failed.comparison = Some(Comparison { subject, visits, causes: self.seen.causes(suspects) });
            versions::begin_visit(failed);
        }
        true
    }

    /// Decides whether the version that a comparison runs does better than the one that has failed.
    pub(super) fn visit(&mut self) -> Option<Report> {
        let comparison = self.record.failed.as_ref()?.comparison.as_ref()?;
        let visit: &Visit = comparison.visits.first()?;
        if let Some(visited) = visit.good.and_then(|index| self.record.good.get_mut(index)) {
            self.seen.describe(visited);
        }

        let visited = self.record.good.get(visit.good.unwrap_or(0));
        let mut answers =
            Vec::from_iter(visit.duties.iter().map(|duty| self.seen.answer(duty, &visit.duties, visited)));

        if visit.good.is_none() && self.faults.is_empty() {
            // It may have dropped the duties in question.
            answers.push(Answer::Fulfilled);
        }

        let timers = &mut self.progress.timers;
        let has_recovered = timers.note_answers(&answers, self.seen.restarts);
        timers.follow_attempt(self.seen, self.policy);

        let settle = millis(self.policy.settle);
        let glance = settle.min(GLANCE_MS);
        let is_better = match answers.iter().max() {
            Some(Answer::Fulfilled) => timers.is_steady_for(glance),
            Some(Answer::Silent) => timers.is_steady_for(settle),
            Some(Answer::Failed) if timers.is_steady_for(glance) => return self.end_visit(),
            _ if timers.has_failed(self.seen) => return self.end_visit(),
            _ => false,
        };

        if is_better {
            let fulfilled = visit.duties.iter().zip(answers).filter(|(_, answer)| *answer >= Answer::Silent);
            let fulfilled = Vec::from_iter(fulfilled.map(|(duty, _)| duty.clone()));
            let is_wanted = visit.good.is_none();

            // An outage that is known to have been in progress may have ended just now.
            let is_uncertain =
                comparison.subject == Subject::Wanted && (self.record.candidate.is_none() || has_recovered);

            versions::prefer_visited(self.record, &fulfilled, &self.faults);
            if is_wanted {
                return self.wanted();
            } else if is_uncertain {
                versions::confirm(self.record, &fulfilled);
            }
            self.stand_in();
        }
        Some(Report::OnTrial)
    }

    fn end_visit(&mut self) -> Option<Report> {
        let is_wanted = self.record.displaced().is_none();
        versions::end_visit(self.record, self.pod, self.seen);

        if is_wanted {
            let works = |name: &String| self.faults.iter().all(|fault| fault.duty.container != *name);
            let reporting = self.seen.containers.iter().filter(|container| container.report.is_some());
            let proved = reporting.map(|container| container.name.clone()).filter(works).collect();
            versions::adopt_secrets(self.record, self.pod, &self.progress.kept, proved, self.seen);
        }
        self.progress.timers = Timers::default();
        None
    }
}
