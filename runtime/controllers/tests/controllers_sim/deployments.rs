//! Deployments.

use std::rc::Rc;

use husk_controllers::Propagation;
use serde_json::{Value, json};

use crate::controllers_sim::api::{condition, number, text};
use crate::controllers_sim::invariants::{count, is_active, is_ready, pods};
use crate::controllers_sim::kubelet::RELAY;
use crate::controllers_sim::manifests::{set_image, workload};
use crate::controllers_sim::world::World;

const REVISION: &str = "deployment.kubernetes.io/revision";

/// Returns a world with a Deployment that has rolled out.
fn deployed(spec: Value) -> (World, Rc<Value>) {
    let mut world = World::new(0);
    let web = world.create(workload("Deployment", "web", spec));
    world.run(60);
    assert_eq!(progress(&world, &web), "NewReplicaSetAvailable");
    (world, web)
}

fn progress(world: &World, deployment: &Value) -> String {
    text(&condition(&world.get(deployment), "Progressing")["reason"]).into()
}

/// Returns the revision and size of each ReplicaSet, by revision.
fn sizes(world: &World) -> Vec<(i64, i64)> {
    let size = |set: &Rc<Value>| {
        (text(&set["metadata"]["annotations"][REVISION]).parse().unwrap(), number(&set["spec"]["replicas"]))
    };
    let mut sizes: Vec<_> = world.api.list("ReplicaSet").iter().map(size).collect();
    sizes.sort_unstable();
    sizes
}

fn ready_with(world: &World, deployment: &Value, image: &str) -> i64 {
    count(&pods(&world.api, deployment), |pod| {
        is_active(pod) && is_ready(pod) && pod["spec"]["containers"][0]["image"] == image
    })
}

#[test]
fn rollout_survives_power_cut_at_every_write() {
    for strategy in ["RollingUpdate", "Recreate"] {
        for cut in 1..500 {
            let (mut world, web) = deployed(json!({"replicas": 3, "strategy": {"type": strategy}}));
            world.cut_after = Some(world.writes + cut);
            world.patch(&web, set_image("v2"));
            world.run(400);
            assert_eq!((sizes(&world), ready_with(&world, &web, "v2")), (vec![(1, 0), (2, 3)], 3), "cut {cut}");
            assert_eq!(progress(&world, &web), "NewReplicaSetAvailable");
            world.assert_idle();
            if world.cut_after.is_some() {
                assert!(cut > 10);
                break;
            }
        }
    }
}

#[test]
fn missing_image_keeps_old_pods() {
    let (mut world, web) = deployed(json!({"replicas": 3}));
    world.patch(&web, set_image("missing"));
    world.run(590);
    assert_eq!(progress(&world, &web), "ReplicaSetUpdated");
    world.run(20);
    assert_eq!(progress(&world, &web), "ProgressDeadlineExceeded");
    assert_eq!((sizes(&world), ready_with(&world, &web, "v1")), (vec![(1, 3), (2, 1)], 3));
    assert_eq!(condition(&world.get(&web), "Available")["status"], "True");

    world.patch(&web, set_image("v1"));
    world.run(60);
    assert_eq!((sizes(&world), progress(&world, &web)), (vec![(2, 0), (3, 3)], "NewReplicaSetAvailable".into()));
    assert_eq!(world.get(&web)["metadata"]["annotations"][REVISION], "3");
    let history = |set: &Rc<Value>| set["metadata"]["annotations"]["deployment.kubernetes.io/revision-history"] == "1";
    assert!(world.api.list("ReplicaSet").iter().any(history));
    world.assert_idle();
}

#[test]
fn scaling_during_rollout_is_proportional() {
    let (mut world, web) =
        deployed(json!({"replicas": 10, "strategy": {"rollingUpdate": {"maxSurge": 3, "maxUnavailable": 2}}}));
    world.patch(&web, set_image("missing"));
    world.run(30);
    assert_eq!(sizes(&world), [(1, 8), (2, 5)]);
    world.patch(&web, json!({"spec": {"replicas": 15}}));
    world.run(30);
    assert_eq!(sizes(&world), [(1, 11), (2, 7)]);
}

#[test]
fn min_ready_seconds_delay_each_step() {
    let (mut world, web) = deployed(json!({"replicas": 2, "minReadySeconds": 20}));
    world.patch(&web, set_image("v2"));
    world.run(15);
    assert_eq!(sizes(&world), [(1, 2), (2, 1)]);
    world.run(15);
    assert_eq!(sizes(&world), [(1, 1), (2, 2)]);
}

#[test]
fn pause_scales_but_does_not_roll() {
    let (mut world, web) = deployed(json!({"replicas": 2}));
    world.patch(&web, json!({"spec": {"paused": true, "replicas": 3}}));
    world.patch(&web, set_image("v2"));
    world.run(1000);
    assert_eq!((sizes(&world), progress(&world, &web)), (vec![(1, 3)], "DeploymentPaused".into()));
    world.assert_idle();
    world.patch(&web, json!({"spec": {"paused": false}}));
    world.run(60);
    assert_eq!(ready_with(&world, &web, "v2"), 3);
}

#[test]
fn history_is_limited_and_has_change_causes() {
    let (mut world, web) = deployed(json!({"revisionHistoryLimit": 2}));
    for image in ["v2", "v3", "v4", "v5"] {
        let mut patch = set_image(image);
        patch["metadata"] = json!({"annotations": {"kubernetes.io/change-cause": image}});
        world.patch(&web, patch);
        world.run(60);
    }
    assert_eq!(sizes(&world), [(3, 0), (4, 0), (5, 1)]);
    for set in world.api.list("ReplicaSet") {
        let image = &set["spec"]["template"]["spec"]["containers"][0]["image"];
        assert_eq!(set["metadata"]["annotations"]["kubernetes.io/change-cause"], *image);
    }
}

#[test]
fn taken_name_counts_as_collision() {
    let name = deployed(json!({})).0.api.list("ReplicaSet")[0]["metadata"]["name"].clone();
    let mut world = World::new(0);
    world.create(workload("ReplicaSet", text(&name), json!({"replicas": 0})));
    let web = world.create(workload("Deployment", "web", json!({})));
    world.run(60);
    world.cut_power();
    world.run(60);
    assert_eq!((world.get(&web)["status"]["collisionCount"].clone(), ready_with(&world, &web, "v1")), (json!(1), 1));
    assert_eq!(world.api.list("ReplicaSet").len(), 2);
}

#[test]
fn blocked_rollout_names_cause_and_remedy() {
    let port = json!({"name": "main", "image": "v1", "ports": [{"containerPort": 80, "hostPort": 8080}]});
    let relay = json!({"name": "main", "image": "v1", "resources": {"limits": {RELAY: "1"}}});
    let remedies =
        [json!({"type": "Recreate", "rollingUpdate": null}), json!({"rollingUpdate": {"maxUnavailable": 1}})];
    for ((mut container, cause), remedy) in [(port, "hostPort 8080/TCP"), (relay, RELAY)].into_iter().zip(remedies) {
        let (mut world, web) = deployed(json!({"template": {"spec": {"containers": [container]}}}));
        container["image"] = "v2".into();
        world.patch(&web, json!({"spec": {"template": {"spec": {"containers": [container]}}}}));
        world.run(0);
        let message = condition(&world.get(&web), "RolloutBlocked")["message"].to_string();
        assert!([cause, "Recreate", "maxUnavailable to 1"].iter().all(|part| message.contains(part)), "{message}");
        assert!(world.has_event("RolloutBlocked", cause));

        world.patch(&web, json!({"spec": {"strategy": remedy}}));
        world.run(60);
        assert_eq!(ready_with(&world, &web, "v2"), 1);
        assert_eq!(*condition(&world.get(&web), "RolloutBlocked"), Value::Null);
    }
}

#[test]
fn clock_jump_restarts_deadline() {
    for jump in [86_400, -86_400] {
        let (mut world, web) = deployed(json!({}));
        world.patch(&web, set_image("missing"));
        world.run(100);
        world.set_clock(jump);
        world.run(550);
        assert_eq!(progress(&world, &web), "ReplicaSetUpdated");
        world.run(100);
        assert_eq!(progress(&world, &web), "ProgressDeadlineExceeded");
    }
}

#[test]
fn reboot_writes_nothing_to_disk() {
    let (mut world, web) = deployed(json!({"replicas": 3}));
    let writes = world.api.disk_writes;
    world.cut_power();
    world.run(60);
    assert_eq!((world.api.disk_writes, number(&world.get(&web)["status"]["availableReplicas"])), (writes, 3));
    world.assert_idle();
}

#[test]
fn orphaned_replica_set_is_adopted() {
    let (mut world, web) = deployed(json!({"replicas": 2}));
    let before = world.api.list("Pod");
    world.delete(&web, Propagation::Orphan);
    world.run(10);
    let web = world.create(workload("Deployment", "web", json!({"replicas": 2})));
    world.run(60);
    assert_eq!(pods(&world.api, &web), before);
}

#[test]
fn rollout_writes_grow_linearly() {
    let [small, large] = [4, 40].map(|replicas| {
        let (mut world, web) = deployed(json!({"replicas": replicas}));
        let before = world.api.disk_writes;
        world.patch(&web, set_image("v2"));
        world.run(300);
        assert_eq!(ready_with(&world, &web, "v2"), replicas);
        world.api.disk_writes - before
    });
    assert!(large <= 10 * small && large <= 40 * 5 + 5, "{small} and {large} writes");
}
