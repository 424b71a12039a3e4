//! Admission by resources (RES-05, RES-07, RES-08, RES-12, RES-14, INIT-07, POD-10, POD-05).

use husk_core::io::{Input, Outcome, PodUid, Trap};
use husk_core::qos::QosClass;
use husk_core::spec::RestartPolicy::{Always, Never};
use husk_core::spec::{PodMeta, PodSpec, Resources};
use husk_core::status::Phase;
use husk_core::{Action, memory};

use crate::capacity::support::{
    amounts, limited, node, pending_message, pod_requesting, requesting, set_node_state, static_meta,
    unscheduled_reason, with_priority, world_with,
};
use crate::world::{Life, OnSignal, Script, World, container, exits, meta, pod, secs, sidecar};

fn unschedulable(what: &str) -> Option<(String, String)> {
    Some(("Unschedulable".into(), format!("0/1 nodes are available: {what}.")))
}

// spec: RES-08
#[test]
fn pending_pod_starts_when_resources_are_freed() {
    let mut world = world_with(&[("cpu", "1"), ("memory", "1Gi")]);
    world.apply("p", "u1", pod_requesting(&[("cpu", "800m"), ("memory", "512Mi")]));
    world.apply("q", "u2", pod_requesting(&[("cpu", "300m"), ("memory", "768Mi")]));
    world.run_until(10.0);
    assert_eq!(world.status_of("u1").phase, Phase::Running);
    let status = world.status_of("u2");
    assert_eq!((status.phase, status.start_time), (Phase::Pending, None));
    assert!(status.container_statuses.is_empty());
    assert_eq!(unscheduled_reason(&world, "u2"), unschedulable("1 Insufficient cpu, 1 Insufficient memory"));
    assert_eq!(world.events("FailedScheduling").len(), 1);

    world.delete(Some(5));
    world.run_until(20.0);
    assert_eq!(unscheduled_reason(&world, "u2"), None);
    assert_eq!(world.status_of("u2").phase, Phase::Running);
    assert_eq!(world.events("Scheduled").last().map(String::as_str), Some("Successfully assigned d/q to husk"));
}

// spec: RES-08
#[test]
fn terminated_pod_releases_its_resources() {
    let mut world = world_with(&[("cpu", "1")]);
    let spec = PodSpec { restart_policy: Never, ..pod_requesting(&[("cpu", "1")]) };
    world.script("a0", exits(5, 0));
    world.apply("p", "u1", spec.clone());
    world.apply("q", "u2", spec);
    assert_eq!(unscheduled_reason(&world, "u2"), unschedulable("1 Insufficient cpu"));
    world.run_until(100.0);
    assert_eq!(world.starts("a0"), [0.0, 5.0]);
    assert!(world.node.used().is_empty(), "{:?}", world.node.used());
}

// spec: RES-08
#[test]
fn static_pod_that_does_not_fit_is_rejected() {
    for (what, resource, message) in [
        (("cpu", "2"), "cpu", "requested: 2000, used: 400, capacity: 1000"),
        (("memory", "2Gi"), "memory", "requested: 2147483648, used: 1024, capacity: 1073741824"),
    ] {
        let mut world = world_with(&[("cpu", "1"), ("memory", "1Gi")]);
        world.apply("p", "u1", pod_requesting(&[("cpu", "400m"), ("memory", "1Ki")]));
        world.apply_as(static_meta("q", "u2"), pod_requesting(&[what]));
        world.run_until(1.0);
        let status = world.status_of("u2");
        assert_eq!((status.phase, &*status.reason), (Phase::Failed, &*format!("OutOf{resource}")));
        let message = format!("Node didn't have enough resource: {resource}, {message}");
        assert_eq!(status.message, format!("Pod was rejected: {message}"));
        assert_eq!(world.events(&format!("OutOf{resource}")), [message]);
        assert!(status.container_statuses.is_empty(), "no container was created");
    }
}

// spec: RES-08
#[test]
fn preemption_picks_fewest_lower_priority_pods() {
    let mut world = world_with(&[("cpu", "1")]);
    world.script("a0", Script { on_signal: OnSignal::Ends(secs(3), Outcome::Code(0)), ..Script::default() });
    world.apply("p", "u1", with_priority(10, pod_requesting(&[("cpu", "500m")])));
    world.apply("q", "u2", with_priority(5, pod_requesting(&[("cpu", "200m")])));
    world.apply("r", "u3", with_priority(5, pod_requesting(&[("cpu", "300m")])));
    world.run_until(10.0);
    world.apply("s", "u4", with_priority(100, pod_requesting(&[("cpu", "300m")])));
    world.apply("t", "u5", with_priority(1, pod_requesting(&[("cpu", "300m")])));
    world.run_until(11.0);
    let target = world.condition_of("u3", "DisruptionTarget").expect("the pod is preempted");
    assert_eq!(&*target.reason, "PreemptionByScheduler");
    assert_eq!(target.message, "default-scheduler: preempting to accommodate a higher priority pod");
    assert!(["u1", "u2"].iter().all(|uid| world.condition_of(uid, "DisruptionTarget").is_none()));
    assert_eq!(world.events("Preempted"), ["Preempted by pod u4 on node husk"]);
    assert_eq!(
        unscheduled_reason(&world, "u4"),
        unschedulable("1 Insufficient cpu"),
        "the victim gets its grace period"
    );
    world.run_until(20.0);
    assert_eq!(unscheduled_reason(&world, "u4"), None);
    assert!(unscheduled_reason(&world, "u5").is_some(), "the freed CPU is reserved for the preemptor");
    assert!(world.gone.contains(&"u3".into()));
}

// spec: RES-08
#[test]
fn no_preemption_if_useless_or_disabled() {
    let mut world = world_with(&[("cpu", "1")]);
    world.apply("p", "u1", with_priority(10, pod_requesting(&[("cpu", "500m")])));
    world.apply("q", "u2", with_priority(100, pod_requesting(&[("cpu", "2")])));
    world.apply("r", "u3", with_priority(10, pod_requesting(&[("cpu", "600m")])));
    let mut non_preempting = with_priority(100, pod_requesting(&[("cpu", "600m")]));
    non_preempting.placement.never_preempts = true;
    world.apply("s", "u4", non_preempting);
    world.run_until(100.0);
    assert_eq!(world.status_of("u1").phase, Phase::Running);
    for uid in ["u2", "u3", "u4"] {
        assert_eq!(unscheduled_reason(&world, uid), unschedulable("1 Insufficient cpu"), "{uid}");
    }
}

// spec: RES-08
#[test]
fn deleted_pending_pod_is_removed_immediately() {
    let mut world = world_with(&[("cpu", "1")]);
    world.apply("p", "u1", pod_requesting(&[("cpu", "2")]));
    world.delete(None);
    assert!(world.is_gone());
    assert!(world.times_of_actions(|action| matches!(action, Action::SetUp { .. })).is_empty());
}

// spec: INIT-07
#[test]
fn effective_request_is_max_of_init_and_running() {
    let init = vec![requesting("i0", &[("cpu", "900m")]), sidecar_requesting("s0", "200m")];
    let apps = vec![requesting("a0", &[("cpu", "300m")]), requesting("a1", &[("cpu", "300m")])];
    let mut world = world_with(&[("cpu", "1")]);
    world.apply("p", "u1", pod(Always, init.clone(), apps.clone()));
    assert_eq!(world.node.used()["cpu"].to_string(), "900m", "init: 900m, running: 800m");
    let init = init.into_iter().rev().collect();
    world.apply("q", "u2", pod(Always, init, apps));
    assert!(pending_message(&world, "u2").contains("Insufficient cpu"));
    set_node_state(&mut world, node(&[("cpu", "2")]));
    assert_eq!(world.node.used()["cpu"].to_string(), "2", "init needs 1100m together with the earlier sidecar");
}

fn sidecar_requesting(name: &str, cpu: &str) -> husk_core::spec::ContainerSpec {
    husk_core::spec::ContainerSpec { resources: requesting(name, &[("cpu", cpu)]).resources, ..sidecar(name) }
}

// spec: RES-12
#[test]
fn pod_level_requests_are_used_for_admission() {
    let mut world = world_with(&[("cpu", "1"), ("memory", "1Gi")]);
    let whole = Resources { requests: amounts(&[("cpu", "700m"), ("memory", "64Mi")]), ..Resources::default() };
    let spec = PodSpec { resources: Some(whole), ..pod_requesting(&[("cpu", "100m")]) };
    world.apply("p", "u1", spec.clone());
    assert_eq!(world.node.used()["cpu"].to_string(), "700m");
    assert_eq!(world.status_of("u1").qos_class, Some(QosClass::Burstable));
    world.apply("q", "u2", spec);
    assert!(unscheduled_reason(&world, "u2").is_some());
}

// spec: RES-07
#[test]
fn qos_class_is_fixed_at_creation() {
    let mut world = world_with(&[]);
    let both = [("cpu", "100m"), ("memory", "64Mi")];
    world.apply("p", "u1", limited(pod_requesting(&both)));
    world.apply("q", "u2", pod_requesting(&both[..1]));
    world.apply("r", "u3", pod_requesting(&[]));
    world.run_until(1.0);
    let class = |world: &World, uid| world.status_of(uid).qos_class;
    assert_eq!(class(&world, "u1"), Some(QosClass::Guaranteed));
    assert_eq!(class(&world, "u2"), Some(QosClass::Burstable));
    assert_eq!(class(&world, "u3"), Some(QosClass::BestEffort));
    world.apply("r", "u3", limited(pod_requesting(&both)));
    world.run_until(2.0);
    assert_eq!(class(&world, "u3"), Some(QosClass::BestEffort));
}

// spec: RES-14
#[test]
fn peripheral_is_exclusive_until_teardown() {
    const PIN: &str = "gpio.husk.dev/relay-1";
    let mut world = world_with(&[("cpu", "4"), (PIN, "1")]);
    world.teardown_delay = secs(2);
    world.apply("p", "u1", pod_requesting(&[(PIN, "1")]));
    world.apply("q", "u2", pod_requesting(&[(PIN, "1")]));
    world.apply("r", "u3", pod_requesting(&[("spi.husk.dev/bus-0", "1")]));
    world.run_until(10.0);
    assert_eq!(unscheduled_reason(&world, "u2"), unschedulable("1 Insufficient gpio.husk.dev/relay-1"));
    assert_eq!(
        unscheduled_reason(&world, "u3"),
        unschedulable("1 Insufficient spi.husk.dev/bus-0"),
        "the node has none"
    );
    world.delete(None);
    world.run_until(11.0);
    assert!(unscheduled_reason(&world, "u2").is_some(), "the teardown has not finished");
    world.run_until(12.0);
    assert_eq!(unscheduled_reason(&world, "u2"), None);
}

// spec: RES-14
#[test]
fn static_pod_waits_only_for_configured_peripheral() {
    const MISSING: &str = "serial.husk.dev/meter";
    const HELD: &str = "gpio.husk.dev/relay-1";
    let mut world = world_with(&[(MISSING, "0"), (HELD, "1")]);
    world.apply("p", "u1", pod_requesting(&[(HELD, "1")]));
    for (uid, resource) in [("u2", HELD), ("u3", MISSING), ("u4", "spi.husk.dev/unknown")] {
        world.apply_as(static_meta(uid, uid), pod_requesting(&[(resource, "1")]));
    }
    world.run_until(10.0);
    assert_eq!(unscheduled_reason(&world, "u3"), unschedulable("1 Insufficient serial.husk.dev/meter"));
    assert_eq!(&*world.status_of("u4").reason, "OutOfspi.husk.dev/unknown");

    world.delete(None);
    world.run_until(20.0);
    assert_eq!(world.status_of("u2").phase, Phase::Running);
}

// spec: RES-05
#[test]
fn exhausted_fuel_exits_with_152() {
    let spec = PodSpec { restart_policy: Never, ..pod_requesting(&[("husk.dev/fuel", "1M")]) };
    let mut world = world_with(&[("cpu", "1")]);
    world.script(
        "a0",
        Script { instance_runs: vec![Life::Exit(secs(3), Outcome::Trap(Trap::OutOfFuel))], ..Script::default() },
    );
    world.apply("p", "u1", spec.clone());
    world.apply("q", "u2", spec);
    world.run_until(10.0);
    assert_eq!(unscheduled_reason(&world, "u2"), None, "fuel is not shared between pods");
    assert_eq!(world.terminated("a0").exit_code, 152);
    assert_eq!(world.phase(), Phase::Failed);
}

// spec: POD-10
#[test]
fn pod_for_other_os_is_rejected() {
    let mut world = world_with(&[]);
    let for_os = |os: &str| PodSpec { os: Some(os.into()), ..pod_requesting(&[]) };
    world.apply("p", "u1", for_os("windows"));
    world.apply("q", "u2", for_os("linux"));
    world.run_until(5.0);
    let status = world.status_of("u1");
    assert_eq!((status.phase, &*status.reason), (Phase::Failed, "PodOSNotSupported"));
    assert_eq!(status.message, "Pod was rejected: Failed to admit pod as the OS field doesn't match node OS");
    assert_eq!(world.status_of("u2").phase, Phase::Running);
    world.delete(None);
    world.run_until(6.0);
    assert!(world.is_gone(), "the object can be deleted");
}

// spec: POD-05
#[test]
fn generation_is_observed_when_change_takes_effect() {
    let spec = pod(Always, vec![], vec![container("a0")]);
    let mut world = World::with(spec.clone(), &[("a0", ignores_signal())]);
    world.run_until(5.0);
    let meta_with_generation = |generation| PodMeta { generation, ..meta("p", "u1") };
    world.apply_as(meta_with_generation(2), PodSpec { active_deadline_seconds: Some(1000), ..spec.clone() });
    assert_eq!(world.status().observed_generation, 2);

    // An image change is observed once the container with the old image has exited.
    let mut other = PodSpec { active_deadline_seconds: Some(1000), ..spec };
    other.containers[0].hash += 1;
    world.apply_as(meta_with_generation(3), other.clone());
    world.run_until(10.0);
    assert_eq!((world.status().observed_generation, world.condition("Ready").observed_generation), (2, 3));
    world.run_until(50.0);
    assert_eq!(world.status().observed_generation, 3);
    world.apply_as(meta_with_generation(4), PodSpec { active_deadline_seconds: Some(500), ..other });
    assert_eq!(world.status().observed_generation, 4);
}

// spec: POD-05
#[test]
fn node_maintains_missing_generation() {
    let spec = pod(Always, vec![], vec![container("a0")]);
    let without_generation = || PodMeta { generation: 0, ..static_meta("p", "u1") };
    let mut world = world_with(&[]);
    let generation = |world: &World| world.node.meta(&"u1".into()).expect("the pod exists").generation;
    world.apply_as(without_generation(), spec.clone());
    assert_eq!(generation(&world), 1);
    world.apply_as(without_generation(), spec.clone());
    assert_eq!(generation(&world), 1, "nothing changed");
    world.apply_as(without_generation(), PodSpec { active_deadline_seconds: Some(9), ..spec });
    assert_eq!((generation(&world), world.status().observed_generation), (2, 2));
    world.script("a0", ignores_signal());
    world.run_until(1.0);
    world.delete(Some(20));
    assert_eq!(generation(&world), 3, "a deletion is a change");
}

fn ignores_signal() -> Script {
    Script { on_signal: OnSignal::Ignores, ..Script::default() }
}

// spec: RES-10
#[test]
fn throttling_threshold_follows_factor() {
    const MIB: u64 = 1 << 20;
    let throttle = |class, request, limit, factor| memory::throttle(class, request, limit, 1000 * MIB, factor, 4096);
    let above = |class, request, limit, factor| throttle(class, request, limit, factor).map(|throttle| throttle.above);
    let burstable = |request, limit| above(QosClass::Burstable, request, limit, memory::DEFAULT_THROTTLING_FACTOR);
    assert_eq!(burstable(100 * MIB, Some(200 * MIB)), Some(190 * MIB), "request + 0.9 x (limit - request)");
    assert_eq!(burstable(0, Some(100 * MIB)), Some(90 * MIB));
    assert_eq!(burstable(100 * MIB, None), Some(910 * MIB), "allocatable memory is the default limit");
    assert_eq!(burstable(100 * MIB, Some(100 * MIB)), None);
    assert_eq!(above(QosClass::Burstable, MIB, Some(MIB + 5000), 0.9), Some(MIB + 4096), "whole pages");
    assert_eq!(above(QosClass::Burstable, MIB, Some(2 * MIB), 0.0), None);
    assert_eq!(above(QosClass::Guaranteed, MIB, Some(2 * MIB), 0.9), None);
    assert_eq!(above(QosClass::BestEffort, 0, None, 0.9), Some(900 * MIB), "90% of allocatable memory");
}

// spec: RES-10
#[test]
fn growth_delay_increases_towards_limit() {
    const MIB: u64 = 1 << 20;
    let throttle = memory::Throttle { above: 60 * MIB, limit: 100 * MIB };
    let millis = |used, grown| throttle.delay(used * MIB, grown).as_millis();
    assert_eq!(millis(60, 50 * MIB), 0);
    assert_eq!(millis(61, MIB), 1);
    assert_eq!(millis(80, MIB), 500, "a quarter of the maximum at half way");
    assert_eq!((millis(100, MIB), millis(100, 40 * MIB), millis(500, MIB)), (2000, 2000, 2000));
    assert_eq!(millis(100, MIB / 16), 124, "small growths get shorter delays");
}

// spec: RES-10
#[test]
fn tiered_reservation_keeps_requests_by_class() {
    use memory::ReservationPolicy::{None, TieredReservation};
    let reserved = |policy, class| {
        let reservation = memory::reservation(policy, class, 64);
        (reservation.hard, reservation.soft)
    };
    assert_eq!(reserved(TieredReservation, QosClass::Guaranteed), (64, 0));
    assert_eq!(reserved(TieredReservation, QosClass::Burstable), (0, 64));
    assert_eq!(reserved(TieredReservation, QosClass::BestEffort), (0, 0));
    assert_eq!(reserved(None, QosClass::Guaranteed), (0, 0));
}

#[test]
fn every_pod_fits_without_allocatable() {
    let mut world = World::with(pod_requesting(&[("cpu", "1000"), ("gpio.husk.dev/any", "7"), ("memory", "9Pi")]), &[]);
    world.run_until(1.0);
    assert_eq!(world.phase(), Phase::Running);
    world.input(Input::NodeChanged { state: Box::new(node(&[("pods", "1")])) });
    world.apply("q", "u2", pod_requesting(&[]));
    assert_eq!(unscheduled_reason(&world, "u2"), unschedulable("1 Too many pods"));
}

// spec: RES-08
#[test]
fn victim_without_grace_period_is_removed() {
    let mut world = world_with(&[("cpu", "1")]);
    let without_grace = |spec: PodSpec| PodSpec { termination_grace_period_seconds: Some(0), ..spec };
    world.apply("p", "u1", without_grace(pod_requesting(&[("cpu", "800m")])));
    world.run_until(5.0);
    world.apply("q", "u2", with_priority(100, pod_requesting(&[("cpu", "800m")])));
    world.run_until(10.0);
    assert!(world.gone.contains(&PodUid::from("u1")));
    assert_eq!(world.status_of("u2").phase, Phase::Running);
}
