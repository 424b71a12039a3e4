//! The rules of trials, for every source of pods. They do no I/O, and the caller passes in the time.
//!
//! ```text
//!              fulfils its duties
//! on trial ─────────────────────────────────────────────▶ good
//!   ▲  │ fails one                                        ▲  │ fails one that it has never fulfilled
//!   │  └─────────▶ compared ─── no version does better ───┘  │
//!   │                │  ▲                                    │
//!   │ one does better▼  └────────────────────────────────────┘
//!   └──────────── reverted
//! ```
//!
//! Each transition changes only the [`Record`], and the pods follow that. Time without power proves nothing, so the
//! timers in [`Progress`] are not stored.

mod comparison;
mod duties;
mod timers;
mod versions;

use husk_api::trial::{
    Candidate, Duty, Fault, Good, Kept, Origin, Policy, Record, Report, Retry, Standing, Subject, Tally,
};
use husk_api::{trial, view};
use husk_core::trial::Starts;
use serde_json::Value;

use self::duties::covers;
use self::timers::Timers;
pub(super) use self::timers::millis;
pub(super) use self::versions::{add_uid, displace, entry, promote, reconsider};
use super::observation::{Activity, ContainerState, Observation};

/// Maximum number of runs of the agent in one trial, in case the new version crashes the node.
pub(super) const MAX_STARTS: u32 = 8;
/// Number of comparisons after which only the trials of a version cause more.
pub(super) const MAX_COMPARISONS: u32 = 20;
/// Maximum number of times that the interval between them doubles.
const MAX_DOUBLINGS: u32 = 9;
/// The delays before the further trials of a reverted version. An outage may have ended just as it was compared.
const RETRY_DELAYS_MS: [u64; 3] = [1_800_000, 4 * 3_600_000, 24 * 3_600_000];
/// Time for which a compared version must fulfil or fail a duty, unless the trial's time is shorter.
const GLANCE_MS: u64 = 5000;
/// Time for which a comparison waits for its pod, which the API may reject.
const MAX_VACANT_MS: u64 = 60_000;

/// A pod at one moment.
#[derive(Clone, Copy)]
pub(super) struct Sample<'a> {
    pub(super) pod: &'a Value,
    pub(super) seen: &'a Observation,
    /// The configuration with which the pod would start now.
    pub(super) live: &'a Kept,
    /// The objects whose changes reach the running pod, as `RESOURCE/NAME`.
    pub(super) mounted: &'a [String],
}

/// The knowledge about the observed pod that is not stored.
#[derive(Clone, Default)]
pub(super) struct Progress {
    pub(super) uid: String,
    /// The images and objects that the pod has.
    pub(super) kept: Kept,
    /// The configuration with which it has last started.
    started: Kept,
    /// The restart count of each container at the last observation.
    restarts: Vec<u64>,
    /// Whether the pod was working at the last observation, and before its last edit.
    latest: Origin,
    origin: Origin,
    /// Whether the record counts this run of the agent.
    is_counted: bool,
    timers: Timers,
    /// The time since which a comparison has had no pod.
    vacant_since: Option<u64>,
}

/// The state of one observation.
struct Step<'a> {
    progress: &'a mut Progress,
    record: &'a mut Record,
    pod: &'a Value,
    seen: &'a Observation,
    version: &'a str,
    policy: Policy,
    /// Everything that the pod fails now.
    faults: Vec<Fault>,
}

impl Progress {
    /// Evaluates a pod and updates its record. Returns the state of the pod's own version, if it has one.
    pub(super) fn observe(&mut self, record: &mut Record, sample: Sample<'_>, now: u64) -> Option<Report> {
        let Sample { pod, seen, .. } = sample;
        let meta = view::meta(pod);
        let restarted = self.follow(sample);
        self.timers.begin(now);
        self.vacant_since = None;

        if !restarted.is_empty() {
            self.timers.repeat();
        }

        let version = trial::version(meta);
        let is_restored = trial::is_restored(meta);
        let is_left = !is_restored && record.has_left(meta);
        let is_version = |good: &Good, kept: &Kept| good.version == version && kept.objects == self.kept.objects;

        // The old pod of a rolling update serves as the restored one if it can.
        let is_stand_in =
            is_restored || (is_left && record.stand_in().is_some_and(|(good, kept)| is_version(good, kept)));
        if let Some(failed) = record.failed.as_mut().filter(|_| is_left && !is_stand_in) {
            if failed.retry != Retry::Now && failed.comparison.is_some() {
                add_uid(failed, meta.uid());
                return None;
            } else if failed.retry == Retry::Now && record.good.iter().any(|good| is_version(good, &good.kept)) {
                return None;
            }
        }

        // The terms are those of the wanted version, because its predecessor may have had no trial.
        let own_policy = trial::policy(meta);
        let displaced = record.displaced().filter(|_| is_stand_in);
        let policy = displaced.and_then(|failed| trial::policy(view::meta(&failed.pod))).or(own_policy);
        let faults = seen.faults(record.fallback(), &restarted);
        let mut step = Step { progress: self, record, pod, seen, version, policy: policy.unwrap_or_default(), faults };

        let report = if is_stand_in {
            step.stand_in();
            own_policy.filter(|_| !is_restored).map(|_| Report::Committed)
        } else if policy.is_some() {
            step.wanted()
        } else {
            step.without_trial();
            None
        };

        self.latest = if seen.works() { Origin::Change } else { Origin::Repair };
        report
    }

    /// Notes that there is no pod to observe, and perhaps none at all. A compared version that gets none does no better.
    pub(super) fn observe_nothing(&mut self, record: &mut Record, pods: usize, now: u64) {
        self.timers = Timers::default();
        self.timers.begin(now);

        let is_compared = record.displaced().is_some_and(|failed| failed.comparison.is_some());
        self.vacant_since = self.vacant_since.or(Some(now)).filter(|_| is_compared && pods == 0);
        if self.vacant_since.take_if(|since| self.timers.has_passed(*since + MAX_VACANT_MS)).is_some() {
            versions::end_visit(record, &Value::Null, &Observation::default());
        }
    }

    /// Returns the time at which the pod must be observed again, even if it has not changed.
    pub(super) fn next_wake_ms(&self) -> Option<u64> {
        self.timers.wake
    }

    /// Notes all objects whenever a container starts or tries to, and the mounted ones at once. A change restarts the
    /// timers. Returns the positions of the containers that have restarted.
    fn follow(&mut self, Sample { pod, seen, live, mounted }: Sample<'_>) -> Vec<usize> {
        let uid = view::meta(pod).uid();
        let is_other = self.uid != uid;
        let counts = Vec::from_iter(seen.containers.iter().map(|container| container.restarts));
        let before = std::mem::replace(&mut self.restarts, counts);
        let has_restarted = |index: &usize| !is_other && self.restarts.get(*index) != before.get(*index);
        let restarted = Vec::from_iter((0..before.len()).filter(has_restarted));

        let mut kept = self.kept.clone();
        let is_starting = matches!(seen.activity, Activity::Starting | Activity::PullFailed | Activity::Blocked);
        if is_other || is_starting || !restarted.is_empty() {
            kept.clone_from(live);
            self.started.clone_from(live);
        }
        // A volume keeps the files of a deleted object.
        for (path, id) in live.objects.iter().filter(|(path, id)| mounted.contains(path) && !id.is_empty()) {
            kept.objects.insert(path.clone(), id.clone());
        }
        for (name, id) in &live.images {
            kept.images.entry(name.clone()).or_insert_with(|| id.clone());
        }

        if is_other || kept.objects != self.kept.objects {
            self.origin = if is_other { Origin::Change } else { self.latest };
            self.timers = Timers::default();
        }
        self.kept = kept;
        uid.clone_into(&mut self.uid);
        restarted
    }

    /// Returns whether the pod has the last good version, with the same images and configuration.
    fn is_good(&self, record: &Record, version: &str) -> bool {
        record.good.first().is_some_and(|good| {
            let has_image = |(name, id)| good.kept.images.get(name).is_none_or(|own| own == id);
            good.version == version && good.kept.objects == self.kept.objects && self.kept.images.iter().all(has_image)
        })
    }
}

impl Step<'_> {
    /// A pod with only a hand-over is never reverted, but needs its configuration while it is held.
    fn without_trial(&mut self) {
        if self.is_good() {
            self.record.candidate = None;
        } else if self.seen.activity == Activity::Ready && self.has_read_all() {
            promote(self.record, Good { doubts: Vec::new(), ..self.entry() });
            self.record.failed = None;
        } else {
            self.count_start();
        }
    }

    /// Evaluates a pod of the version that the workload asks for.
    fn wanted(&mut self) -> Option<Report> {
        if self.is_good() && self.record.failed.as_ref().is_some_and(|failed| failed.version != self.version) {
            versions::withdraw(self.record);
        }

        let objects = &self.progress.kept.objects;
        if self.record.tally.version != self.version || self.record.tally.objects != *objects {
            self.record.tally = Tally { version: self.version.into(), objects: objects.clone(), ..Tally::default() };
        }

        if let Some(failed) = self.record.failed.as_mut().filter(|failed| failed.comparison.is_some()) {
            if failed.retry == Retry::Now && failed.version == self.version && failed.objects == *objects {
                return self.visit();
            }
            // Another change has overtaken the comparison, so the compared version has no verdict.
            versions::resume(failed);
        }

        // Without a predecessor, any version that is ready is better than none.
        if self.record.fallback().is_none() && self.seen.activity == Activity::Ready && !self.is_good() {
            promote(self.record, Good { doubts: Vec::new(), ..self.entry() });
        }

        if !self.is_good() {
            return self.candidate();
        }
        self.record.candidate = None;
        self.record.good.first_mut()?.kept.images.extend(self.progress.kept.images.clone());
        Some(self.good(Subject::Wanted))
    }

    /// Evaluates a pod that runs in place of the wanted version.
    fn stand_in(&mut self) {
        let Some(failed) = self.record.displaced() else { return };
        if failed.comparison.is_some() {
            self.visit();
            return;
        }

        // A trial proves nothing while this version fails the same duties. Comparisons take its place.
        let is_compared = self.record.tally.comparisons < MAX_COMPARISONS
            && self.faults.iter().any(|fault| duties::is_disputed(failed, fault));
        let delay = RETRY_DELAYS_MS.get(self.record.tally.retries as usize).filter(|_| failed.retry == Retry::Later);

        if !is_compared && delay.is_some_and(|delay| self.progress.timers.has_run_for(*delay)) {
            versions::retry(self.record);
        } else {
            self.good(Subject::Restored);
        }
    }

    /// Runs the trial of a version that is not the good one.
    fn candidate(&mut self) -> Option<Report> {
        let fallback = self.record.fallback().map(|good| good.version != self.version);
        if !self.count_start() && fallback == Some(true) {
            self.revert(format!("the node restarted {MAX_STARTS} times during the trial"), Retry::WithEdit);
            return None;
        }

        let faults = self.faults.clone();
        self.prove_secrets();
        if self.has_settled(&faults, &faults) {
            promote(self.record, self.entry());
            return Some(self.good(Subject::Wanted));
        }

        let has_failed = !faults.is_empty() && self.progress.timers.has_failed(self.seen);
        if fallback.is_none() {
            return Some(self.first_version(has_failed, &faults));
        } else if !has_failed {
            return Some(Report::OnTrial);
        }

        if !self.seen.activity.can_run() {
            // The node has not admitted the pod or lacks its images, so there is nothing to compare.
            let awaits_images = self.seen.activity != Activity::Failed && self.record.tally.retries == 0;
            self.revert(self.seen.cause.clone(), if awaits_images { Retry::WithImages } else { Retry::Later });
        } else if !self.compare(Subject::Wanted, &faults, 0) {
            promote(self.record, self.entry());
            return Some(self.good(Subject::Wanted));
        }
        None
    }

    /// Follows the good version while it has doubts, or runs in place of a reverted one.
    fn good(&mut self, subject: Subject) -> Report {
        self.prove_secrets();
        duties::forget_changed(&mut self.record.tally.compared, &self.faults);

        self.record.good.iter_mut().take(1).for_each(|good| self.seen.describe(good));

        let Some(good) = self.record.good.first() else { return Report::OnTrial };
        let is_first = subject == Subject::Wanted && good.standing != Standing::Proven && self.record.good.len() == 1;
        let reverted = self.record.displaced().filter(|_| subject == Subject::Restored);

        let is_suspect = |fault: &&Fault| {
            good.doubts.iter().any(|doubt| covers(doubt, &fault.duty))
                || reverted.is_some_and(|failed| duties::is_disputed(failed, fault))
                || (is_first && duties::is_essential(&fault.duty))
        };
        let suspects = Vec::from_iter(self.faults.iter().filter(is_suspect).cloned());

        let count = self.record.tally.comparisons;
        let may_compare = count < MAX_COMPARISONS;
        let open = if may_compare { duties::uncompared(&suspects, &self.record.tally.compared) } else { Vec::new() };

        if self.has_settled(&suspects, &open) {
            self.settle(subject, &suspects);
        }
        let is_proven = self.record.good.first().is_some_and(|good| good.standing == Standing::Proven);
        let has_failed = !open.is_empty() && self.progress.timers.has_failed(self.seen);
        if is_first && !is_proven {
            return self.first_version(has_failed, &suspects);
        }

        // The end of an outage may be invisible to a version that fails the same duty by its own mistake.
        let interval = millis(self.policy.deadline) << count.min(MAX_DOUBLINGS);
        let is_due = self.progress.timers.has_waited(!suspects.is_empty() && may_compare, interval);
        if (has_failed || is_due && open.is_empty())
            && self.seen.activity.can_run()
            && !self.compare(subject, &suspects, 1)
        {
            self.progress.timers.stop_waiting();
            return self.good(subject);
        }

        let obstacles = self.obstacles(&suspects);
        match duties::uncompared(&obstacles, &self.record.tally.compared).len() < obstacles.len() {
            _ if is_proven => Report::Committed,
            true => Report::Waiting(self.progress.timers.first_cause(self.seen.explain(&suspects))),
            false => Report::OnTrial,
        }
    }

    /// Returns the state of a version without a predecessor, which keeps trying.
    fn first_version(&mut self, has_failed: bool, faults: &[Fault]) -> Report {
        if !has_failed && !self.progress.timers.has_cause() {
            return Report::OnTrial;
        }

        if self.is_good()
            && let Some(good) = self.record.good.first_mut()
        {
            good.standing = Standing::Broken;
        }
        Report::Failed(self.progress.timers.first_cause(self.seen.explain(faults)))
    }

    /// Returns whether no fault is `open`, and the `suspects` have been the same for the trial's time.
    fn has_settled(&mut self, suspects: &[Fault], open: &[Fault]) -> bool {
        let timers = &mut self.progress.timers;
        timers.note_faults(suspects);
        if open.is_empty() && timers.is_steady_for(millis(self.policy.settle)) && self.seen.has_passed_probes() {
            timers.end_attempt();
            return true;
        }

        timers.follow_attempt(self.seen, self.policy);
        false
    }

    /// Records what the good version has fulfilled for the trial's time. `suspects` still fail.
    fn settle(&mut self, subject: Subject, suspects: &[Fault]) {
        let is_proven = self.obstacles(suspects).is_empty();
        let has_read_all = self.has_read_all();
        let record = &mut *self.record;
        record.tally.compared.retain(|fault| suspects.contains(fault));
        let Some(good) = record.good.first_mut() else { return };

        // A guest may read its files late, so an edit stays in doubt until the pod has started with it.
        if has_read_all {
            good.doubts = self.seen.remaining_doubts(&good.doubts, suspects);
        }

        let is_new = is_proven && std::mem::replace(&mut good.standing, Standing::Proven) != Standing::Proven;
        if good.standing == Standing::Proven && record.tally.comparisons >= MAX_COMPARISONS {
            good.doubts.clear();
        }
        record.failed.take_if(|failed| subject == Subject::Wanted && (is_new || failed.retry == Retry::Now));
        versions::prune(record);
    }

    /// Returns the faults that prevent a commit: a container does nothing, or a duty that the change adds has never worked.
    fn obstacles(&self, suspects: &[Fault]) -> Vec<Fault> {
        let is_added = |duty: &Duty| self.record.good.iter().skip(1).any(|earlier| !duties::is_known(earlier, duty));
        suspects.iter().filter(|fault| duties::is_essential(&fault.duty) || is_added(&fault.duty)).cloned().collect()
    }

    /// Returns to the good version without a comparison.
    fn revert(&mut self, cause: String, retry: Retry) {
        displace(self.record, self.pod, &self.progress.kept.objects, cause, retry);
        self.record.candidate = None;
        self.progress.timers = Timers::default();
    }

    /// Notes the containers that work with the Secrets of their start.
    fn prove_secrets(&mut self) {
        let settle = millis(self.policy.settle);
        let span = |container: &ContainerState| if container.report.is_some() { settle.min(GLANCE_MS) } else { settle };
        let working = self.progress.timers.faultless_for(&span, self.seen, &self.faults);
        if !self.has_read_all() || self.record.candidate.as_ref().is_some_and(|it| it.uid != self.progress.uid) {
            return;
        }

        let good = self.record.good.first_mut().filter(|good| !good.doubts.is_empty()).map(|good| &mut good.proved);
        if let Some(proved) = self.record.candidate.as_mut().map(|candidate| &mut candidate.proved).or(good) {
            let known = proved.len();
            proved.extend(Vec::from_iter(working.into_iter().filter(|name| !proved.contains(name))));
            if proved.len() > known && self.record.candidate.is_some() {
                let proved = self.record.candidate.iter().flat_map(|candidate| candidate.proved.clone()).collect();
                versions::adopt_secrets(self.record, self.pod, &self.progress.kept, proved, self.seen);
            }
        }
    }

    /// Records the pod as the candidate. Returns false if the agent has started too often during its trial.
    fn count_start(&mut self) -> bool {
        let progress = &mut *self.progress;
        let known = self.record.candidate.take().filter(|known| known.uid == progress.uid);
        let before = known.as_ref().map(|known| Starts(known.starts));
        let starts = before.filter(|_| progress.is_counted).or(before.unwrap_or_default().next(MAX_STARTS));
        progress.is_counted = true;

        let same = known.filter(|known| known.kept.objects == progress.kept.objects);
        self.record.candidate = Some(Candidate {
            version: self.version.into(),
            uid: progress.uid.clone(),
            kept: progress.kept.clone(),
            starts: starts.map_or(MAX_STARTS, |starts| starts.0),
            ..same.unwrap_or(Candidate { origin: progress.origin, ..Candidate::default() })
        });
        starts.is_some()
    }

    fn is_good(&self) -> bool {
        self.progress.is_good(self.record, self.version)
    }

    fn has_read_all(&self) -> bool {
        self.progress.started.objects == self.progress.kept.objects
    }

    fn entry(&self) -> Good {
        entry(self.record, self.pod, &self.progress.kept)
    }
}
