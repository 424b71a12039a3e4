//! Admission of pods that the scheduler of a cluster has bound to the node (RES-14).

use husk_core::Action;
use husk_core::admission::NodeState;
use husk_core::host_ports::HostPort;
use husk_core::reasons::IMAGE_REFUSED;
use husk_core::scheduling::Taint;
use husk_core::spec::{PodSpec, SYSTEM_CRITICAL_PRIORITY};
use husk_core::status::Phase;

use crate::capacity::support::{node, pod_requesting, set_node_state, with_priority, world_with};
use crate::world::{OnSignal, Script, World};

fn world() -> World {
    let mut world = world_with(&[("cpu", "1")]);
    world.without_replica();
    world.script("a0", Script { on_signal: OnSignal::Ignores, ..Script::default() });
    world
}

fn bind(world: &mut World, uid: &str, spec: PodSpec) {
    world.node.set_bound(&uid.into(), true);
    world.apply(uid, uid, spec);
    world.run_for(1.0);
}

fn whole_cpu() -> PodSpec {
    pod_requesting(&[("cpu", "1")])
}

#[test]
fn bound_pod_that_does_not_fit_is_rejected() {
    let mut world = world();
    world.apply("local", "u1", whole_cpu());
    bind(&mut world, "u2", with_priority(1000, whole_cpu()));
    let status = world.status_of("u2");
    assert_eq!((status.phase, &*status.reason), (Phase::Failed, "OutOfcpu"));
    assert_eq!(world.running_of("u1"), 1);
}

#[test]
fn bound_pod_awaits_terminating_pods() {
    let mut world = world();
    bind(&mut world, "u1", whole_cpu());
    world.delete(Some(5));
    bind(&mut world, "u2", whole_cpu());
    assert_eq!(world.status_of("u2").phase, Phase::Pending);
    world.run_for(10.0);
    assert_eq!(world.status_of("u2").phase, Phase::Running);
}

#[test]
fn only_critical_pods_preempt_a_bound_pod() {
    let mut world = world();
    bind(&mut world, "u1", whole_cpu());
    world.apply("local", "u2", with_priority(1000, whole_cpu()));
    world.run_for(60.0);
    assert_eq!((world.running_of("u1"), world.running_of("u2")), (1, 0));
    bind(&mut world, "u3", with_priority(SYSTEM_CRITICAL_PRIORITY, whole_cpu()));
    world.run_for(60.0);
    assert_eq!((world.running_of("u1"), world.running_of("u3")), (0, 1));
}

#[test]
fn local_taints_do_not_affect_bound_pods() {
    let mut world = world();
    bind(&mut world, "u1", pod_requesting(&[]));
    let taint = Taint { key: "k".into(), value: String::new(), effect: "NoExecute".into() };
    set_node_state(&mut world, NodeState { taints: vec![taint], cordoned: true, ..node(&[]) });
    bind(&mut world, "u2", pod_requesting(&[]));
    world.run_for(600.0);
    assert_eq!((world.running_of("u1"), world.running_of("u2")), (1, 1));
}

#[test]
fn bound_pod_with_a_used_host_port_is_rejected() {
    let mut world = world();
    for uid in ["u1", "u2"] {
        world.node.set_host_ports(&uid.into(), vec![HostPort { protocol: "TCP".into(), ip: None, port: 80 }]);
        bind(&mut world, uid, pod_requesting(&[]));
    }
    assert_eq!((world.running_of("u1"), &*world.status_of("u2").reason), (1, "NodePorts"));
}

#[test]
fn bound_pod_awaits_the_port_of_a_local_pod() {
    let mut world = world();
    for uid in ["u1", "u2"] {
        world.node.set_host_ports(&uid.into(), vec![HostPort { protocol: "TCP".into(), ip: None, port: 80 }]);
    }
    world.apply("local", "u1", pod_requesting(&[]));
    bind(&mut world, "u2", pod_requesting(&[]));
    assert_eq!(world.status_of("u2").phase, Phase::Pending);
    world.delete(Some(5));
    world.run_for(10.0);
    assert_eq!(world.status_of("u2").phase, Phase::Running);
}

#[test]
fn resumed_pod_waits_instead_of_failing() {
    let mut world = world();
    world.apply("local", "u1", whole_cpu());
    world.node.set_bound(&"u2".into(), true);
    world.node.set_resumed(&"u2".into());
    bind(&mut world, "u2", whole_cpu());
    assert_eq!(world.status_of("u2").phase, Phase::Pending);
    set_node_state(&mut world, node(&[("cpu", "2")]));
    world.run_for(1.0);
    assert_eq!(world.status_of("u2").phase, Phase::Running);
}

#[test]
fn refused_image_is_pulled_twice_a_day() {
    const DAY: f64 = 86_400.0;
    let mut world = world();
    world.script("a0", Script { image_failures: u32::MAX, image_reason: IMAGE_REFUSED, ..Script::default() });
    bind(&mut world, "u1", pod_requesting(&[]));
    world.run_for(11.0 * DAY);
    let pulls = world.times_of_actions(|action| matches!(action, Action::PullImage { .. }));
    assert_eq!(pulls.iter().filter(|at| **at > DAY).count(), 20);
    assert_eq!(world.waiting("a0").0, "ImagePullBackOff");
}
