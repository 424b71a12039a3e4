//! Trials in virtual time.

use std::sync::Arc;

use husk_api::internal::trial::{self, KEPT_OBJECTS, TRIAL};
use husk_api::internal::view;
use husk_apiserver::internal::Object;
use husk_apiserver::{Memory, Objects, SECRETS, Scope};
use serde_json::{Value, json};

use super::decision::{MAX_STARTS, Outcome, Progress, has_reverted_in_vain};
use super::kept::{self, Adoptions, Live};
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

/// A node on which version `1` is committed.
struct Node {
    record: Value,
    progress: Progress,
    seconds: u64,
    /// The version of the pod's Secret.
    secret: &'static str,
}

impl Node {
    fn new() -> Self {
        let mut node = Self { record: json!({}), progress: Progress::default(), seconds: 0, secret: "a" };
        assert_eq!(node.after(0, "1", READY, 0), Outcome::OnTrial);
        assert_eq!(node.after(60, "1", READY, 0), Outcome::Committed);
        node
    }

    fn after(&mut self, seconds: u64, version: &str, state: &str, restarts: u64) -> Outcome {
        self.seconds += seconds;
        let now = self.seconds * 1000;
        let pod = pod(version, state, restarts);
        let live = json!({"objects": {"secrets/s": self.secret}, "images": {}});

        let policy = trial::policy(view::meta(&pod)).expect("a policy");
        let outcome = self.progress.observe(&mut self.record, &pod, &live, policy, now);
        assert!(self.progress.next_wake_ms().is_none_or(|wake| wake > now), "the loop would spin");
        outcome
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

    for (state, restarts, expected) in [(READY, 9, false), (CRASHED, 1, false), (CRASHED, 5, true)] {
        let mut restored = record::restored(&node.record);
        restored["status"] = pod("1", state, restarts)["status"].take();
        assert_eq!(has_reverted_in_vain(&node.record, &[Object::from_value(&restored)]), expected);
    }

    node.secret = "c";
    node.after(1, "1", UNREADY, 0);
    assert_eq!(node.after(9000, "1", UNREADY, 0), Outcome::OnTrial);
    node.after(1, "1", READY, 0);
    assert_eq!((node.after(60, "1", READY, 0), node.fallback()), (Outcome::Committed, "1c".into()));
}

#[test]
fn pod_without_a_trial_keeps_the_configuration_of_its_start() {
    let mut node = Node::new();
    for (version, state) in [("2", READY), ("3", UNREADY)] {
        let pod = pod(version, state, 0);
        let [first, later] = [version, "later"].map(|id| json!({"objects": {"secrets/s": id}}));

        node.progress.accept(&mut node.record, &pod, &first);
        node.progress.accept(&mut node.record, &pod, &later);
        assert_eq!(record::started_with(&node.record, view::meta(&pod)), Some(first));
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

#[tokio::test]
async fn mounted_secret_is_adopted_unless_it_loses_a_key() {
    let objects = Objects::new(Arc::new(Memory::new(16)));
    let key = SECRETS.key("plant", "s");
    let pod = json!({"metadata": {"namespace": "plant"}, "spec": {"volumes": [{"secret": {"secretName": "s"}}]}});
    let mut kept = Value::Null;

    for (data, expected) in [(json!({"a": "1"}), "1"), (json!({"a": "2"}), "2"), (json!({"b": "3"}), "2")] {
        objects.remove(&key, "u").await.unwrap();
        objects.insert(&key, json!({"metadata": {"uid": "u"}, "data": data})).await.unwrap();
        let live = Live::read(&objects, &pod).await.unwrap();

        let pending = live.adopt(&objects, &mut kept, &Adoptions::new(), 0).await.unwrap();
        assert_ne!(kept["objects"], live.ids());
        live.adopt(&objects, &mut kept, &pending, 600_000).await.unwrap();
        live.store(&objects, &kept).await.unwrap();

        let mut used = Default::default();
        kept::mark(&kept, &mut used);
        kept::sweep(&objects, &used).await.unwrap();
        let stored = objects.read_all(&Scope { resource: KEPT_OBJECTS.into(), namespace: None }).await.unwrap();
        assert_eq!(Vec::from_iter(stored.iter().map(|it| it.field("data").to_value())), [json!({"a": expected})]);
    }
}
