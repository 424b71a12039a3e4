//! Trials in virtual time.

mod model;

use std::sync::Arc;

use husk_api::internal::trial::{self, KEPT_OBJECTS, TRIAL};
use husk_api::internal::view;
use husk_apiserver::internal::Object;
use husk_apiserver::{Memory, Objects, SECRETS, Scope};
use husk_core::spec::ProbeKind;
use husk_engine::internal::WorkReport;
use husk_node::internal::{Finding, FindingKind};
use serde_json::{Value, json};

use super::decision::{MAX_STARTS, Outcome, Progress, Sample};
use super::kept::{self, Live};
use super::observation::Observation;
use super::record;

const READY: &str = "ready";
const UNREADY: &str = "unready";
const CRASHED: &str = "CrashLoopBackOff";

fn pod(version: &str, state: &str, restarts: u64) -> Value {
    let is_ready = state == READY;
    let state = match state {
        READY | UNREADY => json!({"running": {}}),
        reason => json!({"waiting": {"reason": reason}}),
    };

    json!({
        "metadata": {
            "uid": version, "labels": {"controller-revision-hash": version}, "annotations": {TRIAL: "true"},
        },
        "spec": {},
        "status": {
            "conditions": [{"type": "Ready", "status": if is_ready { "True" } else { "False" }}],
            "containerStatuses": [{"name": "c", "ready": is_ready, "restartCount": restarts, "state": state}],
        },
    })
}

fn finding(container: &str, kind: FindingKind) -> Finding {
    Finding { pod: "".into(), container: container.into(), kind }
}

fn report(working: u32, failing: u32) -> FindingKind {
    FindingKind::Report(WorkReport { working, failing, cause: "timeout".into(), duties: Vec::new() })
}

/// A node on which version `1` is committed.
struct Node {
    record: Value,
    progress: Progress,
    seconds: u64,
    /// The version of the pod's Secret.
    secret: &'static str,
    mounted: &'static [&'static str],
    findings: Vec<Finding>,
}

impl Node {
    fn new() -> Self {
        let mut node = Self {
            record: json!({}),
            progress: Progress::default(),
            seconds: 0,
            secret: "a",
            mounted: &[],
            findings: Vec::new(),
        };
        assert_eq!(node.after(0, "1", READY, 0), Outcome::OnTrial);
        assert_eq!(node.after(60, "1", READY, 0), Outcome::Committed);
        node
    }

    fn after(&mut self, seconds: u64, version: &str, state: &str, restarts: u64) -> Outcome {
        self.observe(seconds, &pod(version, state, restarts))
    }

    fn observe(&mut self, seconds: u64, pod: &Value) -> Outcome {
        self.seconds += seconds;
        let now = self.seconds * 1000;
        let live = json!({"objects": {"secrets/s": self.secret}, "images": {}});

        let seen = Observation::new(pod, &self.findings, &self.record);
        let sample = Sample { pod, seen: &seen, live: &live, mounted: self.mounted };
        let outcome = self.progress.observe(&mut self.record, sample, now);
        assert!(self.progress.next_wake_ms().is_none_or(|wake| wake > now), "the loop would spin");
        outcome
    }

    /// Observes the restored pod for a time, and returns whether the failed version gets another trial.
    fn is_retried_within(&mut self, seconds: u64, state: &str) -> bool {
        let mut restored = record::restored(&self.record);
        restored["status"] = pod("1", state, 0)["status"].take();
        let seen = Observation::new(&restored, &self.findings, &self.record);

        let end = self.seconds + seconds;
        while self.seconds < end && record::is_reverted(&self.record) {
            self.progress.observe_good(&mut self.record, &restored, &seen, self.seconds * 1000);
            self.seconds = self.progress.next_wake_ms().map_or(end, |wake| end.min(wake / 1000));
        }
        !record::is_reverted(&self.record)
    }

    fn find(&mut self, kind: FindingKind) {
        self.findings = vec![finding("c", kind)];
    }

    fn cut_power(&mut self) {
        self.progress = Progress::default();
    }

    /// Returns the version and the Secret of the pod that a failure would restore.
    fn fallback(&self) -> String {
        let pod = record::restored(&self.record);
        let pinned = record::pinned(view::meta(&pod)).expect("a pin");
        format!("{}{}", trial::version(view::meta(&pod)), pinned["objects"]["secrets/s"].as_str().expect("a version"))
    }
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
        assert_eq!(node.after(1, version, first, 0), Outcome::OnTrial);
        assert_eq!(node.after(seconds - 1, version, first, 0), Outcome::OnTrial);
        assert!(matches!(node.after(1, version, last, restarts), Outcome::Reverted(_)), "{version}");

        assert!(trial::is_rejected(&node.record, view::meta(&pod(version, READY, 0))));
        assert_eq!(node.record["failed"]["unprepared"] == true, version >= "5");
        assert_eq!(node.fallback(), "1a");
    }

    node.after(1, "7", READY, 0);
    assert_eq!(node.after(60, "7", READY, 0), Outcome::Committed);
    assert_eq!((node.fallback(), record::is_reverted(&node.record)), ("7b".into(), false));
}

#[test]
fn power_cut_at_any_time_restarts_the_trial() {
    for cut in 0..60 {
        let mut node = Node::new();
        node.after(0, "2", READY, 0);
        node.after(cut, "2", READY, 0);
        node.cut_power();

        assert_eq!(node.after(1000, "2", READY, 1), Outcome::OnTrial);
        assert_eq!((node.after(59, "2", READY, 1), node.fallback()), (Outcome::OnTrial, "1a".into()));
        assert_eq!(node.after(1, "2", READY, 1), Outcome::Committed);
    }
}

#[test]
fn version_that_crashes_the_node_is_reverted() {
    let mut node = Node::new();
    for start in 0..MAX_STARTS {
        assert_eq!(node.after(5, "2", READY, start.into()), Outcome::OnTrial);
        node.cut_power();
    }
    assert!(matches!(node.after(5, "2", READY, 9), Outcome::Reverted(_)));
}

#[test]
fn committed_version_is_never_reverted_or_written() {
    let mut node = Node::new();
    let before = node.record.clone();

    for restarts in 0..20 {
        assert_eq!(node.after(300, "1", CRASHED, restarts), Outcome::Committed);
        node.cut_power();
    }
    assert_eq!(node.record, before);
}

#[test]
fn changed_secret_is_on_trial_from_the_next_start() {
    let mut node = Node::new();
    node.secret = "b";
    assert_eq!((node.after(9000, "1", READY, 0), node.fallback()), (Outcome::Committed, "1a".into()));

    node.cut_power();
    node.after(1, "1", "CreateContainerConfigError", 0);
    assert!(matches!(node.after(20, "1", "CreateContainerConfigError", 0), Outcome::Reverted(_)));
    assert_eq!(node.fallback(), "1a");

    // The earlier credentials are revoked.
    assert!(!node.is_retried_within(60, READY));
    assert!(!node.is_retried_within(60, CRASHED));
    assert!(node.is_retried_within(600, CRASHED));

    node.secret = "c";
    node.after(1, "1", READY, 0);
    assert_eq!((node.after(60, "1", READY, 0), node.fallback()), (Outcome::Committed, "1c".into()));
}

#[test]
fn pod_without_a_trial_keeps_the_configuration_of_its_start() {
    let mut node = Node::new();
    for (version, state) in [("2", READY), ("3", UNREADY)] {
        let mut pod = pod(version, state, 0);
        pod["metadata"]["annotations"] = json!({});
        for secret in [version, "later"] {
            node.secret = secret;
            node.observe(1, &pod);
        }
        assert_eq!(record::pin_for(&node.record, view::meta(&pod)).expect("a pin")["objects"]["secrets/s"], version);
    }
}

#[test]
fn failed_first_version_is_no_fallback() {
    let mut node = Node { record: json!({}), ..Node::new() };
    node.after(0, "2", READY, 0);
    assert!(matches!(node.after(10, "2", CRASHED, 2), Outcome::Failed(_)));

    node.after(0, "3", UNREADY, 0);
    assert!(matches!(node.after(120, "3", UNREADY, 0), Outcome::Failed(_)));
    node.after(1, "3", READY, 0);
    assert_eq!(node.after(60, "3", READY, 0), Outcome::Committed);
}

#[test]
fn remaining_old_pod_is_not_a_new_version() {
    let mut node = Node::new();
    let pods = ["2", "1"].map(|version| Object::from_value(&pod(version, READY, 0)));

    for _ in 0..3 {
        assert_eq!(node.progress.subject(&node.record, &pods).map(Object::uid), Some("2"));
        node.after(60, "2", READY, 0);
    }
}

#[test]
fn retries_of_a_version_are_limited() {
    let mut node = Node::new();
    let retries = [(); 4].map(|()| {
        node.after(0, "2", READY, 0);
        node.after(10, "2", CRASHED, 2);
        record::retry(&mut node.record)
    });
    assert_eq!(retries, [true, true, true, false]);
}

#[test]
fn version_must_do_what_its_predecessor_did() {
    let reverted = |cause: &str| Outcome::Reverted(format!("container c {cause}"));
    for (before, after, expected) in [
        (report(3, 0), Some(report(2, 1)), reverted("reports 2/3 working: timeout")),
        (report(3, 0), None, reverted("has not logged husk.dev/working, as its predecessor did")),
        (report(3, 0), Some(report(2, 0)), Outcome::Committed),
        (report(2, 1), Some(report(0, 1)), reverted("reports 0/1 working: timeout")),
        (
            report(0, 3),
            Some(report(0, 3)),
            Outcome::Waiting("waiting: container c reports 0/3 working: timeout".into()),
        ),
    ] {
        let mut node = Node::new();
        node.find(report(3, 0));
        node.after(0, "2", READY, 0);
        node.after(60, "2", READY, 0);
        node.find(before);
        node.after(1, "2", READY, 0);

        node.findings = Vec::from_iter(after.map(|kind| finding("c", kind)));
        node.after(1, "3", READY, 0);
        node.cut_power();
        node.after(1, "3", READY, 1);
        assert_eq!(node.after(120, "3", READY, 1), expected);
    }
}

#[test]
fn outage_during_a_trial_repeats_it_three_times() {
    let mut node = Node::new();
    let retries = [(); 4].map(|()| {
        node.find(report(0, 1));
        node.after(0, "2", READY, 0);
        node.after(120, "2", READY, 0);
        assert!(!node.is_retried_within(60, READY));
        assert!(trial::cause(&node.record).starts_with(trial::WAITING));

        node.find(report(1, 0));
        node.is_retried_within(20, READY)
    });
    assert_eq!(retries, [true, true, true, false]);
    assert!(!trial::cause(&node.record).starts_with(trial::WAITING));
}

#[test]
fn nothing_commits_while_a_probe_fails() {
    for kind in [
        FindingKind::Unprobed,
        FindingKind::ProbeFailed(ProbeKind::Liveness),
        FindingKind::ProbeFailed(ProbeKind::Readiness),
    ] {
        let mut node = Node::new();
        node.find(kind);
        node.after(0, "2", READY, 0);
        assert_eq!(node.after(300, "2", READY, 0), Outcome::OnTrial);

        node.findings.clear();
        assert_eq!(node.after(1, "2", READY, 0), Outcome::Committed);
    }
}

#[test]
fn default_deadline_follows_the_startup_probe() {
    for (started_at, deadline, expected) in
        [(1, None, 121), (150, None, 270), (9000, None, 420), (150, Some("90s"), 90)]
    {
        let mut node = Node::new();
        let mut pod = pod("2", UNREADY, 0);
        pod["spec"]["containers"] = json!([{"startupProbe": {"periodSeconds": 1, "failureThreshold": 300}}]);
        if let Some(deadline) = deadline {
            pod["metadata"]["annotations"][trial::DEADLINE] = deadline.into();
        }

        let reverted_at = (0..500).find(|second| {
            pod["status"]["containerStatuses"][0]["started"] = (*second >= started_at).into();
            node.observe(1, &pod) != Outcome::OnTrial
        });
        assert_eq!(reverted_at, Some(expected));
    }
}

#[test]
fn failed_sandbox_is_blocked() {
    let mut node = Node::new();
    node.find(FindingKind::SandboxFailed("port in use".into()));
    node.after(0, "2", "ContainerCreating", 0);

    assert_eq!(node.after(20, "2", "ContainerCreating", 0), Outcome::Reverted("port in use".into()));
    assert!(node.record["failed"]["unprepared"].is_null());
}

/// Returns a node that has committed an edit of the mounted Secret without a restart.
fn edited() -> Node {
    let mut node = Node { mounted: &["secrets/s"], secret: "b", ..Node::new() };
    assert_eq!((node.after(1, "1", READY, 0), node.fallback()), (Outcome::OnTrial, "1a".into()));
    assert_eq!((node.after(60, "1", READY, 0), node.fallback()), (Outcome::Committed, "1b".into()));
    node
}

#[test]
fn edit_that_is_read_late_is_still_reverted() {
    for (state, restarts) in [(CRASHED, 1), (UNREADY, 0)] {
        let mut node = edited();
        node.after(9000, "1", state, restarts);
        assert!(matches!(node.after(120, "1", state, restarts), Outcome::Reverted(_)));
        assert_eq!(node.fallback(), "1a");
    }
}

#[test]
fn secret_of_a_working_container_stays() {
    let mut node = edited();
    let mut pod = pod("1", UNREADY, 0);
    pod["spec"]["volumes"] = json!([{"name": "v", "secret": {"secretName": "s"}}]);
    pod["spec"]["initContainers"] = json!([{"name": "bridge", "volumeMounts": [{"name": "v"}]}]);

    for _ in 0..3 {
        assert_eq!((node.observe(900, &pod), node.fallback()), (Outcome::Committed, "1b".into()));
    }
}

#[test]
fn partial_outage_delays_one_commit() {
    let mut node = Node::new();
    node.find(report(2, 1));
    for (old, new, minutes) in [("1", "2", 11), ("2", "3", 1)] {
        node.after(0, old, READY, 0);
        assert_eq!((0..20).find(|_| node.after(60, new, READY, 0) == Outcome::Committed), Some(minutes));
    }
}

#[test]
fn blamed_version_gets_three_turns_in_later_outages() {
    let mut node = Node::new();
    let turns = [(); 4].map(|()| {
        node.after(0, "2", READY, 0);
        node.after(600, "2", CRASHED, 2);
        assert!(record::is_reverted(&node.record));
        if node.record["failed"]["turns"].is_null() {
            assert!(!node.is_retried_within(60, READY));
        }
        node.is_retried_within(90_000, CRASHED)
    });
    assert_eq!(turns, [true, true, true, false]);
}

#[test]
fn edit_is_final_after_a_good_start() {
    let mut node = edited();
    for state in [READY, READY, CRASHED, CRASHED] {
        assert_eq!((node.after(900, "1", state, 1), node.fallback()), (Outcome::Committed, "1b".into()));
    }
}

#[test]
fn restored_pod_drops_an_edit_with_which_it_cannot_start() {
    let mut node = edited();
    node.after(0, "2", READY, 0);
    node.after(10, "2", CRASHED, 2);
    assert_eq!(node.fallback(), "1b");

    node.is_retried_within(130, CRASHED);
    assert_eq!(node.fallback(), "1a");
    assert!(!node.is_retried_within(60, READY));
}

#[tokio::test]
async fn only_new_data_makes_a_new_version() {
    let objects = Objects::new(Arc::new(Memory::new(16)));
    let key = SECRETS.key("plant", "s");
    let pod = json!({"metadata": {"namespace": "plant"}, "spec": {"volumes": [{"secret": {"secretName": "s"}}]}});
    let mut record = Value::Null;

    for (value, is_new) in [("1", true), ("1", false), ("2", true)] {
        objects.remove(&key, "u").await.unwrap();
        objects.insert(&key, json!({"metadata": {"uid": "u"}, "data": {"a": value}})).await.unwrap();
        let live = Live::read(&objects, &pod, &record).await.unwrap();

        let kept = &mut record["good"]["kept"];
        assert_eq!(std::mem::replace(&mut kept["objects"], live.ids()) != live.ids(), is_new);
        live.store(&objects, kept).await.unwrap();

        let mut used = Default::default();
        kept::mark(kept, &mut used);
        kept::sweep(&objects, &used).await.unwrap();
        let stored = objects.read_all(&Scope { resource: KEPT_OBJECTS.into(), namespace: None }).await.unwrap();
        assert_eq!(Vec::from_iter(stored.iter().map(|it| it.field("data").to_value())), [json!({"a": value})]);
    }
}
