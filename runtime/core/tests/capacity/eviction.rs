//! Node-pressure eviction (RES-09), eviction for exceeded limits, and garbage collection of terminal pods (TERM-09).

use husk_core::Input;
use husk_core::eviction::{PodUsage, Pressure, Shortage};
use husk_core::io::{Hook, Outcome};
use husk_core::node::NodeConfig;
use husk_core::quantity::Quantity;
use husk_core::scheduling::{Toleration, TolerationOperator};
use husk_core::spec::RestartPolicy::{Always, Never};
use husk_core::spec::{ContainerSpec, Handler, PodSpec, SYSTEM_CRITICAL_PRIORITY};
use husk_core::status::Phase;
use husk_core::time::Instant;

use crate::capacity::support::{
    limited, pending_message, pod_requesting, static_meta, unscheduled_reason, with_priority, world_with,
};
use crate::world::{OnSignal, Script, World, container, exits, pod, secs};

fn amount(text: &str) -> Quantity {
    Quantity::parse(text).expect("an amount")
}

/// Reports pressure with the given usage per pod. Each pod has one container, `a0`.
pub(crate) fn report_pressure(world: &mut World, pressure: Pressure, usage: &[(&str, &str)], grace_seconds: i64) {
    let shortage = shortage_with(usage, Some(grace_seconds), world.now);
    world.input(Input::Pressure { resource: pressure, shortage: Some(Box::new(shortage)) });
}

fn shortage_with(usage: &[(&str, &str)], grace_seconds: Option<i64>, as_of: Instant) -> Shortage {
    let usage = usage
        .iter()
        .map(|(uid, used)| PodUsage {
            pod: (*uid).into(),
            total: amount(used),
            containers: vec![("a0".into(), amount(used))],
        })
        .collect();
    let (threshold, available) = (amount("100Mi"), amount("50Mi"));
    Shortage { threshold, available, grace_seconds, as_of, usage }
}

pub(crate) fn pressure_ended(pressure: Pressure) -> Input {
    Input::Pressure { resource: pressure, shortage: None }
}

/// Returns the uids of the evicted pods.
fn evicted(world: &World) -> Vec<String> {
    let mut uids: Vec<String> = world.node.pods().map(ToString::to_string).collect();
    uids.retain(|uid| world.status_of(uid).reason == "Evicted");
    uids
}

// spec: RES-09
#[test]
fn evicts_one_at_a_time_best_effort_first() {
    let mut world = world_with(&[]);
    let both = [("cpu", "100m"), ("memory", "64Mi")];
    world.apply("guaranteed", "u1", limited(pod_requesting(&both)));
    world.apply("modest", "u2", pod_requesting(&[("memory", "64Mi")]));
    world.apply("greedy", "u3", pod_requesting(&[("memory", "32Mi")]));
    world.apply("careless", "u4", pod_requesting(&[]));
    world.run_until(1.0);
    let usage = [("u1", "60Mi"), ("u2", "60Mi"), ("u3", "90Mi"), ("u4", "70Mi")];
    let order = ["u4", "u3", "u1", "u2"];
    for count in 1..=order.len() {
        report_pressure(&mut world, Pressure::Memory, &usage, 0);
        world.run_for(10.0);
        let mut expected = order[..count].to_vec();
        expected.sort_unstable();
        assert_eq!(evicted(&world), expected, "one eviction per report");
    }
}

// spec: RES-09
#[test]
fn evicted_pod_fails_with_usage_in_message() {
    let mut world = world_with(&[]);
    world.script("a0", Script { on_signal: OnSignal::Ignores, ..Script::default() });
    world.apply("p", "u1", pod_requesting(&[("memory", "10Mi")]));
    world.run_until(5.0);
    report_pressure(&mut world, Pressure::Memory, &[("u1", "80Mi")], 0);
    assert_eq!(world.phase(), Phase::Running, "a container is still running");
    world.run_until(30.0);
    assert_eq!(world.kills("a0"), [7.0], "no grace period");
    let status = world.status();
    assert_eq!((status.phase, &*status.reason), (Phase::Failed, "Evicted"));
    let message = "The node was low on resource: memory. Threshold quantity: 100Mi, available: 50Mi. Container a0 was using \
                   80Mi, request is 10Mi, has larger consumption of memory. ";
    assert_eq!(status.message, message);
    let target = world.condition("DisruptionTarget");
    assert_eq!((&*target.reason, target.message.as_str()), ("TerminationByKubelet", message));
    assert_eq!(world.events("Evicted"), [message]);
    assert!(!world.is_gone(), "the object stays");
    world.run_until(1000.0);
    assert_eq!(world.starts("a0"), [0.0], "no restart, regardless of policy");
}

// spec: RES-09
#[test]
fn soft_eviction_grace_is_capped_by_pods_own() {
    for (offered, ends) in [(10, 15.0), (60, 35.0)] {
        let mut world = world_with(&[]);
        world.script("a0", Script { on_signal: OnSignal::Ignores, ..Script::default() });
        world.apply("p", "u1", pod_requesting(&[]));
        world.run_until(5.0);
        report_pressure(&mut world, Pressure::Memory, &[("u1", "80Mi")], offered);
        world.run_until(100.0);
        assert_eq!(world.kills("a0"), [ends]);
    }
}

// spec: RES-09
#[test]
fn edge_30_critical_and_static_pods_are_never_evicted() {
    let mut world = world_with(&[]);
    world.apply("p", "u1", with_priority(SYSTEM_CRITICAL_PRIORITY, pod_requesting(&[])));
    world.apply_as(static_meta("q", "u2"), pod_requesting(&[]));
    world.run_until(1.0);
    for pressure in [Pressure::Memory, Pressure::Disk, Pressure::Pid] {
        report_pressure(&mut world, pressure, &[("u1", "900Mi"), ("u2", "900Mi")], 0);
    }
    world.run_until(100.0);
    assert!(["u1", "u2"].iter().all(|uid| world.status_of(uid).phase == Phase::Running));
}

// spec: RES-09
#[test]
fn pressure_restricts_admission() {
    let mut world = world_with(&[]);
    let tolerant = {
        let mut spec = pod_requesting(&[]);
        let key = "node.kubernetes.io/memory-pressure".into();
        let operator = TolerationOperator::Exists;
        spec.placement.tolerations = vec![Toleration { key, operator, ..Toleration::default() }];
        spec
    };
    report_pressure(&mut world, Pressure::Memory, &[], 0);
    world.apply("p", "u1", pod_requesting(&[]));
    world.apply("q", "u2", pod_requesting(&[("memory", "1Mi")]));
    world.apply("r", "u3", tolerant);
    let taint = "0/1 nodes are available: 1 node(s) had untolerated taint {node.kubernetes.io/memory-pressure: }.";
    assert_eq!(pending_message(&world, "u1"), taint);
    assert_eq!((unscheduled_reason(&world, "u2"), unscheduled_reason(&world, "u3")), (None, None));

    world.input(pressure_ended(Pressure::Memory));
    assert_eq!(unscheduled_reason(&world, "u1"), None);
    report_pressure(&mut world, Pressure::Disk, &[], 0);
    world.apply("s", "u4", pod_requesting(&[("memory", "1Mi")]));
    world.apply("t", "u5", with_priority(SYSTEM_CRITICAL_PRIORITY, pod_requesting(&[])));
    assert!(pending_message(&world, "u4").contains("disk-pressure"));
    assert_eq!(unscheduled_reason(&world, "u5"), None, "critical pods are admitted under any pressure");
}

// spec: RES-09
#[test]
fn edge_19_eviction_shortens_long_grace_period() {
    let mut world = world_with(&[]);
    world.script("a0", Script { on_signal: OnSignal::Ignores, ..Script::default() });
    world.apply("p", "u1", PodSpec { termination_grace_period_seconds: Some(3600), ..pod_requesting(&[]) });
    world.run_until(1.0);
    world.delete(None);
    world.run_until(10.0);
    world.without_replica();
    world.input(Input::Shutdown { grace: secs(20), critical: secs(5) });
    world.run_until(100.0);
    assert_eq!(world.kills("a0"), [25.0]);
}

#[test]
fn limit_eviction_is_not_a_disruption() {
    let mut world = world_with(&[]);
    world.apply("p", "u1", pod_requesting(&[]));
    world.run_until(1.0);
    let message = "Usage of EmptyDir volume \"cache\" exceeds the limit \"1Mi\". ";
    world.input(Input::LimitExceeded { pod: "u1".into(), message: message.into() });
    world.run_until(10.0);
    let status = world.status();
    assert_eq!((status.phase, &*status.reason, status.message.as_str()), (Phase::Failed, "Evicted", message));
    assert_eq!((world.terminated("a0").exit_code, &*world.terminated("a0").reason), (143, "Error"));
    assert!(world.condition_of("u1", "DisruptionTarget").is_none());
}

#[test]
fn limit_eviction_skips_pre_stop_hook() {
    let mut world = world_with(&[]);
    let a0 = ContainerSpec { pre_stop: Some(Handler::Exec), ..container("a0") };
    world.script("a0", Script { on_signal: OnSignal::Ignores, ..Script::default() });
    world.apply("p", "u1", pod(Always, vec![], vec![a0]));
    world.run_until(1.0);
    world.input(Input::LimitExceeded { pod: "u1".into(), message: "too much".into() });
    world.run_until(10.0);
    assert!(world.hooks("a0", Hook::PreStop).is_empty());
    assert_eq!((world.signals("a0"), world.kills("a0")), (vec![1.0], vec![3.0]));
}

// spec: TERM-09
#[test]
fn gc_removes_evicted_pods_first_then_oldest() {
    let config = NodeConfig { terminated_pod_gc_threshold: 2, ..NodeConfig::default() };
    let mut world = World::empty(config, &[]);
    world.script("a0", exits(1, 0));
    let run_once_spec = PodSpec { restart_policy: Never, ..pod_requesting(&[]) };
    world.apply("p", "u1", run_once_spec.clone());
    world.apply("q", "u2", run_once_spec.clone());
    world.run_until(10.0);
    assert!(world.gone.is_empty(), "exactly at the threshold");
    world.script("a0", Script { on_signal: OnSignal::Ends(secs(0), Outcome::Code(0)), ..Script::default() });
    world.apply("r", "u3", run_once_spec.clone());
    world.run_until(11.0);
    report_pressure(&mut world, Pressure::Memory, &[("u3", "80Mi")], 0);
    world.input(pressure_ended(Pressure::Memory));
    world.run_until(20.0);
    assert_eq!(world.gone.iter().map(ToString::to_string).collect::<Vec<_>>(), ["u3"]);
    world.script("a0", exits(1, 3));
    world.apply("s", "u4", run_once_spec);
    world.run_until(30.0);
    assert_eq!(world.gone.iter().map(ToString::to_string).collect::<Vec<_>>(), ["u1", "u3"]);
}
