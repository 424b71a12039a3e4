//! Trials in virtual time, from the status of real pods.

mod edits;
mod model;

use std::sync::Arc;

use husk_api::trial::{KEPT_OBJECTS, Kept, Origin, Record, Report, Retry, TRIAL};
use husk_api::{trial, view};
use husk_apiserver::{Memory, Object, Objects, SECRETS, Scope};
use husk_core::spec::ProbeKind;
use husk_node::{Finding, FindingKind};
use husk_release::{DutyReport, WorkReport};
use serde_json::{Value, json};

use super::kept::{self, Live};
use super::machine::{self, MAX_COMPARISONS, MAX_STARTS, Progress, Sample};
use super::observation::Observation;
use super::{record, subject};

const READY: &str = "ready";
const UNREADY: &str = "unready";
const CRASHED: &str = "CrashLoopBackOff";
const SECRET: &str = "secrets/s";
const ON_TRIAL: Option<Report> = Some(Report::OnTrial);
const COMMITTED: Option<Report> = Some(Report::Committed);

fn status(state: &str, restarts: u64) -> Value {
    let is_ready = state == READY;
    let state = match state {
        READY | UNREADY => json!({"running": {}}),
        reason => json!({"waiting": {"reason": reason}}),
    };

    json!({
        "conditions": [{"type": "Ready", "status": if is_ready { "True" } else { "False" }}],
        "containerStatuses": [{"name": "c", "ready": is_ready, "restartCount": restarts, "state": state}],
    })
}

fn pod(version: &str, state: &str, restarts: u64) -> Value {
    json!({
        "metadata": {
            "uid": version, "labels": {"controller-revision-hash": version}, "annotations": {TRIAL: "true"},
            "creationTimestamp": "9999",
        },
        "spec": {"containers": [{"name": "c", "envFrom": [{"secretRef": {"name": "s"}}]}]},
        "status": status(state, restarts),
    })
}

/// Returns the report of a guest that logs `N/M`, or duties such as `meter=ok pump=timeout`.
fn report(line: &str) -> FindingKind {
    let duty = |entry: &str| {
        let (name, state) = entry.split_once('=')?;
        Some(DutyReport { name: name.into(), symptom: (state != "ok").then(|| state.into()) })
    };
    let duties = Vec::from_iter(line.split(' ').filter_map(duty));

    let [working, total] = match line.split_once('/').filter(|_| duties.is_empty()) {
        Some((working, total)) => [working, total].map(|count| count.parse().expect("a number")),
        None => [duties.iter().filter(|it| it.symptom.is_none()).count() as u32, duties.len() as u32],
    };
    FindingKind::Report(WorkReport { working, failing: total - working, cause: "timeout".into(), duties })
}

struct Node {
    record: Record,
    progress: Progress,
    seconds: u64,
    /// The version of the pod's Secret, and whether it is mounted.
    secret: &'static str,
    mounted: Vec<String>,
    finding: Option<FindingKind>,
}

impl Node {
    fn empty() -> Self {
        let record = Record::default();
        Self { record, progress: Progress::default(), seconds: 0, secret: "a", mounted: Vec::new(), finding: None }
    }

    /// Returns a node on which version `1` is committed.
    fn new() -> Self {
        Self::with(None)
    }

    fn with(finding: Option<FindingKind>) -> Self {
        let mut node = Self { finding, ..Self::empty() };
        assert_eq!(node.after(0, "1", READY, 0), ON_TRIAL);
        assert_eq!(node.after(60, "1", READY, 0), COMMITTED);
        node
    }

    fn after(&mut self, seconds: u64, version: &str, state: &str, restarts: u64) -> Option<Report> {
        self.observe(seconds, &pod(version, state, restarts))
    }

    /// Returns the state of the wanted version.
    fn observe(&mut self, seconds: u64, pod: &Value) -> Option<Report> {
        self.seconds += seconds;
        let now = self.seconds * 1000;
        let meta = view::meta(pod);
        let live = Kept::pinned(meta).unwrap_or(Kept { objects: self.objects(), ..Kept::default() });
        let finding = |kind| Finding { pod: meta.uid().into(), container: "c".into(), kind };
        let seen = Observation::from_pod(&Object::from_value(pod), self.finding.clone().map(finding).as_slice());

        // A restart is a fault of one observation, after which the agent makes another.
        let sample = Sample { pod, seen: &seen, live: &live, mounted: &self.mounted };
        let mut report = self.progress.observe(&mut self.record, sample, now);
        if self.progress.next_wake_ms() == Some(now + 1) && !self.record.rejects(meta) {
            report = self.progress.observe(&mut self.record, sample, now);
        }
        assert!(self.progress.next_wake_ms().is_none_or(|wake| wake > now), "the loop would spin");

        let key = SECRETS.key("plant", "app");
        self.record = record::decode(record::encode(&mut self.record, &key));
        report.filter(|_| !self.record.rejects(meta)).or(self.record.report())
    }

    fn objects(&self) -> std::collections::BTreeMap<String, String> {
        [(SECRET.into(), self.secret.into())].into()
    }

    /// Runs the restored pod for at most this time. Returns whether the record still asks for it.
    fn stand_in(&mut self, seconds: u64, state: &str) -> bool {
        let mut restored = record::restored(&self.record).expect("a displaced version");
        restored["status"] = status(state, 0);
        let is_asked =
            |record: &Record| record.displaced().is_some_and(|it| record::is_current(it, view::meta(&restored)));

        let end = self.seconds + seconds;
        self.observe(0, &restored);
        while self.seconds < end && is_asked(&self.record) {
            let next = self.progress.next_wake_ms().map_or(end, |wake| end.min(wake.div_ceil(1000)));
            self.observe(next - self.seconds, &restored);
        }
        is_asked(&self.record)
    }

    /// Lets a compared version fail against a working predecessor, and returns the cause.
    fn blame(&mut self) -> String {
        assert!(self.stand_in(60, READY));
        let Some(Report::Reverted(cause)) = self.record.report() else { panic!("{:?}", self.record.report()) };
        cause
    }

    fn log(&mut self, line: &str) {
        self.finding = Some(report(line));
    }

    fn cut_power(&mut self) {
        self.progress = Progress::default();
    }

    /// Returns the version and the Secret of each good version.
    fn good(&self) -> String {
        Vec::from_iter(self.record.good.iter().map(|it| format!("{}{}", it.version, it.kept.objects[SECRET]))).join(" ")
    }
}

fn is_comparing(report: Option<Report>) -> bool {
    matches!(report, Some(Report::Comparing(_)))
}

#[test]
fn successive_bad_versions_return_to_the_same_good_one() {
    let mut node = Node::new();
    node.secret = "b";

    for (version, first, last, seconds, restarts) in [
        ("2", READY, CRASHED, 26, 2),
        ("3", UNREADY, UNREADY, 120, 0),
        ("4", "CreateContainerConfigError", "CreateContainerConfigError", 20, 0),
        ("5", "ErrImagePull", "ImagePullBackOff", 20, 0),
        ("6", "ContainerCreating", "ContainerCreating", 120, 0),
    ] {
        assert_eq!(node.after(1, version, first, 0), ON_TRIAL);
        assert_eq!(node.after(seconds - 1, version, first, 0), ON_TRIAL);
        // A version without its images has nothing to compare.
        assert_eq!(is_comparing(node.after(1, version, last, restarts)), version < "5", "{version}");
        node.blame();

        assert!(node.record.rejects(view::meta(&pod(version, READY, 0))));
        assert_eq!(node.record.failed.as_ref().unwrap().retry == Retry::WithImages, version >= "5");
        assert_eq!(node.good(), "1a");
    }

    node.after(1, "7", READY, 0);
    assert_eq!(node.after(60, "7", READY, 0), COMMITTED);
    assert_eq!((node.good(), node.record.failed), ("7b".into(), None));
}

#[test]
fn power_cut_at_any_time_restarts_the_trial() {
    for cut in 0..60 {
        let mut node = Node::new();
        node.after(0, "2", READY, 0);
        node.after(cut, "2", READY, 0);
        node.cut_power();

        assert_eq!(node.after(1000, "2", READY, 1), ON_TRIAL);
        assert_eq!((node.after(59, "2", READY, 1), node.good()), (ON_TRIAL, "1a".into()));
        assert_eq!(node.after(1, "2", READY, 1), COMMITTED);
    }
}

#[test]
fn version_that_crashes_the_node_is_reverted_for_good() {
    let mut node = Node::new();
    for start in 0..MAX_STARTS {
        assert_eq!(node.after(5, "2", READY, start.into()), ON_TRIAL);
        node.cut_power();
    }
    assert!(matches!(node.after(5, "2", READY, 9), Some(Report::Reverted(_))));
    assert!(node.stand_in(1_000_000, READY));
}

#[test]
fn committed_version_is_never_reverted_or_written() {
    let mut node = Node::with(Some(report("a=ok b=ok")));
    let before = node.record.clone();

    for restarts in 0..20 {
        node.log(["a=ok b=timeout", "a=ok b=ok a/x=refused"][restarts as usize % 2]);
        for state in [CRASHED, READY, READY] {
            assert_eq!(node.after(300, "1", state, restarts), COMMITTED);
        }
        node.cut_power();
    }
    assert_eq!(node.record, before);
}

#[test]
fn changed_variable_is_on_trial_from_the_next_start() {
    let mut node = Node::new();
    node.secret = "b";
    assert_eq!((node.after(9000, "1", READY, 0), node.good()), (COMMITTED, "1a".into()));

    node.cut_power();
    node.after(1, "1", "CreateContainerConfigError", 0);
    node.after(20, "1", "CreateContainerConfigError", 0);
    node.blame();
    assert_eq!(node.good(), "1a");

    // The earlier credentials are revoked, so the new ones may be the repair.
    assert!(!node.stand_in(130, CRASHED));
    node.after(1, "1", READY, 0);
    node.after(5, "1", READY, 0);
    assert_eq!((node.after(60, "1", READY, 0), node.good()), (COMMITTED, "1b".into()));
}

#[test]
fn every_correction_gets_a_trial() {
    let mut node = Node::new();
    for secret in ["b", "c", "d", "e", "f", "g"] {
        node.secret = secret;
        let objects = node.objects();
        machine::reconsider(&mut node.record, &objects, false, &mut None, 0);
        assert_eq!(node.after(0, "2", READY, 0), ON_TRIAL);

        node.after(10, "2", CRASHED, 2);
        node.blame();
    }
}

#[test]
fn held_pod_keeps_its_configuration_unless_the_edit_is_a_repair() {
    for (state, origin, expected) in [(READY, Origin::Change, "a"), (UNREADY, Origin::Repair, "b")] {
        let mut node = Node { mounted: vec![SECRET.into()], ..Node::new() };
        node.after(1, "1", state, 0);
        node.secret = "b";
        node.after(1, "1", state, 0);

        assert_eq!(node.record.candidate.as_ref().unwrap().origin, origin);
        assert_eq!(record::pin_for(&node.record, view::meta(&pod("1", READY, 0))).unwrap().objects[SECRET], expected);
    }
}

#[test]
fn pod_without_a_trial_keeps_the_configuration_of_its_start() {
    let mut node = Node::new();
    for (version, state) in [("2", READY), ("3", UNREADY)] {
        let mut pod = pod(version, state, 0);
        pod["metadata"]["annotations"] = json!({});
        for secret in [version, "later"] {
            node.secret = secret;
            assert_eq!(node.observe(1, &pod), None);
        }
        assert_eq!(record::pin_for(&node.record, view::meta(&pod)).expect("a pin").objects[SECRET], version);
    }
}

#[test]
fn failed_first_version_is_no_fallback() {
    let mut node = Node::empty();
    node.after(0, "2", READY, 0);
    assert!(matches!(node.after(10, "2", CRASHED, 2), Some(Report::Failed(_))));

    node.after(0, "3", UNREADY, 0);
    assert!(matches!(node.after(120, "3", UNREADY, 0), Some(Report::Failed(_))));
    node.after(1, "3", READY, 0);
    assert_eq!(node.after(60, "3", READY, 0), COMMITTED);
}

#[test]
fn remaining_old_pod_is_not_a_new_version() {
    let mut node = Node::new();
    let pods = ["2", "1"].map(|version| Object::from_value(&pod(version, READY, 0)));

    for _ in 0..3 {
        assert_eq!(subject::select(&node.record, &pods, "").map(Object::uid), Some("2"));
        node.after(60, "2", READY, 0);
    }
}

#[test]
fn old_pod_of_a_rolling_update_is_compared() {
    let mut node = Node::new();
    let mut old = pod("1", READY, 0);
    old["metadata"]["creationTimestamp"] = "1970".into();
    node.after(0, "2", READY, 0);
    node.after(10, "2", CRASHED, 2);

    node.observe(0, &old);
    assert!(is_comparing(node.record.report()));
    assert_eq!(node.observe(5, &old), COMMITTED);
    assert!(matches!(node.record.report(), Some(Report::Reverted(_))));

    // A later pod means that the rollout was undone.
    assert_eq!((node.after(0, "1", READY, 0), node.record.failed), (COMMITTED, None));
}

#[test]
fn old_pod_that_cannot_stand_in_is_displaced_too() {
    let mut node = Node { secret: "b", ..Node::new() };
    let mut old = pod("1", READY, 0);
    old["metadata"]["creationTimestamp"] = "1970".into();
    node.after(0, "2", READY, 0);
    node.after(10, "2", CRASHED, 2);

    assert!(is_comparing(node.observe(60, &old)));
    assert!(node.record.has_displaced("1"));
}

#[test]
fn comparison_without_a_pod_ends() {
    let mut node = Node::new();
    node.after(0, "2", UNREADY, 0);
    node.after(120, "2", UNREADY, 0);

    for (seconds, pods, is_displaced) in [(200, 1, true), (900, 0, true), (959, 0, true), (960, 0, false)] {
        node.progress.observe_nothing(&mut node.record, pods, seconds * 1000);
        assert_eq!(node.record.displaced().is_some(), is_displaced, "{seconds}");
    }
}

#[test]
fn undo_ends_a_repeated_trial() {
    let mut node = Node::new();
    node.after(0, "2", READY, 0);
    node.after(10, "2", CRASHED, 2);
    assert!(!node.stand_in(2000, READY));
    node.after(0, "2", READY, 0);

    assert_eq!(node.after(1, "1", READY, 0), COMMITTED);
    assert_eq!((node.record.failed, node.record.candidate), (None, None));
}

#[test]
fn return_of_the_good_objects_is_a_rollback_in_a_cluster() {
    for (is_replica, expected) in [(true, Retry::WithEdit), (false, Retry::Now)] {
        let mut node = Node { secret: "b", ..Node::new() };
        for restarts in [0, 2] {
            let mut pod = pod("2", CRASHED, restarts);
            if is_replica {
                pod["metadata"]["annotations"][husk_api::replica::ANNOTATION] = "true".into();
            }
            node.observe(10, &pod);
        }
        node.blame();

        node.secret = "a";
        let objects = node.objects();
        let mut due = None;
        for now in [0, 20_000] {
            machine::reconsider(&mut node.record, &objects, false, &mut due, now);
        }
        assert_eq!(node.record.failed.unwrap().retry, expected);
    }
}

#[test]
fn reverted_version_gets_three_more_trials() {
    let mut node = Node::new();
    let delays = [(); 4].map(|()| {
        node.after(0, "2", READY, 0);
        node.after(10, "2", CRASHED, 2);

        let since = node.seconds;
        (!node.stand_in(1_000_000, READY)).then(|| (node.seconds - since) / 60)
    });
    assert_eq!(delays, [Some(30), Some(240), Some(1440), None]);
}

#[test]
fn duties_are_compared_by_name_or_by_count() {
    for (old, new, expected) in [
        ("3/3", "2/2", "committed"),
        ("3/3", "2/3", "reverted"),
        ("2/3", "0/1", "reverted"),
        ("2/3", "2/3", "compared, committed"),
        ("0/3", "0/3", "compared, waiting"),
        ("3/3", "", "reverted"),
        ("a=ok b=ok", "a=ok", "committed"),
        ("a=ok b=timeout", "a=ok a/x=refused", "reverted"),
        ("a=ok b=timeout", "a=timeout b=ok", "reverted"),
        ("a=ok b=timeout", "a=ok b=timeout", "compared, committed"),
        ("a=timeout b=ok", "a=timeout", "compared, waiting"),
        ("a=ok", "a=ok b=timeout", "waiting"),
        ("a=ok b=ok", "a=ok c=timeout", "reverted"),
        ("2/3", "a=ok b=timeout c=timeout", "reverted"),
        ("2/3", "a=ok b=ok c=timeout", "compared, committed"),
        ("a=ok b=ok", "1/2", "reverted"),
    ] {
        let mut node = Node::with(Some(report(&old.replace("timeout", "ok").replace("0/", "3/"))));
        let mut steps = Vec::new();
        let new_finding = (!new.is_empty()).then(|| report(new));

        node.finding.clone_from(&new_finding);
        node.after(0, "2", READY, 0);
        if is_comparing(node.after(120, "2", READY, 0)) {
            node.cut_power();
            node.log(old);
            steps.push(if node.stand_in(60, READY) { "reverted" } else { "compared" });
        }

        if node.record.displaced().is_none() {
            node.finding = new_finding;
            node.after(0, "2", READY, 0);
            steps.push(match node.after(60, "2", READY, 0) {
                Some(Report::Committed) => "committed",
                Some(Report::Waiting(_)) => "waiting",
                other => panic!("{other:?}"),
            });
        }
        assert_eq!(steps.join(", "), expected, "from {old} to {new}");
    }
}

#[test]
fn cause_names_the_duty() {
    let mut node = Node::with(Some(report("a=ok")));
    node.log("a=ok a/x=refused");
    node.after(0, "2", READY, 0);
    node.after(120, "2", READY, 0);

    node.log("a=ok");
    assert_eq!(node.blame(), "container c reports 1/2 working: timeout; failing: a/x (refused)");
}

#[test]
fn comparisons_grow_apart_and_end() {
    let mut node = Node::with(Some(report("a=ok b=timeout")));
    let mut intervals = Vec::new();

    for _ in 0..100 {
        let since = node.seconds;
        node.after(0, "2", READY, 0);
        while let Some(wake) = node.progress.next_wake_ms().filter(|_| node.record.displaced().is_none()) {
            node.after(wake / 1000 - node.seconds, "2", READY, 0);
        }
        if node.record.displaced().is_none() {
            break;
        }

        intervals.push((node.seconds - since) / 120);
        assert!(!node.stand_in(60, READY));
    }
    assert_eq!(intervals, Vec::from_iter((0..MAX_COMPARISONS).map(|count| 1 << count.min(9))));
    assert_eq!(node.good(), "2a");
}

#[test]
fn new_symptom_is_compared_after_one_deadline() {
    let mut node = Node::with(Some(report("broker=ok")));
    node.log("broker=unreachable");
    node.after(0, "2", READY, 0);
    node.after(120, "2", READY, 0);
    assert!(!node.stand_in(60, READY));
    node.after(0, "2", READY, 0);
    node.after(60, "2", READY, 0);

    node.log("broker=rejected");
    node.after(1, "2", READY, 0);
    node.after(120, "2", READY, 0);
    node.log("broker=ok");
    assert!(!node.stand_in(60, READY));

    node.log("broker=rejected");
    node.after(0, "2", READY, 0);
    node.after(5, "2", READY, 0);
    node.log("broker=ok");
    node.blame();
    assert_eq!(node.good(), "1a");
}

#[test]
fn outage_that_ends_in_a_comparison_reverts_nothing() {
    let mut node = Node::with(Some(report("broker=ok")));
    node.log("broker=unreachable");
    node.after(0, "2", READY, 0);
    node.after(120, "2", READY, 0);
    assert!(node.stand_in(3, READY));

    node.log("broker=ok");
    assert!(!node.stand_in(60, READY));
    assert_eq!([0, 5, 60].map(|seconds| node.after(seconds, "2", READY, 0)), [ON_TRIAL, ON_TRIAL, COMMITTED]);
}

#[test]
fn nothing_commits_while_a_probe_fails() {
    for kind in [
        FindingKind::Unprobed,
        FindingKind::ProbeFailed(ProbeKind::Liveness),
        FindingKind::ProbeFailed(ProbeKind::Readiness),
    ] {
        let mut node = Node { finding: Some(kind), ..Node::new() };
        node.after(0, "2", READY, 0);
        assert_eq!(node.after(300, "2", READY, 0), ON_TRIAL);

        node.finding = None;
        assert_eq!(node.after(1, "2", READY, 0), COMMITTED);
    }
}

#[test]
fn crashes_between_observations_fail_the_trial() {
    let mut node = Node::new();
    let compared_at = (0..10).find(|restarts| is_comparing(node.after(50, "2", READY, *restarts)));
    assert_eq!(compared_at, Some(3));
}

#[test]
fn default_deadline_follows_the_startup_probe() {
    for (started_at, deadline, expected) in
        [(1, None, 121), (150, None, 270), (9000, None, 420), (150, Some("90s"), 90)]
    {
        let mut node = Node::new();
        let mut pod = pod("2", UNREADY, 0);
        pod["spec"]["containers"][0]["startupProbe"] = json!({"periodSeconds": 1, "failureThreshold": 300});
        if let Some(deadline) = deadline {
            pod["metadata"]["annotations"][trial::DEADLINE] = deadline.into();
        }

        let compared_at = (0..500).find(|second| {
            pod["status"]["containerStatuses"][0]["started"] = (*second >= started_at).into();
            node.observe(1, &pod) != ON_TRIAL
        });
        assert_eq!(compared_at, Some(expected));
    }
}

#[test]
fn failed_sandbox_is_blocked() {
    let mut node = Node { finding: Some(FindingKind::SandboxFailed("port in use".into())), ..Node::new() };
    node.after(0, "2", "ContainerCreating", 0);
    assert!(is_comparing(node.after(20, "2", "ContainerCreating", 0)));

    node.finding = None;
    assert_eq!(node.blame(), "port in use");
}
