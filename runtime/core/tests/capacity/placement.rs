//! Scheduling constraints: node affinity, pod affinity and groups (META-10, META-11, COND-04).

use husk_core::Input;
use husk_core::admission::NodeState;
use husk_core::group::{Group, GroupKind, GroupName};
use husk_core::placement::{PodTerm, SpreadConstraint};
use husk_core::scheduling::{NodeSelectorRequirement, NodeSelectorTerm};
use husk_core::selector::{Labels, Selector};
use husk_core::spec::{PodMeta, PodSpec};
use husk_core::status::Phase;

use crate::capacity::support::{
    node, pending_message, pod_requesting, set_node_state, static_meta, unscheduled_reason, world_with,
};
use crate::world::{World, meta};

fn pod_with_placement(make: impl FnOnce(&mut husk_core::placement::Placement)) -> PodSpec {
    let mut spec = pod_requesting(&[]);
    make(&mut spec.placement);
    spec
}

fn labelled(name: &str, uid: &str, app: &str) -> PodMeta {
    PodMeta { labels: Labels::from([("app".into(), app.into())]), ..meta(name, uid) }
}

fn same_zone_as(app: &str) -> PodTerm {
    let selector = Selector::parse(&format!("app={app}")).expect("a selector");
    PodTerm { topology_key: "zone".into(), selector, ..PodTerm::default() }
}

fn is_scheduled(world: &World, uid: &str) -> bool {
    unscheduled_reason(world, uid).is_none()
}

// spec: META-10
#[test]
fn node_selector_and_affinity_are_enforced() {
    let mut world = world_with(&[]);
    let selecting =
        |value: &str| pod_with_placement(|p| p.demand.node_selector = [("zone".into(), value.into())].into());
    let requiring = |operator: &str, value: &str| {
        let expressions =
            vec![NodeSelectorRequirement { key: "zone".into(), operator: operator.into(), values: vec![value.into()] }];
        pod_with_placement(|p| {
            p.demand.required_terms = Some(vec![NodeSelectorTerm { expressions, ..NodeSelectorTerm::default() }])
        })
    };
    world.apply("p", "u1", selecting("a"));
    world.apply("q", "u2", selecting("b"));
    world.apply("r", "u3", requiring("In", "a"));
    world.apply("s", "u4", requiring("NotIn", "a"));
    assert!(is_scheduled(&world, "u1") && is_scheduled(&world, "u3"));
    for uid in ["u2", "u4"] {
        let reason = "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector.";
        assert_eq!(pending_message(&world, uid), reason);
    }
    world.apply_as(static_meta("t", "u5"), selecting("b"));
    let status = world.status_of("u5");
    assert_eq!((status.phase, &*status.reason), (Phase::Failed, "NodeAffinity"));

    let mut moved = node(&[]);
    moved.labels.insert("zone".into(), "b".into());
    set_node_state(&mut world, moved);
    assert!(is_scheduled(&world, "u2") && is_scheduled(&world, "u4"), "as soon as the node's labels match");
    assert!(is_scheduled(&world, "u1"), "admitted pods stay");
}

// spec: META-10
#[test]
fn gated_pod_waits_for_last_gate() {
    let mut world = world_with(&[]);
    let gated = |gates: &[&str]| pod_with_placement(|p| p.gates = gates.iter().map(|gate| (*gate).into()).collect());
    world.apply("p", "u1", gated(&["example.com/a", "example.com/b"]));
    let reason = ("SchedulingGated".into(), "Scheduling is blocked due to non-empty scheduling gates".into());
    assert_eq!(unscheduled_reason(&world, "u1"), Some(reason.clone()));
    assert!(world.events.is_empty(), "a gate is not a scheduling failure");
    world.apply("p", "u1", gated(&["example.com/b"]));
    assert_eq!(unscheduled_reason(&world, "u1"), Some(reason));
    world.apply("p", "u1", gated(&[]));
    world.run_until(1.0);
    assert_eq!(world.phase(), Phase::Running);
}

#[test]
fn ungated_pod_is_retried_when_resources_are_freed() {
    let (mut world, spec) = (world_with(&[("cpu", "1")]), pod_requesting(&[("cpu", "800m")]));
    let mut gated = spec.clone();
    gated.placement.gates = vec!["example.com/a".into()];
    world.apply("p", "u1", spec.clone());
    world.apply("q", "u2", gated);
    world.apply("q", "u2", spec);
    assert!(pending_message(&world, "u2").contains("Insufficient cpu"));
    world.delete(Some(5));
    world.run_until(20.0);
    assert_eq!(world.status_of("u2").phase, Phase::Running);
}

// spec: META-10
#[test]
fn pod_affinity_waits_for_matching_pod() {
    let mut world = world_with(&[]);
    let wants = pod_with_placement(|p| p.affinity = vec![same_zone_as("db")]);
    world.apply_as(labelled("p", "u1", "web"), wants.clone());
    assert_eq!(pending_message(&world, "u1"), "0/1 nodes are available: 1 node(s) didn't match pod affinity rules.");
    world.apply_as(PodMeta { namespace: "other".into(), ..labelled("x", "u9", "db") }, pod_requesting(&[]));
    assert!(!is_scheduled(&world, "u1"), "the match is in another namespace");
    world.apply_as(labelled("q", "u2", "db"), pod_requesting(&[]));
    assert!(is_scheduled(&world, "u1"));
    world.apply_as(labelled("r", "u3", "web"), pod_with_placement(|p| p.affinity = vec![same_zone_as("web")]));
    assert!(is_scheduled(&world, "u3"));
    world.apply_as(labelled("s", "u4", "lone"), pod_with_placement(|p| p.affinity = vec![same_zone_as("lone")]));
    assert!(is_scheduled(&world, "u4"), "the first pod with affinity to itself");
}

// spec: META-10
#[test]
fn anti_affinity_applies_in_both_directions() {
    let mut world = world_with(&[]);
    let anti_affine = || pod_with_placement(|p| p.anti_affinity = vec![same_zone_as("web")]);
    world.apply_as(labelled("p", "u1", "web"), anti_affine());
    assert!(is_scheduled(&world, "u1"));
    world.apply_as(labelled("q", "u2", "web"), pod_requesting(&[]));
    let blocked_by_other_rule = "0/1 nodes are available: 1 node(s) didn't satisfy existing pods anti-affinity rules.";
    assert_eq!(pending_message(&world, "u2"), blocked_by_other_rule);
    world.apply_as(labelled("r", "u3", "db"), anti_affine());
    let blocked_by_own_rule = "0/1 nodes are available: 1 node(s) didn't match pod anti-affinity rules.";
    assert_eq!(pending_message(&world, "u3"), blocked_by_own_rule);
    world.delete(Some(1));
    world.run_until(5.0);
    assert!(is_scheduled(&world, "u2"), "the conflicting pod is gone");
    assert!(!is_scheduled(&world, "u3"), "another conflicting pod was admitted");
}

// spec: META-10
#[test]
fn single_node_is_one_spread_domain() {
    let mut world = world_with(&[]);
    let spread = |topology_key: &str, max_skew, min_domains| {
        let selector = Selector::parse("app=web").expect("a selector");
        let topology_key = topology_key.into();
        pod_with_placement(|p| p.spread = vec![SpreadConstraint { topology_key, selector, max_skew, min_domains }])
    };
    for (number, uid) in ["u1", "u2", "u3"].into_iter().enumerate() {
        world.apply_as(labelled(&format!("p{number}"), uid, "web"), spread("zone", 1, 1));
        assert!(is_scheduled(&world, uid), "a single domain has no skew");
    }
    world.apply_as(labelled("q", "u4", "web"), spread("zone", 3, 2));
    let unmet = "0/1 nodes are available: 1 node(s) didn't match pod topology spread constraints";
    assert_eq!(pending_message(&world, "u4"), format!("{unmet}."), "a second domain is required");
    world.apply_as(labelled("r", "u5", "web"), spread("rack", 1, 1));
    assert_eq!(pending_message(&world, "u5"), format!("{unmet} (missing required label)."));
}

// spec: META-10
#[test]
fn cordoned_node_admits_no_pods() {
    let mut world = world_with(&[]);
    world.apply("p", "u1", pod_requesting(&[]));
    set_node_state(&mut world, NodeState { cordoned: true, ..node(&[]) });
    world.apply("q", "u2", pod_requesting(&[]));
    assert_eq!(pending_message(&world, "u2"), "0/1 nodes are available: 1 node(s) were unschedulable.");
    set_node_state(&mut world, node(&[]));
    world.run_until(1.0);
    assert!(["u1", "u2"].iter().all(|uid| world.status_of(uid).phase == Phase::Running));
}

fn group(kind: GroupKind, name: &str, gang: Option<usize>, parent: Option<&str>) -> Input {
    let name = GroupName { kind, namespace: "d".into(), name: name.into() };
    Input::GroupApplied { group: Group { name, gang, parent: parent.map(Into::into) } }
}

fn member(group_name: &str, cpu: &str) -> PodSpec {
    let mut spec = pod_requesting(&[("cpu", cpu)]);
    spec.placement.group = Some(group_name.into());
    spec
}

#[test]
fn gang_is_admitted_all_or_nothing() {
    let mut world = world_with(&[("cpu", "1")]);
    world.apply("p0", "u1", member("g", "400m"));
    assert_eq!(pending_message(&world, "u1"), "waiting for PodGroup \"g\" to be created");
    world.input(group(GroupKind::Pods, "g", Some(3), None));
    world.apply("p1", "u2", member("g", "400m"));
    assert!(["u1", "u2"].iter().all(|uid| !is_scheduled(&world, uid)), "only two of three exist");
    world.apply("p2", "u3", member("g", "400m"));
    assert!(["u1", "u2", "u3"].iter().all(|uid| !is_scheduled(&world, uid)), "two of three would fit");
    assert_eq!(pending_message(&world, "u3"), "0/1 nodes are available: 1 Insufficient cpu.");
    assert!(world.node.used().is_empty(), "a partial gang holds no resources");
    set_node_state(&mut world, node(&[("cpu", "2")]));
    assert!(["u1", "u2", "u3"].iter().all(|uid| is_scheduled(&world, uid)));
    world.apply("p3", "u4", member("g", "400m"));
    assert!(is_scheduled(&world, "u4"), "its group has reached the minimum");
}

#[test]
fn basic_group_pods_are_admitted_individually() {
    let mut world = world_with(&[("cpu", "1")]);
    world.input(group(GroupKind::Pods, "g", None, None));
    world.apply("p0", "u1", member("g", "700m"));
    world.apply("p1", "u2", member("g", "700m"));
    assert!(is_scheduled(&world, "u1") && !is_scheduled(&world, "u2"));
}

#[test]
fn parent_groups_must_exist_and_be_satisfied() {
    let mut world = world_with(&[("cpu", "1")]);
    world.input(group(GroupKind::Pods, "g", Some(1), Some("c")));
    world.input(group(GroupKind::Pods, "h", Some(2), Some("c")));
    world.apply("p0", "u1", member("g", "300m"));
    assert_eq!(pending_message(&world, "u1"), "waiting for CompositePodGroup \"c\" to be created");
    world.input(group(GroupKind::Groups, "c", Some(2), None));
    assert!(!is_scheduled(&world, "u1"), "its group is complete, but the sibling group is not");
    world.apply("p1", "u2", member("h", "300m"));
    assert!(!is_scheduled(&world, "u1") && !is_scheduled(&world, "u2"));
    world.apply("p2", "u3", member("h", "300m"));
    assert!(["u1", "u2", "u3"].iter().all(|uid| is_scheduled(&world, uid)));
}

#[test]
fn outer_gang_waits_for_nested_groups() {
    let mut world = world_with(&[("cpu", "1")]);
    world.input(group(GroupKind::Groups, "outer", Some(2), None));
    world.input(group(GroupKind::Groups, "inner", None, Some("outer")));
    world.input(group(GroupKind::Pods, "g", None, Some("inner")));
    world.input(group(GroupKind::Pods, "h", Some(1), Some("outer")));
    world.apply("p0", "u1", member("g", "300m"));
    assert!(pending_message(&world, "u1").contains("1 of the 2 groups"));
    world.apply("p1", "u2", member("h", "300m"));
    assert!(is_scheduled(&world, "u1") && is_scheduled(&world, "u2"));
}

#[test]
fn cycle_of_groups_counts_each_group_once() {
    let mut world = world_with(&[("cpu", "1")]);
    world.input(group(GroupKind::Groups, "c", Some(2), Some("c")));
    world.input(group(GroupKind::Pods, "g", None, Some("c")));
    world.apply("p0", "u1", member("g", "300m"));
    assert!(pending_message(&world, "u1").contains("1 of the 2 groups"));
}

#[test]
fn pod_of_basic_group_preempts() {
    let mut world = world_with(&[("cpu", "1")]);
    world.input(group(GroupKind::Pods, "g", None, None));
    world.apply("low", "u1", pod_requesting(&[("cpu", "700m")]));
    world.apply("high", "u2", PodSpec { priority: Some(1), ..member("g", "700m") });
    assert!(world.node.is_terminating(&"u1".into()));
}
