//! Involuntary termination: eviction, taints and shutdown (COND-06, DISR-04, DISR-05, TERM-10).

use husk_core::Input;
use husk_core::admission::NodeState;
use husk_core::disruption::Disruption;
use husk_core::io::Outcome;
use husk_core::scheduling::{Taint, Toleration, TolerationOperator};
use husk_core::spec::RestartPolicy::Never;
use husk_core::spec::{PodSpec, SYSTEM_CRITICAL_PRIORITY};
use husk_core::status::{ConditionStatus, Phase};

use crate::capacity::support::{
    node, pending_message, pod_requesting, set_node_state, static_meta, unscheduled_reason, with_priority, world_with,
};
use crate::world::{OnSignal, Script, World, exits, secs};

fn ignores_signal() -> Script {
    Script { on_signal: OnSignal::Ignores, ..Script::default() }
}

fn evict(disruption: Disruption, grace_seconds: Option<i64>) -> Input {
    Input::Evict { pod: "u1".into(), disruption, grace_seconds }
}

// spec: DISR-04
#[test]
fn evicted_pod_gets_its_grace_period() {
    for (requested, killed) in [(None, 35.0), (Some(3), 8.0)] {
        let mut world = world_with(&[]);
        world.script("a0", ignores_signal());
        world.apply("p", "u1", pod_requesting(&[]));
        world.run_until(5.0);
        world.input(evict(Disruption::EvictionByEvictionApi, requested));
        world.run_until(6.0);
        let target = world.condition("DisruptionTarget");
        assert_eq!((target.status, &*target.reason), (ConditionStatus::True, "EvictionByEvictionAPI"));
        assert_eq!(target.message, "Eviction API: evicting");
        assert!(world.node.deletion(&"u1".into()).is_some());
        world.run_until(60.0);
        assert_eq!((world.signals("a0"), world.kills("a0")), (vec![5.0], vec![killed]));
        assert!(world.is_gone());
    }
}

// spec: COND-06
#[test]
fn disruption_target_reports_the_cause() {
    for (disruption, reason) in [
        (Disruption::PreemptionByScheduler, "PreemptionByScheduler"),
        (Disruption::DeletionByTaintManager, "DeletionByTaintManager"),
        (Disruption::EvictionByEvictionApi, "EvictionByEvictionAPI"),
        (Disruption::DeletionByPodGc, "DeletionByPodGC"),
        (Disruption::TerminationByKubelet, "TerminationByKubelet"),
    ] {
        let mut world = world_with(&[]);
        world.script("a0", ignores_signal());
        world.apply("p", "u1", pod_requesting(&[]));
        world.run_until(1.0);
        world.input(evict(disruption, None));
        world.run_until(40.0);
        let reasons = world.statuses.iter().filter_map(|(_, status)| {
            let target = status.conditions.iter().find(|condition| condition.kind == "DisruptionTarget")?;
            Some(target.reason.to_string())
        });
        let reasons: Vec<String> = reasons.collect();
        assert!(!reasons.is_empty() && reasons.iter().all(|found| found == reason), "{reasons:?}");
    }
}

// spec: COND-06
#[test]
fn self_terminated_pod_is_not_a_disruption_target() {
    let mut world = world_with(&[]);
    world.script("a0", exits(1, 1));
    world.apply("p", "u1", PodSpec { restart_policy: Never, ..pod_requesting(&[]) });
    world.apply("q", "u2", PodSpec { active_deadline_seconds: Some(2), ..pod_requesting(&[]) });
    world.run_until(10.0);
    world.input(evict(Disruption::EvictionByEvictionApi, None));
    assert!(world.statuses.iter().all(|(_, s)| s.conditions.iter().all(|c| c.kind != "DisruptionTarget")));
    assert!(world.condition_of("u2", "DisruptionTarget").is_none());
    assert!(world.is_gone());
}

fn tainted(effect: &str) -> NodeState {
    let taint = Taint { key: "gas".into(), value: "leak".into(), effect: effect.into() };
    NodeState { taints: vec![taint], ..node(&[]) }
}

fn tolerating(effect: &str, seconds: Option<i64>) -> PodSpec {
    let mut spec = pod_requesting(&[]);
    let (key, operator, effect) = ("gas".into(), TolerationOperator::Exists, effect.into());
    spec.placement.tolerations = vec![Toleration { key, operator, effect, seconds, ..Toleration::default() }];
    spec
}

// spec: DISR-05
#[test]
fn no_schedule_blocks_new_pods() {
    let mut world = world_with(&[]);
    world.apply("p", "u1", pod_requesting(&[]));
    set_node_state(&mut world, tainted("NoSchedule"));
    world.apply("q", "u2", pod_requesting(&[]));
    world.apply("r", "u3", tolerating("NoSchedule", None));
    world.run_until(10.0);
    assert_eq!(world.status_of("u1").phase, Phase::Running, "admitted pods keep running");
    assert_eq!(pending_message(&world, "u2"), "0/1 nodes are available: 1 node(s) had untolerated taint {gas: leak}.");
    assert_eq!(world.status_of("u3").phase, Phase::Running);
    set_node_state(&mut world, tainted("PreferNoSchedule"));
    assert_eq!(unscheduled_reason(&world, "u2"), None);
}

// spec: DISR-05
#[test]
fn no_execute_evicts_when_toleration_expires() {
    let mut world = world_with(&[]);
    world.apply("p", "u1", pod_requesting(&[]));
    world.apply("q", "u2", tolerating("NoExecute", Some(60)));
    world.apply("r", "u3", tolerating("", None));
    world.apply_as(static_meta("s", "u4"), pod_requesting(&[]));
    world.run_until(10.0);
    set_node_state(&mut world, tainted("NoExecute"));
    world.run_until(69.0);
    let gone = |world: &World| world.gone.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(gone(&world), ["u1"]);
    assert_eq!(world.events("TaintManagerEviction"), ["Marking for deletion Pod d/p"]);
    let target = world.statuses.iter().flat_map(|(_, s)| &s.conditions).find(|c| c.kind == "DisruptionTarget");
    let target = target.expect("DisruptionTarget is set");
    assert_eq!(&*target.reason, "DeletionByTaintManager");
    assert_eq!(target.message, "Taint manager: deleting due to NoExecute taint");
    world.run_until(1000.0);
    assert_eq!(gone(&world), ["u1", "u2"], "60 s after the taint was added");
    assert!(["u3", "u4"].iter().all(|uid| world.status_of(uid).phase == Phase::Running));
}

// spec: DISR-05
#[test]
fn removing_taint_cancels_eviction() {
    let mut world = world_with(&[]);
    world.apply("p", "u1", tolerating("NoExecute", Some(60)));
    set_node_state(&mut world, tainted("NoExecute"));
    world.run_until(40.0);
    set_node_state(&mut world, node(&[]));
    assert_eq!(world.events("TaintManagerEviction"), ["Cancelling deletion of Pod d/p"]);
    world.run_until(100.0);
    set_node_state(&mut world, tainted("NoExecute"));
    world.run_until(159.0);
    assert_eq!(world.phase(), Phase::Running, "it counts from the new taint");
    world.run_until(170.0);
    assert!(world.is_gone());
}

// spec: TERM-10
#[test]
fn shutdown_terminates_critical_pods_last() {
    let mut world = world_with(&[]);
    world.script("a0", ignores_signal());
    world.apply("p", "u1", pod_requesting(&[]));
    world.apply("q", "u2", with_priority(SYSTEM_CRITICAL_PRIORITY, pod_requesting(&[])));
    world.apply(
        "r",
        "u3",
        with_priority(5, PodSpec { termination_grace_period_seconds: Some(3), ..pod_requesting(&[]) }),
    );
    world.run_until(10.0);
    world.without_replica();
    world.input(Input::Shutdown { grace: secs(30), critical: secs(10) });
    world.apply("s", "u4", pod_requesting(&[]));
    world.apply_as(static_meta("t", "u5"), pod_requesting(&[]));
    assert!(unscheduled_reason(&world, "u4").is_some(), "no new pod is admitted");
    let refused = world.status_of("u5");
    assert_eq!((refused.phase, &*refused.reason), (Phase::Failed, "NodeShutdown"));
    assert_eq!(refused.message, "Pod was rejected: Pod was rejected as the node is shutting down.");
    world.run_until(29.0);
    assert_eq!(world.status_of("u3").phase, Phase::Failed, "its own grace period is shorter");
    assert_eq!((world.status_of("u1").phase, world.status_of("u2").phase), (Phase::Running, Phase::Running));
    assert_eq!(world.signals("a0"), [10.0, 10.0]);
    world.run_until(60.0);
    assert_eq!(world.signals("a0"), [10.0, 10.0, 30.0], "the critical pod is signalled last");
    assert_eq!(world.kills("a0"), [13.0, 30.0, 40.0]);
    assert!(world.node.is_shut_down());
    for uid in ["u1", "u2", "u3"] {
        let status = world.status_of(uid);
        assert_eq!((status.phase, &*status.reason), (Phase::Failed, "Terminated"));
        assert_eq!(status.message, "Pod was terminated in response to imminent node shutdown.");
        let target = world.condition_of(uid, "DisruptionTarget").expect("a target");
        assert_eq!((&*target.reason, &target.message), ("TerminationByKubelet", &status.message));
    }
}

// spec: TERM-10
#[test]
fn clean_exit_during_a_shutdown_is_not_completed() {
    let mut world = world_with(&[]);
    world.script("a0", Script { on_signal: OnSignal::Ends(secs(1), Outcome::Code(0)), ..Script::default() });
    world.apply("p", "u1", PodSpec { restart_policy: Never, ..pod_requesting(&[]) });
    world.run_until(1.0);

    world.without_replica();
    world.input(Input::Shutdown { grace: secs(30), critical: secs(10) });
    world.run_until(5.0);

    let ended = world.terminated("a0");
    assert_eq!((world.status().phase, ended.exit_code, &*ended.reason), (Phase::Failed, 0, "Terminated"));
}

// spec: TERM-10
#[test]
fn shutdown_does_not_wait_for_stopped_pods() {
    let mut world = world_with(&[]);
    world.apply("p", "u1", pod_requesting(&[]));
    world.apply("q", "u2", with_priority(SYSTEM_CRITICAL_PRIORITY, pod_requesting(&[])));
    world.run_until(1.0);
    world.without_replica();
    world.input(Input::Shutdown { grace: secs(30), critical: secs(10) });
    world.run_until(2.0);
    assert!(world.node.is_shut_down(), "the pods exit immediately on the signal");
    assert_eq!(world.node.next_wake(), None);
}

// spec: TERM-10
#[test]
fn shutdown_advances_when_last_pod_is_removed() {
    let mut world = world_with(&[]);
    world.apply("p", "u1", pod_requesting(&[]));
    world.apply("q", "u2", with_priority(SYSTEM_CRITICAL_PRIORITY, pod_requesting(&[])));
    world.run_until(1.0);
    world.without_replica();
    world.input(Input::Shutdown { grace: secs(30), critical: secs(10) });
    // The pod object is removed in the same step in which its teardown finishes.
    world.input(Input::DeleteRequested { pod: "u1".into(), grace_seconds: None });
    world.run_until(2.0);
    assert!(world.gone.contains(&"u1".into()));
    assert_eq!(world.status_of("u2").phase, Phase::Failed, "the critical pod was terminated");
    assert!(world.node.is_shut_down());
}

// spec: TERM-10
#[test]
fn shutdown_sets_no_timer_for_empty_step() {
    let mut world = world_with(&[]);
    world.teardown_delay = secs(20);
    world.apply("p", "u1", pod_requesting(&[]));
    world.run_until(1.0);
    world.without_replica();
    let start = world.now;
    world.input(Input::Shutdown { grace: secs(5), critical: secs(2) });
    world.run_until(1.5);
    assert_eq!(world.node.next_wake(), Some(start + secs(5)), "no wake-up for the empty step at 3 s");
    world.run_until(5.9);
    assert!(!world.node.is_shut_down());
    world.run_until(6.0);
    assert!(world.node.is_shut_down(), "the grace period has expired");
}

// spec: TERM-10
#[test]
fn shutdown_sets_no_timer_for_terminating_pods() {
    let mut world = world_with(&[]);
    world.teardown_delay = secs(20);
    world.apply("p", "u1", pod_requesting(&[]));
    world.apply("q", "u2", with_priority(SYSTEM_CRITICAL_PRIORITY, pod_requesting(&[])));
    world.run_until(1.0);
    world.input(Input::DeleteRequested { pod: "u2".into(), grace_seconds: None });
    world.run_until(2.0);
    world.without_replica();
    let start = world.now;
    world.input(Input::Shutdown { grace: secs(5), critical: secs(2) });
    world.run_until(2.5);
    assert_eq!(world.node.next_wake(), Some(start + secs(5)), "the critical pod is already terminating");
    world.run_until(7.0);
    assert!(world.node.is_shut_down());
}
