//! The manager's queue, lookups and error handling.

use std::collections::BTreeSet;
use std::time::Duration;

use husk_controllers::{Manager, Now, Propagation, Write};
use serde_json::{Value, json};

use crate::controllers_sim::api::{kind, served};
use crate::controllers_sim::invariants::{count, is_active};
use crate::controllers_sim::manifests::{job_spec, object, reference, template, workload};
use crate::controllers_sim::world::World;

#[test]
fn unrelated_objects_cause_no_work() {
    let [alone, crowded] = [0, 100].map(|others| {
        let mut world = World::new(0);
        for index in 0..others {
            world.create(workload("ReplicaSet", &format!("other-{index}"), json!({"replicas": 0})));
            world.create(object(
                "Job",
                &format!("job-{index}"),
                json!({"spec": job_spec("task", json!({"completions": 0}))}),
            ));
        }
        world.run(10);
        let before = world.work;
        world.create(object("Pod", "bare", template("bare", "v1")));
        world.create(workload("Deployment", "web", json!({})));
        world.run(10);
        world.work - before
    });
    assert!(crowded < 2 * alone, "{alone} alone and {crowded} among others");
}

#[test]
fn daemon_set_follows_only_scheduling_fields() {
    let mut world = World::new(0);
    let node = world.api.list("Node").remove(0);
    world.create(workload("DaemonSet", "agent", json!({"template": {"spec": {"nodeSelector": {"role": "edge"}}}})));
    world.run(10);
    let before = world.work;
    world.patch(&node, json!({"status": {"phase": "Running"}}));
    world.run(10);
    assert_eq!((world.work, world.api.list("Pod").len()), (before, 0));
    world.patch(&node, json!({"metadata": {"labels": {"role": "edge"}}}));
    world.run(0);
    assert_eq!(world.api.list("Pod").len(), 1);
}

#[test]
fn name_of_deleted_stateful_pod_stays_free_briefly() {
    let mut world = World::new(0);
    world.create(workload("StatefulSet", "db", json!({"replicas": 1})));
    world.run(10);
    let pod = world.api.list("Pod").remove(0);
    world.delete(&pod, Propagation::Background);

    let mut is_gone = |seconds| {
        world.run(seconds);
        world.get(&pod).is_null()
    };
    assert!(is_gone(0) || (0..60).any(|_| is_gone(1)));
    assert!(world.api.list("Pod").is_empty());
    world.run(1);
    assert_eq!(world.api.list("Pod").len(), 1);
}

#[test]
fn work_resumes_after_full_disk() {
    let mut world = World::new(0);
    let web = world.create(workload("Deployment", "web", json!({})));
    world.run(10);
    world.patch(&web, json!({"spec": {"replicas": 3}}));
    world.api.is_disk_full = true;
    let before = world.writes;
    world.run(3600);
    assert!(world.writes - before < 80 && world.has_event("FailedUpdate", "the disk is full"));
    world.api.is_disk_full = false;
    world.run(70);
    assert_eq!(count(&world.api.list("Pod"), is_active), 3);
    world.assert_idle();
}

/// Returns the writes of the next task, for which only `existing` can be loaded.
fn next_writes(manager: &mut Manager, existing: &[&Value]) -> Vec<Write> {
    let now = Now { wall: jiff::Timestamp::UNIX_EPOCH, uptime: Duration::ZERO };
    let task = manager.next_task(now).unwrap();
    let is_read = |object: &&Value| task.reads.iter().any(|target| object["metadata"]["name"] == target.name);
    manager.plan(&task, &existing.iter().copied().filter(is_read).collect::<Vec<_>>(), now).writes
}

#[test]
fn owner_is_looked_up_before_deletion() {
    let mut world = World::new(0);
    let owner = world.create(workload("ReplicaSet", "owner", json!({})));
    let dependent =
        world.create(object("ConfigMap", "dependent", json!({"metadata": {"ownerReferences": [reference(&owner)]}})));
    let mut manager = Manager::new(served());
    manager.observe(kind("ConfigMap"), &dependent);
    assert_eq!(next_writes(&mut manager, &[&owner, &dependent]), []);

    // The owner's removal is noticed only in a new listing.
    manager.observe(kind("ReplicaSet"), &owner);
    manager.retain(kind("ReplicaSet"), &BTreeSet::new());
    assert!(matches!(next_writes(&mut manager, &[&dependent])[..], [Write::Delete { .. }]));
}
