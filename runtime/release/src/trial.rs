//! The state machine of a release.
//!
//! ```text
//!                  a duty fails                 the previous release does better
//! current runs ───────────────────▶ comparing ──────────────────────────────────▶ reverted
//!   ▲   ▲                               │                                            │
//!   │   └─────── it does no better ─────┘                                            │
//!   └──────────────────────── after a delay, or if it fails too ─────────────────────┘
//! ```
//!
//! Each transition changes only the [`Record`], and the objects and pods of the node follow its [`Side`].

mod comparison;
mod current;
mod previous;

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::duty::{Finding, State, Task};
use crate::record::{Cause, Origin, Phase, Record, Side, Verdict};
use crate::watch::{Seen, View, Watch};

/// Time for which a release must work.
const SETTLE_TIME: Duration = Duration::from_secs(60);
/// That time for a release that has never crashed and has no predecessor, because a longer trial would undo nothing.
const FIRST_SETTLE_TIME: Duration = Duration::from_secs(10);
/// Time within which a duty must begin to work, unless the trial's time is longer.
const DEADLINE: Duration = Duration::from_secs(120);
/// Minimum time for which a state must last to be more than one unlucky sample.
const GLANCE: Duration = Duration::from_secs(3);
/// Number of comparisons after which the node leaves the release as it is.
const MAX_COMPARISONS: u32 = 20;
/// Maximum number of runs of the agent in one trial, in case the release crashes the node.
const MAX_STARTS: u32 = 8;
/// The delays before the further trials of a reverted release. An outage may have ended just as it was compared.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_mins(30), Duration::from_hours(4), Duration::from_hours(24)];
/// Maximum number of causes of one verdict.
const MAX_CAUSES: usize = 10;
/// Maximum number of duties in a record.
const MAX_DUTIES: usize = 4096;

/// The times that the manifests of a release ask for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// The time for which the release must work.
    pub settle: Option<Duration>,
    /// The time within which each duty must begin to work.
    pub deadline: Option<Duration>,
    /// The longest `minReadySeconds`, which the time to work never falls below.
    pub min_ready: Duration,
}

/// The trial of one bundle's or one file's releases.
#[derive(Default)]
pub struct Trial {
    record: Record,
    watch: Watch,
    /// The time at which the current release first had a duty past its deadline.
    overdue_since: Option<Duration>,
    /// Whether the previous release has failed a duty in this comparison. An outage may then have ended during it.
    has_seen_outage: bool,
    /// The reasons why there is no verdict yet.
    progress: Vec<Cause>,
}

/// One observation, with the times that apply.
struct Step<'a> {
    work: &'a [Finding],
    view: View<'a>,
    settle: Duration,
    deadline: Duration,
}

impl Trial {
    /// Continues a trial after the agent has started.
    pub fn resume(mut record: Record) -> Self {
        let is_on_trial = record.side() == Side::Current && record.is_open() && record.verdict != Verdict::Stuck;
        record.starts += u32::from(is_on_trial && record.previous.is_some());

        let mut trial = Self { record, ..Self::default() };
        if is_on_trial && trial.record.starts >= MAX_STARTS {
            trial.record.retries = RETRY_DELAYS.len();
            trial.leave(Phase::Reverted, note(format!("the node has restarted {MAX_STARTS} times during the trial")));
        }
        trial
    }

    /// Returns the state to store.
    pub const fn record(&self) -> &Record {
        &self.record
    }

    /// Returns the reasons for the verdict, or the work that it waits for.
    pub fn causes(&self) -> &[Cause] {
        if self.record.verdict == Verdict::Progressing { &self.progress } else { &self.record.causes }
    }

    /// Starts the trial of a new release, whose predecessor is the [fallback](Record::fallback). `changed` are the objects
    /// that differ between the two.
    pub fn begin(&mut self, changed: BTreeSet<String>, now: Duration) {
        let old = core::mem::take(&mut self.record);
        let (side, fallback) = (old.side(), old.fallback());

        if side == fallback {
            self.watch.lasting(GLANCE, now).for_each(|fault| self.record.share(fault, Origin::Before));
        } else {
            self.record.shared.extend(old.shared.into_iter().filter(|shared| shared.origin == Origin::Before));
        }

        self.record.previous = if fallback == Side::Current { Some(old.duties) } else { old.previous };
        self.record.changed = changed;
        self.enter(Phase::Current);
        self.overdue_since = None;
    }

    /// Takes over the known duties and failures of the objects in another trial whose data this release has changed.
    ///
    /// They have run with the previous release's data, so a comparison can decide about them.
    pub fn cover(&mut self, other: &Self, now: Duration) {
        let known = match other.record.side() {
            Side::Current => Some(&other.record.duties),
            Side::Previous => other.record.previous.as_ref(),
        };
        let Record { previous: Some(previous), changed, .. } = &mut self.record else { return };
        previous.extend(known.into_iter().flatten().filter(|duty| changed.contains(&duty.subject)).cloned());

        let faults = Vec::from_iter(other.watch.lasting(GLANCE, now).filter(|it| changed.contains(&it.duty.subject)));
        faults.into_iter().for_each(|fault| self.record.share(fault, Origin::Before));
    }

    /// Gives up the previous release, to which the node must not return.
    pub fn forget_previous(&mut self) {
        self.record.previous = None;
        self.record.lost.clear();
    }

    /// Starts the trial of the current release afresh, unless it is committed.
    pub fn repeat(&mut self) {
        if self.record.verdict == Verdict::Committed && self.record.side() == Side::Current {
            return;
        }

        let Record { duties, previous, changed, mut shared, proven, .. } = core::mem::take(&mut self.record);
        shared.retain(|shared| shared.origin == Origin::Before);
        self.record = Record { duties, previous, changed, shared, proven, ..Record::default() };
        self.enter(Phase::Current);
        self.overdue_since = None;
    }

    /// Returns to the previous release, if there is one, until the next [`begin`](Self::begin) or [`repeat`](Self::repeat).
    pub fn roll_back(&mut self) {
        if self.record.previous.is_some() {
            self.leave(Phase::RolledBack, note("the operator has rolled it back".into()));
            self.decide(Verdict::Progressing, Vec::new());
        }
    }

    /// Evaluates the findings about the release that must run. Returns the time at which the same findings would lead to
    /// another result.
    pub fn observe(&mut self, work: &[Finding], terms: Terms, now: Duration) -> Option<Duration> {
        let has_pods = work.iter().any(|finding| matches!(finding.duty.task, Task::Run | Task::Schedule));
        let has_exits = work.iter().filter_map(|finding| finding.exits.as_ref()).any(|exits| exits.count > 0);
        let settle = match terms.settle {
            _ if !has_pods => GLANCE,
            Some(settle) => settle,
            None if self.record.previous.is_none() && !has_exits => FIRST_SETTLE_TIME,
            None => SETTLE_TIME,
        };
        let settle = settle.max(terms.min_ready);
        let deadline = terms.deadline.unwrap_or(DEADLINE.max(settle));

        let Record { duties, previous, .. } = &self.record;
        let known = match self.record.side() {
            Side::Current => Vec::from_iter(previous.iter().chain([duties])),
            Side::Previous => Vec::from_iter(previous),
        };
        let view = self.watch.read(work, &known, settle, now);
        let step = Step { work, view, settle, deadline };

        self.learn(work);
        self.progress = self.describe_progress(&step);
        match self.record.phase.clone() {
            Phase::Current => self.follow_current(&step),
            Phase::Comparing(questions) => self.follow_comparison(&questions, &step),
            Phase::Reverted | Phase::RolledBack => self.follow_previous(&step),
        }
        self.watch.wake
    }

    /// Records the duties of the release that runs.
    fn learn(&mut self, work: &[Finding]) {
        // A named duty that fails stays unknown, and so suspect, until it has been compared.
        let is_known = |finding: &&Finding| {
            finding.state == State::Fulfilled
                && matches!(finding.duty.task, Task::Run | Task::Report | Task::Schedule | Task::Named(_))
        };
        let side = self.record.side();
        let Record { duties, previous, .. } = &mut self.record;
        let Some(duties) = (if side == Side::Current { Some(duties) } else { previous.as_mut() }) else { return };

        for Finding { duty, .. } in work.iter().filter(is_known) {
            if duties.len() < MAX_DUTIES && !duties.contains(duty) {
                duties.insert(duty.clone());
            }
        }
    }

    fn describe_progress(&self, step: &Step<'_>) -> Vec<Cause> {
        let mut causes = match self.record.phase {
            Phase::Current => {
                let faults = step.view.faults.iter().filter(|seen| !self.record.excuses(&seen.fault));
                causes(faults.map(|seen| seen.finding).chain(step.view.starting.iter().copied()))
            }
            Phase::Comparing(_) => note("the previous release runs, to see whether it does better".into()),
            Phase::Reverted | Phase::RolledBack => note("the previous release is starting".into()),
        };

        if causes.is_empty() {
            causes = note(format!("it has to keep working for {} s", step.settle.as_secs()));
        }
        causes
    }

    /// Changes the release that runs.
    fn enter(&mut self, phase: Phase) {
        self.record.phase = phase;
        self.watch.reset();
        self.has_seen_outage = false;
        self.progress.clear();
    }

    /// Returns to the previous release.
    fn leave(&mut self, phase: Phase, failures: Vec<Cause>) {
        self.record.has_passed &= matches!(phase, Phase::Comparing(_));
        self.record.failures = failures;
        self.enter(phase);
    }

    fn decide(&mut self, verdict: Verdict, causes: Vec<Cause>) {
        // The messages of a crash loop alternate, and each change of the record is written to the disk.
        let is_known = |cause: &Cause| self.record.causes.iter().any(|known| known.subject == cause.subject);
        if verdict != self.record.verdict || verdict == Verdict::Reverted || !causes.iter().all(is_known) {
            self.record.verdict = verdict;
            self.record.causes = causes;
        }
    }

    /// Returns those of the faults that are final.
    fn overdue<'s, 'a>(&mut self, faults: &[&'s Seen<'a>], step: &Step<'a>) -> Vec<&'s Seen<'a>> {
        Vec::from_iter(faults.iter().copied().filter(|seen| self.watch.has_failed(seen, &step.view, step.deadline)))
    }
}

/// Returns one cause for each object, from the first finding about it.
fn causes<'a>(findings: impl Iterator<Item = &'a Finding>) -> Vec<Cause> {
    let mut causes: Vec<Cause> = Vec::new();
    for Finding { duty, pod, message, .. } in findings {
        if causes.len() < MAX_CAUSES && causes.iter().all(|known| known.subject != duty.subject) {
            causes.push(Cause { subject: duty.subject.clone(), pod: pod.clone(), message: message.clone() });
        }
    }
    causes
}

fn causes_of(faults: &[&Seen<'_>]) -> Vec<Cause> {
    causes(faults.iter().map(|seen| seen.finding))
}

fn note(message: String) -> Vec<Cause> {
    Vec::from([Cause { subject: String::new(), pod: None, message }])
}
