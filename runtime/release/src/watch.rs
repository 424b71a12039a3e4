//! The timers of the release that runs. A query about a time that has not come requests an observation at that time.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::duty::{Duty, Fault, Finding, State, Task};

/// Number of exits at which a container has failed, before its deadline.
const MAX_EXITS: u64 = 3;
/// The kubelet's longest back-off. A container that has waited for a Job may start again only after it.
const MAX_BACK_OFF: Duration = Duration::from_secs(300);

/// A fault at one moment.
#[derive(Clone)]
pub(crate) struct Seen<'a> {
    pub(crate) fault: Fault,
    pub(crate) finding: &'a Finding,
}

/// The interpretation of one observation.
#[derive(Default)]
pub(crate) struct View<'a> {
    pub(crate) faults: Vec<Seen<'a>>,
    /// The objects that are starting, within the time that they may take.
    pub(crate) starting: Vec<&'a Finding>,
    pub(crate) is_preparing: bool,
}

/// A fault that has not been absent for the trial's time.
#[derive(Clone, Copy)]
struct Trouble {
    first: Duration,
    last: Duration,
    is_present: bool,
    /// The longest time for which it has been absent.
    longest_pause: Duration,
}

/// The exits of one container.
#[derive(Clone, Copy, Default)]
struct Counts {
    seen: u64,
    /// The count when the container's clock started.
    at_start: u64,
    /// The count when every other object became ready.
    forgiven: u64,
}

#[derive(Default)]
pub(crate) struct Watch {
    pub(crate) now: Duration,
    pub(crate) wake: Option<Duration>,
    /// The time of the first observation of this release.
    began: Option<Duration>,
    /// The last time at which an object was preparing.
    prepared: Duration,
    is_preparing: bool,
    /// The last time at which each object was starting.
    started: BTreeMap<String, Duration>,
    /// The time at which each start began, by its object and its pod or step.
    steps: BTreeMap<(String, String, Duration), Duration>,
    troubles: BTreeMap<Fault, Trouble>,
    /// It is `None` before the first observation, whose exits may be of any age.
    exits: Option<BTreeMap<String, Counts>>,
    /// The time since which each condition of [`Self::has_held`] has been true.
    conditions: BTreeMap<Condition, Duration>,
}

/// The name of a condition that must hold for a while.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    /// No duty fails.
    Clean,
    /// Only shared faults are present.
    Quiet,
    /// A shared fault may hide a mistake.
    Doubtful,
    /// The previous release can be left for another trial.
    Resting,
    Fulfilled(Duty),
}

impl Watch {
    /// Forgets the release that has run so far. Containers that keep running keep their counts.
    pub(crate) fn reset(&mut self) {
        let mut exits = self.exits.take();
        exits.iter_mut().flat_map(BTreeMap::values_mut).for_each(Counts::restart);
        *self = Self { now: self.now, wake: Some(self.now), exits, ..Self::default() };
    }

    /// Takes in an observation. A guest must report if `known` shows that it has done so.
    pub(crate) fn read<'a>(
        &mut self,
        work: &'a [Finding],
        known: &[&BTreeSet<Duty>],
        memory: Duration,
        now: Duration,
    ) -> View<'a> {
        // The states of the last observation have lasted until now.
        let last = core::mem::replace(&mut self.now, now);
        self.wake = None;
        self.began.get_or_insert(now);
        self.started.values_mut().chain([&mut self.prepared]).filter(|it| **it == last).for_each(|it| *it = now);

        let exited = self.count_exits(work);
        let crashing = BTreeSet::from_iter(work.iter().filter(|it| self.new_exits(it) > 1).map(|it| &it.duty.subject));

        let mut view = View::default();
        for finding in work {
            let Finding { duty, state, .. } = finding;
            let symptom = match state {
                State::Failed { symptom, .. } => symptom.as_str(),
                State::Silent if known.iter().any(|known| known.contains(duty)) => "",
                State::Starting(time) | State::Preparing(time) => {
                    if !crashing.contains(&duty.subject) && self.is_starting(finding, *time) {
                        view.is_preparing |= matches!(state, State::Preparing(_));
                        view.starting.push(finding);
                        continue;
                    }
                    ""
                }
                _ if finding.exits.as_ref().is_some_and(|exits| exited.contains(&exits.instance)) => "",
                State::Fulfilled | State::Undecided | State::Silent => continue,
            };
            view.faults.push(Seen { fault: Fault { duty: duty.clone(), symptom: symptom.into() }, finding });
        }

        // An exit between two observations is a fault only for this one.
        if !exited.is_empty() {
            self.has_passed(now + Duration::from_millis(1));
        }

        self.follow_starts(&view);
        self.follow_troubles(&view, memory);
        self.forgive_exits(work, &view, &crashing);
        view
    }

    /// Returns the containers that have exited since the last observation.
    fn count_exits<'a>(&mut self, work: &'a [Finding]) -> BTreeSet<&'a String> {
        let before = self.exits.take();
        let mut all = BTreeMap::new();
        let mut exited = BTreeSet::new();

        for exits in work.iter().filter_map(|finding| finding.exits.as_ref()) {
            let mut counts = match &before {
                Some(before) => before.get(&exits.instance).copied().unwrap_or_default(),
                None => Counts { seen: exits.count, at_start: exits.count, forgiven: exits.count },
            };
            exited.extend((exits.count > counts.seen).then_some(&exits.instance));

            counts.seen = counts.seen.max(exits.count);
            all.insert(exits.instance.clone(), counts);
        }

        self.exits = Some(all);
        exited
    }

    fn counts(&self, finding: &Finding) -> Counts {
        let exits = finding.exits.as_ref().zip(self.exits.as_ref());
        exits.and_then(|(exits, all)| all.get(&exits.instance).copied()).unwrap_or_default()
    }

    /// Returns the number of exits since the container's clock started.
    fn new_exits(&self, finding: &Finding) -> u64 {
        let counts = self.counts(finding);
        counts.seen - counts.at_start
    }

    fn is_starting(&mut self, finding: &Finding, time: Duration) -> bool {
        // A blocked pod passes through this state with each attempt to start it.
        let blocked = Fault { duty: finding.duty.clone(), symptom: String::new() };
        if finding.duty.task == Task::Start && self.troubles.get(&blocked).is_some_and(|it| it.is_present) {
            return false;
        }

        // Each pod has its own time, and so has each step of a rollout.
        let step = finding.pod.as_ref().unwrap_or(&finding.message).clone();
        let since = *self.steps.entry((finding.duty.subject.clone(), step, time)).or_insert(self.now);
        !self.has_passed(since + time)
    }

    fn follow_starts(&mut self, view: &View<'_>) {
        let present = view.starting.iter().copied().chain(view.faults.iter().map(|seen| seen.finding));
        let subjects = BTreeSet::from_iter(present.map(|finding| &finding.duty.subject));
        self.steps.retain(|(subject, ..), _| subjects.contains(subject));
        self.started.retain(|subject, _| subjects.contains(subject));

        // A time just before this one marks a start that has ended.
        let ended = self.now.saturating_sub(Duration::from_nanos(1));
        self.started.values_mut().chain([&mut self.prepared]).for_each(|time| *time = ended.min(*time));
        for finding in &view.starting {
            self.started.insert(finding.duty.subject.clone(), self.now);
        }
        self.is_preparing = view.is_preparing;
        if view.is_preparing {
            self.prepared = self.now;
        }
    }

    fn follow_troubles(&mut self, view: &View<'_>, memory: Duration) {
        let now = self.now;
        let present = BTreeSet::from_iter(view.faults.iter().map(|seen| &seen.fault));

        self.troubles.retain(|fault, trouble| {
            if trouble.is_present {
                trouble.last = now;
            } else if now >= trouble.last + memory {
                return false;
            } else if present.contains(fault) {
                trouble.longest_pause = trouble.longest_pause.max(now - trouble.last);
                trouble.last = now;
            }
            trouble.is_present = present.contains(fault);
            true
        });

        for fault in present {
            let new = Trouble { first: now, last: now, is_present: true, longest_pause: Duration::ZERO };
            self.troubles.entry(fault.clone()).or_insert(new);
        }
    }

    /// Discounts the exits of a container that has recovered, or that may be waiting for another object.
    fn forgive_exits(&mut self, work: &[Finding], view: &View<'_>, crashing: &BTreeSet<&String>) {
        let unready = view.faults.iter().map(|seen| seen.finding).filter(|it| it.duty.task == Task::Ready);
        let awaited = unready.chain(view.starting.iter().copied()).map(|it| &it.duty.subject);
        let has_exited =
            |subject: &String| view.faults.iter().any(|it| is_exit(it) && it.fault.duty.subject == *subject);
        let awaited = BTreeSet::from_iter(awaited.filter(|it| !crashing.contains(it) && !has_exited(it)));

        for finding in work {
            let all = self.exits.as_mut().zip(finding.exits.as_ref());
            let Some(counts) = all.and_then(|(all, exits)| all.get_mut(&exits.instance)) else { continue };
            let is_other = |subject: &String| *subject != finding.duty.subject;
            let is_held =
                view.starting.iter().any(|it| matches!(it.state, State::Preparing(_)) && is_other(&it.duty.subject));

            if is_held || !self.troubles.contains_key(&Fault { duty: finding.duty.clone(), symptom: String::new() }) {
                counts.restart();
            } else if awaited.iter().any(|subject| is_other(subject)) {
                counts.forgiven = counts.seen;
            }
        }
    }

    /// Returns whether a fault is final.
    pub(crate) fn has_failed(&mut self, seen: &Seen<'_>, view: &View<'_>, deadline: Duration) -> bool {
        let Seen { fault, finding } = seen;
        let limit = if let State::Failed { limit, .. } = finding.state { limit } else { None };
        let subject = &fault.duty.subject;
        if limit.is_some_and(|limit| limit.is_zero()) {
            return true;
        } else if view.is_preparing {
            return false;
        }

        let first = self.troubles.get(fault).map_or(self.now, |trouble| trouble.first);
        let since = first.max(self.prepared).max(self.started.get(subject).copied().unwrap_or_default());
        let has_waited = |it: &Seen<'_>| self.counts(it.finding).at_start > 0 && self.new_exits(it.finding) <= 1;
        let is_resting = |it: &Seen<'_>| is_exit(it) && it.fault.duty.subject == *subject && has_waited(it);
        let back_off = if view.faults.iter().any(is_resting) { MAX_BACK_OFF } else { Duration::ZERO };

        let counts = self.counts(finding);
        (counts.seen - counts.forgiven >= MAX_EXITS && matches!(finding.state, State::Failed { .. }))
            || limit.is_some_and(|limit| self.has_passed(first + limit))
            || self.has_passed(since + deadline + back_off)
    }

    /// Returns the longest time for which a fault has been absent between two appearances.
    pub(crate) fn longest_pause(&self, fault: &Fault) -> Duration {
        self.troubles.get(fault).map_or(Duration::ZERO, |trouble| trouble.longest_pause)
    }

    /// Returns the faults that have lasted for `span` with no object preparing, and have not ended. A crash loop has pauses.
    pub(crate) fn lasting(&self, span: Duration, now: Duration) -> impl Iterator<Item = &Fault> {
        let prepared = if self.is_preparing { now } else { self.prepared };
        let lasting = self.troubles.iter().filter(move |(fault, trouble)| {
            let due = trouble.first.max(prepared) + span;
            if trouble.is_present { now >= due } else { fault.duty.task == Task::Run && trouble.last >= due }
        });
        lasting.map(|(fault, _)| fault)
    }

    /// Returns the faults that have appeared within the trial's time.
    pub(crate) fn recent(&self) -> impl Iterator<Item = &Fault> {
        self.troubles.keys()
    }

    /// Returns the time at which the last object finished its start.
    pub(crate) fn clock_start(&self) -> Duration {
        self.began.unwrap_or(self.now).max(self.prepared)
    }

    /// Returns whether a condition has been true at every call for `span`.
    pub(crate) fn has_held(&mut self, condition: Condition, is_true: bool, span: Duration) -> bool {
        if !is_true {
            self.conditions.remove(&condition);
            return false;
        }

        let since = *self.conditions.entry(condition).or_insert(self.now);
        self.has_passed(since + span)
    }

    pub(crate) fn has_passed(&mut self, time: Duration) -> bool {
        if self.now < time {
            self.wake = Some(self.wake.map_or(time, |wake| wake.min(time)));
        }
        self.now >= time
    }
}

impl Counts {
    const fn restart(&mut self) {
        self.at_start = self.seen;
        self.forgiven = self.seen;
    }
}

fn is_exit(seen: &Seen<'_>) -> bool {
    seen.fault.duty.task == Task::Run
}
