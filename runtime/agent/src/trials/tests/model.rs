//! A seeded model of a gateway that receives good and bad changes during outages and power cuts.

use std::ops::Range;

use serde_json::{Value, json};

use super::{CRASHED, Observation, Outcome, Progress, READY, Sample, finding, pod, record, report};

const MAP: &str = "configmaps/map";
/// Seconds between two steps.
const STEP: u64 = 5;
/// Seconds after a change's episode by which all retries are over.
const EPISODE: u64 = 20_000;

/// The effect of a change.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Effect {
    Harmless,
    /// The meter is replaced, and only the change can read the new one.
    Repair,
    WrongUnit,
    WrongRegister,
    WrongPassword,
    Crash,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Release {
    version: u64,
    map: u64,
    meter: u64,
    effect: Effect,
}

/// Everything that the agent can observe.
#[derive(Clone, Copy, PartialEq)]
struct State {
    release: Release,
    uid: u64,
    restarts: u64,
    /// The numbers of registers that are read and of connected brokers, once the guests have tried.
    work: Option<[u32; 2]>,
}

#[derive(Default)]
struct Site {
    random: u64,
    record: Value,
    progress: Progress,
    now: u64,
    uid: u64,
    started_at: u64,
    is_restored: bool,
    observed: Option<State>,
}

impl Site {
    fn below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % limit
    }

    /// Returns an outage of no time, of minutes or of hours, around the time of the change.
    fn outage(&mut self) -> Range<u64> {
        let start = self.now + self.below(400);
        let longest = [1, 400, 8000][self.below(3) as usize];
        start..start + self.below(longest)
    }

    fn replace_pod(&mut self) {
        self.uid += 1;
        self.started_at = self.now;
    }

    fn is_good(&self, release: Release) -> bool {
        let good = &self.record["good"];
        good["version"].as_str() == Some(&release.version.to_string()) && good["kept"]["objects"][MAP] == release.map
    }

    /// Runs the trial as the agent does: only after a change, or at the time that it has requested.
    fn step(&mut self, release: Release, has_meter: bool, has_broker: bool) {
        self.now += STEP;
        let age = self.now - self.started_at;
        let registers = match release.effect {
            Effect::WrongUnit => 0,
            effect => u32::from(has_meter) * (2 - u32::from(effect == Effect::WrongRegister)),
        };
        let work =
            (age > STEP).then_some([registers, u32::from(has_broker && release.effect != Effect::WrongPassword)]);
        let restarts = if release.effect == Effect::Crash { age / 15 } else { 0 };

        let now = self.now * 1000;
        let state = State { release, uid: self.uid, restarts, work };
        if self.observed.replace(state) == Some(state) && self.progress.next_wake_ms().is_none_or(|wake| now < wake) {
            return;
        }

        let mut pod =
            pod(&release.version.to_string(), if release.effect == Effect::Crash { CRASHED } else { READY }, restarts);
        pod["metadata"]["uid"] = self.uid.to_string().into();
        pod["status"]["initContainerStatuses"] = json!([{"name": "bridge", "ready": true, "state": {"running": {}}}]);
        let findings = work
            .map(|[read, sent]| vec![finding("c", report(read, 2 - read)), finding("bridge", report(sent, 1 - sent))]);
        let seen = Observation::new(&pod, &findings.unwrap_or_default(), &self.record);

        let before = self.record.clone();
        if self.is_restored {
            self.progress.observe_good(&mut self.record, &pod, &seen, now);
            self.is_restored = record::is_reverted(&self.record);
            if !self.is_restored {
                self.replace_pod();
            }
        } else {
            let live = json!({"objects": {MAP: release.map}, "images": {}});
            let sample = Sample { pod: &pod, seen: &seen, live: &live, mounted: &[MAP] };
            self.is_restored = matches!(self.progress.observe(&mut self.record, sample, now), Outcome::Reverted(_));
            if self.is_restored {
                self.replace_pod();
            }
        }

        self.observed.take_if(|_| self.record != before);
        assert!(self.progress.next_wake_ms().is_none_or(|wake| wake > now), "the loop would spin");
    }

    /// Applies a change amid faults, and returns the release that must run afterwards.
    fn play(&mut self, good: Release, new: Release, seed: u64) -> Release {
        let is_bad = !matches!(new.effect, Effect::Harmless | Effect::Repair);
        let [meter, broker] = [self.outage(), self.outage()];
        let cuts = [300, 1000, 5000].map(|within| self.now + self.below(within / STEP) * STEP);
        let change_at = self.now + 200;
        let mut interruptions = 0;

        while self.now < change_at + EPISODE {
            if self.now == change_at && (std::mem::take(&mut self.is_restored) || new.version != good.version) {
                self.replace_pod();
            }
            if cuts.contains(&self.now) {
                self.progress = Progress::default();
                self.started_at = self.now;
                self.observed = None;
            }

            let was_restored = self.is_restored;
            let running = if was_restored || self.now < change_at { good } else { new };
            let has_meter = !meter.contains(&self.now) && running.meter == new.meter;
            let has_broker = !broker.contains(&self.now);
            self.step(running, has_meter, has_broker);

            interruptions += u32::from(was_restored && !self.is_restored && has_meter && has_broker);
            assert!(self.is_good(good) || (!is_bad && self.is_good(new)), "seed {seed}: {new:?} has committed");
        }

        assert!(interruptions <= 3, "seed {seed}: {new:?} was tried {interruptions} more times");
        assert_eq!((self.is_restored, self.is_good(new)), (is_bad, !is_bad), "seed {seed}: {new:?}: {}", self.record);
        if is_bad { good } else { new }
    }
}

#[test]
fn only_good_changes_commit_despite_outages() {
    use Effect::{Crash, Harmless, Repair, WrongPassword, WrongRegister, WrongUnit};

    for seed in 0..100 {
        let mut site = Site { random: seed, record: json!({}), ..Site::default() };
        let mut good = Release { version: 0, map: 0, meter: 0, effect: Harmless };
        (0..20).for_each(|_| site.step(good, true, true));

        for number in 1..=6 {
            let effect =
                [Harmless, Harmless, Repair, WrongUnit, WrongRegister, WrongPassword, Crash][site.below(7) as usize];
            let version = [good.version, number][site.below(2) as usize];
            let meter = good.meter + u64::from(effect == Repair);
            good = site.play(good, Release { version, map: number, meter, effect }, seed);
        }
    }
}
