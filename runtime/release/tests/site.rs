//! A node with a meter, a database and the kubelet's back-off. Times are in seconds.

use std::collections::BTreeSet;
use std::time::Duration;

use husk_release::{
    Container, DutyReport, Finding, Pod, Run, STEP_TIME, Side, Stage, State, Task, Terms, Trial, Verdict, WorkReport,
    judge,
};

/// The behaviour of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    Works,
    CrashesAfter(u64),
    NeverReady,
    /// It leaves a lock behind, and cannot start again.
    StartsOnce,
    /// It exits unless the database has this schema.
    NeedsSchema(u32),
}

/// The address that a guest polls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    Right,
    /// The meter refuses it, if it responds at all.
    WrongRegister,
    /// The mistake looks like an outage.
    WrongHost,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(crate) build: u32,
    pub(crate) code: Code,
    /// The time that its startup probe takes.
    pub(crate) startup: u64,
    pub(crate) serves: Option<u32>,
    /// The protocol that it needs from a server, which it reports as the duty `api`.
    pub(crate) calls: Option<u32>,
    pub(crate) polls: Option<Address>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Migration {
    pub(crate) schema: u32,
    pub(crate) takes: u64,
    pub(crate) fails: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) workloads: Vec<Workload>,
    pub(crate) migration: Option<Migration>,
    pub(crate) has_wrong_service: bool,
}

pub(crate) fn workload(name: &'static str) -> Workload {
    Workload { name, build: 0, code: Code::Works, startup: 0, serves: None, calls: None, polls: None }
}

pub(crate) fn release(workloads: impl Into<Vec<Workload>>) -> Release {
    Release { workloads: workloads.into(), ..Release::default() }
}

struct Instance {
    workload: Workload,
    uid: String,
    restarts: u64,
    /// The number of exits since the node's start, which sets the back-off.
    exits: u32,
    started: u64,
    exits_at: Option<u64>,
    /// The time of the next start, while it is down.
    returns_at: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Site {
    pub(crate) now: u64,
    pub(crate) trial: Trial,
    pub(crate) current: Release,
    pub(crate) previous: Option<Release>,
    pub(crate) is_meter_off: bool,
    /// The time that a pod needs to stop, before its successor can start.
    pub(crate) stop_time: u64,
    /// The number of times that the node has changed between the two releases.
    pub(crate) switches: u32,
    /// The verdicts on the current release, each with the time since its import.
    pub(crate) verdicts: Vec<(Verdict, u64)>,
    /// The time from the import to the first return.
    pub(crate) first_return: Option<u64>,
    /// Whether the meter was on when the current release was first committed.
    pub(crate) committed_with_meter: bool,
    /// The changes between the releases, for the message of a failure.
    pub(crate) diary: Vec<String>,
    imported: u64,
    schemas: BTreeSet<u32>,
    locks: BTreeSet<u32>,
    job_started: u64,
    pods: Vec<Instance>,
    /// The workloads whose old pod is stopping, with the time of its end.
    stopping: Vec<(&'static str, u64)>,
    created: u32,
}

impl Site {
    /// Returns a node on which a release has been running for a while.
    pub(crate) fn running(release: Release) -> Self {
        let mut site = Self::default();
        site.ship(release);
        site.run(900);
        site
    }

    pub(crate) fn verdict(&self) -> Verdict {
        self.trial.record().verdict()
    }

    pub(crate) fn side(&self) -> Side {
        self.trial.record().side()
    }

    pub(crate) fn release_that_runs(&self) -> &Release {
        self.previous.as_ref().filter(|_| self.side() == Side::Previous).unwrap_or(&self.current)
    }

    pub(crate) fn ship(&mut self, new: Release) {
        let left = std::mem::replace(&mut self.current, new);
        if self.trial.record().fallback() == Side::Current {
            self.previous = Some(left).filter(|it| !it.workloads.is_empty());
        }

        let old = self.previous.clone().unwrap_or_default();
        let all = self.current.workloads.iter().chain(&old.workloads);
        let changed = all.filter(|it| !old.workloads.contains(it) || !self.current.workloads.contains(it));
        let changed = changed.map(|it| it.name.to_owned()).chain(["migration".to_owned()]).collect();

        self.trial.begin(changed, Duration::from_secs(self.now));
        if self.previous.is_none() {
            self.trial.forget_previous();
        }

        (self.imported, self.switches, self.first_return) = (self.now, 0, None);
        self.verdicts.clear();
        self.diary.clear();
        self.follow_release();
    }

    /// Restarts the node, which keeps only the stored record.
    pub(crate) fn cut_power(&mut self) {
        let stored = serde_json::to_string(self.trial.record()).expect("encoded");
        self.trial = Trial::resume(serde_json::from_str(&stored).expect("decoded"));

        for mut pod in std::mem::take(&mut self.pods) {
            (pod.restarts, pod.exits) = (pod.restarts + 1, 0);
            self.start(&mut pod);
            self.pods.push(pod);
        }
        self.follow_release();
    }

    pub(crate) fn run(&mut self, seconds: u64) {
        let end = self.now + seconds;
        for _ in 0..1_000_000 {
            self.advance_pods();
            let side = self.side();
            let wake = self.trial.observe(&self.findings(), Terms::default(), Duration::from_secs(self.now));
            self.note_verdict();

            if self.side() != side {
                self.switches += 1;
                self.diary.push(format!("{}: {:?} runs", self.now - self.imported, self.side()));
                self.first_return.get_or_insert(self.now - self.imported);
                self.follow_release();
            }
            if self.now == end {
                return;
            }

            let wake = wake.map(|wake| wake.as_secs() + u64::from(wake.subsec_nanos() > 0));
            let next = self.events().into_iter().filter(|at| *at > self.now).chain(wake).min().unwrap_or(end);
            self.now = next.clamp(self.now + 1, end);
        }
        panic!("the trial keeps asking for observations");
    }

    fn note_verdict(&mut self) {
        let verdict = self.verdict();
        if self.verdicts.last().map_or(Verdict::Progressing, |(last, _)| *last) != verdict {
            if self.verdicts.iter().all(|(earlier, _)| *earlier != Verdict::Committed) {
                self.committed_with_meter = !self.is_meter_off;
            }
            self.verdicts.push((verdict, self.now - self.imported));
        }
    }

    fn follow_release(&mut self) {
        let wanted = self.release_that_runs().workloads.clone();
        let stopped = self.pods.extract_if(.., |pod| !wanted.contains(&pod.workload));
        self.stopping.extend(stopped.map(|pod| (pod.workload.name, self.now + self.stop_time)));
        self.job_started = self.now;
        self.create_pods();
    }

    fn create_pods(&mut self) {
        self.stopping.retain(|(_, end)| *end > self.now);

        for workload in self.release_that_runs().workloads.clone() {
            let is_free = self.stopping.iter().all(|(name, _)| *name != workload.name);
            if is_free && self.pods.iter().all(|pod| pod.workload != workload) {
                self.created += 1;
                let uid = self.created.to_string();
                let mut pod =
                    Instance { workload, uid, restarts: 0, exits: 0, started: 0, exits_at: None, returns_at: None };
                self.start(&mut pod);
                self.pods.push(pod);
            }
        }
    }

    fn start(&mut self, pod: &mut Instance) {
        let lifetime = match pod.workload.code {
            Code::CrashesAfter(seconds) => Some(seconds),
            Code::StartsOnce => (!self.locks.insert(pod.workload.build)).then_some(1),
            Code::NeedsSchema(schema) => (!self.schemas.contains(&schema)).then_some(1),
            Code::Works | Code::NeverReady => None,
        };
        (pod.started, pod.exits_at, pod.returns_at) = (self.now, lifetime.map(|it| self.now + it), None);
    }

    fn advance_pods(&mut self) {
        self.create_pods();
        if let Some(job) = self.open_job().filter(|job| !job.fails && self.now >= self.job_started + job.takes) {
            self.schemas.insert(job.schema);
        }

        for mut pod in std::mem::take(&mut self.pods) {
            if let Some(at) = pod.exits_at.take_if(|at| *at <= self.now) {
                pod.exits = if at - pod.started >= 600 { 0 } else { pod.exits };
                let back_off = if pod.exits == 0 { 0 } else { (5_u64 << pod.exits.min(6)).min(300) };
                (pod.exits, pod.returns_at) = (pod.exits + 1, Some(at + back_off));
            }
            if pod.returns_at.is_some_and(|at| at <= self.now) {
                pod.restarts += 1;
                self.start(&mut pod);
            }
            self.pods.push(pod);
        }
    }

    fn open_job(&self) -> Option<Migration> {
        self.release_that_runs().migration.filter(|job| !self.schemas.contains(&job.schema))
    }

    fn events(&self) -> Vec<u64> {
        let of_pod = |pod: &Instance| {
            [pod.exits_at, pod.returns_at, Some(pod.started + 1), Some(pod.started + pod.workload.startup)]
        };
        let job = self.open_job().map(|job| self.job_started + job.takes);
        self.pods.iter().flat_map(of_pod).chain([job]).flatten().chain(self.stopping.iter().map(|it| it.1)).collect()
    }

    fn stage(&self, pod: &Instance) -> Stage {
        match pod.workload.code {
            _ if pod.returns_at.is_some() => Stage::Unready,
            _ if self.now < pod.started + pod.workload.startup => Stage::StartingUp(Duration::from_secs(300)),
            Code::NeverReady => Stage::Unready,
            _ => Stage::Ready,
        }
    }

    fn duties(&self, workload: &Workload) -> Vec<(&'static str, Option<&'static str>)> {
        let serves = |protocol| {
            self.pods.iter().any(|it| it.workload.serves == Some(protocol) && self.stage(it) == Stage::Ready)
        };
        let is_served = |protocol| serves(protocol) && !self.release_that_runs().has_wrong_service;

        let mut duties =
            Vec::from_iter(workload.calls.map(|protocol| ("api", (!is_served(protocol)).then_some("failed"))));
        match workload.polls {
            Some(address) if self.is_meter_off || address == Address::WrongHost => {
                duties.push(("meter", Some("timeout")))
            }
            Some(Address::WrongRegister) => duties.extend([("meter", None), ("meter/voltage", Some("refused"))]),
            Some(_) => duties.push(("meter", None)),
            None => {}
        }
        duties
    }

    fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.open_job().map(|job| {
            let state = match self.now >= self.job_started + job.takes {
                true => State::failed_after(Duration::ZERO),
                false => State::Preparing(Duration::from_hours(1)),
            };
            Finding::new("migration", Task::Complete, state, "it has not completed")
        }));

        let replacing = State::Preparing(STEP_TIME);
        findings.extend(self.stopping.iter().map(|(name, _)| Finding::new(name, Task::Rollout, replacing.clone(), "")));

        for pod in &self.pods {
            let run = if pod.returns_at.is_some() { Run::Exited } else { Run::Running };
            let duties = self.duties(&pod.workload);
            let failing = duties.iter().filter(|(_, symptom)| symptom.is_some()).count() as u32;
            let has_reported = run == Run::Running && self.now > pod.started && !duties.is_empty();
            let duty = |(name, symptom): &(&str, Option<&str>)| DutyReport {
                name: (*name).into(),
                symptom: symptom.map(String::from),
            };
            let duties = Vec::from_iter(duties.iter().map(duty));
            let report = WorkReport { working: duties.len() as u32 - failing, failing, cause: String::new(), duties };
            let report = has_reported.then_some(&report);

            let containers = vec![Container { name: "app", run, restarts: pod.restarts, report }];
            let name = pod.workload.name;
            judge(
                name,
                &Pod { name: name.into(), uid: &pod.uid, stage: self.stage(pod), cause: "it fails", containers },
                &mut findings,
            );
        }
        findings
    }
}
