//! ReplicaSets and ReplicationControllers.

use husk_controllers::merge_patch;
use serde_json::{Value, json};

use crate::controllers_sim::api::{condition, text};
use crate::controllers_sim::invariants::{count, is_active, is_finished};
use crate::controllers_sim::manifests::{object, set_image, template, workload};
use crate::controllers_sim::world::World;

#[test]
fn pods_are_adopted_and_released() {
    for kind in ["ReplicaSet", "ReplicationController"] {
        let mut world = World::new(0);
        let bare = world.create(object("Pod", "bare", template("web", "v0")));
        let set = world.create(workload(kind, "web", json!({"replicas": 2})));
        world.run(10);
        assert_eq!((world.api.list("Pod").len(), world.api.owned("Pod", &set).len()), (2, 2));
        world.patch(&bare, json!({"metadata": {"labels": {"app": "debug"}}}));
        world.run(10);
        assert_eq!(world.get(&bare)["metadata"]["ownerReferences"], Value::Null);
        assert_eq!((world.api.list("Pod").len(), world.get(&set)["status"]["readyReplicas"].clone()), (3, json!(2)));
        world.assert_idle();
    }
}

#[test]
fn mirror_pod_is_not_adopted_or_collected() {
    let mut world = World::new(0);
    let mut mirror = object("Pod", "static", template("web", "v0"));
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "other", "uid": "gone"});
    merge_patch(
        &mut mirror,
        &json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "1"}, "ownerReferences": [owner]}}),
    );
    let mirror = world.create(mirror);
    let set = world.create(workload("ReplicaSet", "web", json!({})));
    world.run(10);
    assert_eq!((world.get(&mirror), world.api.owned("Pod", &set).len()), (mirror, 1));
}

#[test]
fn unready_and_cheap_pods_are_deleted_first() {
    let mut world = World::new(0);
    let mut pod = |name: &str, image: &str, cost: &str| {
        let mut pod = object("Pod", name, template("web", image));
        pod["metadata"]["annotations"] = json!({"controller.kubernetes.io/pod-deletion-cost": cost});
        let pod = world.create(pod);
        world.run(10);
        pod
    };
    let order =
        [pod("unready", "missing", "9"), pod("cheap", "v1", "-1"), pod("old", "v1", "0"), pod("new", "v1", "0")];
    let set = world.create(workload("ReplicaSet", "web", json!({"replicas": 4})));
    for (replicas, index) in [(3, 0), (2, 1), (1, 3)] {
        world.patch(&set, json!({"spec": {"replicas": replicas}}));
        world.run(10);
        assert_eq!((world.get(&order[index]).is_null(), world.api.list("Pod").len()), (true, replicas));
    }
}

#[test]
fn rejected_template_is_reported_with_back_off() {
    let mut world = World::new(0);
    let web = world.create(workload("Deployment", "web", set_image("forbidden")["spec"].take()));
    world.run(3600);
    let failure = condition(&world.get(&web), "ReplicaFailure").clone();
    assert_eq!((text(&failure["reason"]), text(&failure["message"])), ("FailedCreate", "the image is forbidden"));
    assert!(world.has_event("FailedCreate", "Error creating: the image is forbidden"));
    assert!(world.writes < 100 && world.api.disk_writes < 6, "{} writes", world.writes);
    world.patch(&web, set_image("v2"));
    world.run(60);
    assert_eq!(*condition(&world.get(&web), "ReplicaFailure"), Value::Null);
    world.assert_idle();
}

#[test]
fn failing_pods_are_replaced_with_back_off() {
    for kind in ["ReplicaSet", "StatefulSet", "DaemonSet"] {
        let mut world = World::new(0);
        let set = world.create(workload(kind, "web", set_image("greedy")["spec"].take()));
        world.run(3600);
        let created = world.events.iter().filter(|event| event.reason == "SuccessfulCreate").count();
        assert!((5..25).contains(&created), "{kind}: {created} pods");
        assert!(count(&world.api.list("Pod"), is_finished) <= 5);
        if kind == "ReplicaSet" {
            assert!(text(&condition(&world.get(&set), "ReplicaFailure")["message"]).contains("(Evicted)"));
        }
        world.kubelet.is_repaired = true;
        world.run(1000);
        assert_eq!(count(&world.api.list("Pod"), is_active), 1);
        world.assert_idle();
    }
}

#[test]
fn wave_of_evictions_is_replaced_at_once() {
    let mut world = World::new(0);
    let set = world.create(workload("ReplicaSet", "web", json!({"replicas": 8})));
    world.run(10);
    for pod in world.api.list("Pod") {
        let now = world.instant();
        world.kubelet.evict(now, text(&pod["metadata"]["uid"]));
        world.run(3);
    }
    world.run(2);
    assert_eq!(world.get(&set)["status"]["readyReplicas"], 8);
}

#[test]
fn huge_replica_count_is_limited() {
    let mut world = World::new(0);
    let set = world.create(workload("ReplicaSet", "web", json!({"replicas": i32::MAX})));
    world.run(10);
    assert_eq!(world.api.list("Pod").len(), 110 + 500);
    assert!(text(&condition(&world.get(&set), "ReplicaFailure")["message"]).contains("lower replicas"));
    world.assert_idle();
}
