//! Garbage collection.

use std::rc::Rc;

use husk_controllers::Propagation::{Background, Foreground, Orphan};
use serde_json::{Value, json};

use crate::controllers_sim::api::items;
use crate::controllers_sim::manifests::{job_spec, object, reference, workload};
use crate::controllers_sim::world::World;

fn config_map(world: &mut World, name: &str, owners: &[&Value]) -> Rc<Value> {
    let owners: Vec<Value> = owners.iter().map(|owner| reference(owner)).collect();
    world.create(object("ConfigMap", name, json!({"metadata": {"ownerReferences": owners}})))
}

#[test]
fn deletion_survives_power_cut_at_every_write() {
    for propagation in [Background, Foreground, Orphan] {
        for cut in 1..25 {
            let mut world = World::new(0);
            let web = world.create(workload("Deployment", "web", json!({"replicas": 2})));
            world.run(10);
            world.cut_after = Some(world.writes + cut);
            world.delete(&web, propagation);
            world.run(60);
            let left = ["Deployment", "ReplicaSet", "Pod"].map(|kind| world.api.list(kind).len());
            assert_eq!(left, if propagation == Orphan { [0, 1, 2] } else { [0; 3] }, "{propagation:?}, cut {cut}");
            world.assert_idle();
        }
    }
}

#[test]
fn foreground_removes_dependents_first() {
    let mut world = World::new(0);
    let web = world.create(workload("Deployment", "web", json!({"replicas": 2})));
    world.run(10);
    world.delete(&web, Foreground);
    world.run(10);
    let removed: Vec<_> = world.api.changes.iter().filter(|change| change.1).map(|change| &change.0["kind"]).collect();
    assert_eq!(removed, ["Pod", "Pod", "ReplicaSet", "Deployment"]);
}

#[test]
fn only_blocking_dependents_delay_owner() {
    for is_blocking in [true, false] {
        let mut world = World::new(0);
        let owner = config_map(&mut world, "owner", &[]);
        let mut reference = reference(&owner);
        reference["blockOwnerDeletion"] = is_blocking.into();
        let metadata = json!({"metadata": {"ownerReferences": [reference], "finalizers": ["example.com/keep"]}});
        let dependent = world.create(object("ConfigMap", "dependent", metadata));
        world.delete(&owner, Foreground);
        world.run(10);
        assert_eq!(world.get(&owner).is_null(), !is_blocking);
        world.assert_idle();
        world.patch(&dependent, json!({"metadata": {"finalizers": null}}));
        world.run(0);
        assert!(world.api.list("ConfigMap").is_empty());
    }
}

#[test]
fn cycle_stays_until_one_member_is_deleted() {
    for (length, propagation) in [1, 2, 5].into_iter().flat_map(|length| [(length, Background), (length, Foreground)]) {
        let mut world = World::new(0);
        let first = config_map(&mut world, "0", &[]);
        let last =
            (1..length).fold(first.clone(), |owner, index| config_map(&mut world, &index.to_string(), &[&owner]));
        world.patch(&first, json!({"metadata": {"ownerReferences": [reference(&last)]}}));
        world.run(10);
        assert_eq!(world.api.list("ConfigMap").len(), length);
        world.patch(&first, json!({"metadata": {"labels": {"changed": "yes"}}}));
        world.run(10);
        assert_eq!(world.events.iter().filter(|event| event.reason == "OwnerRefCycle").count(), 1);
        world.delete(&first, propagation);
        world.run(0);
        assert!(world.api.list("ConfigMap").is_empty(), "{length} objects, {propagation:?}");
    }
}

#[test]
fn dependent_lives_until_last_owner_is_gone() {
    for propagation in [Background, Foreground, Orphan] {
        let mut world = World::new(0);
        let (first, second) = (config_map(&mut world, "first", &[]), config_map(&mut world, "second", &[]));
        let shared = config_map(&mut world, "shared", &[&first, &second]);
        world.delete(&first, propagation);
        world.run(0);
        assert_eq!(items(&world.get(&shared)["metadata"]["ownerReferences"]), [reference(&second)]);
        world.delete(&second, Background);
        world.run(0);
        assert!(world.api.list("ConfigMap").is_empty());
    }
}

#[test]
fn owner_in_other_namespace_is_absent() {
    let mut world = World::new(0);
    let owner = world.create(object("ConfigMap", "owner", json!({"metadata": {"namespace": "other"}})));
    let dependent = config_map(&mut world, "dependent", &[&owner]);
    world.run(0);
    assert!(world.get(&dependent).is_null() && world.has_event("OwnerRefInvalidNamespace", "name: owner"));
}

#[test]
fn unresolvable_owner_deletes_nothing() {
    let mut world = World::new(0);
    let custom = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w", "uid": "1"}});
    let dependent = config_map(&mut world, "dependent", &[&custom]);
    let (owner, node) = (config_map(&mut world, "owner", &[]), world.api.list("Node").remove(0));
    world.patch(&node, json!({"metadata": {"ownerReferences": [reference(&owner)]}}));
    world.delete(&owner, Foreground);
    world.run(10);
    assert!(world.get(&owner).is_null() && !world.get(&node).is_null() && !world.get(&dependent).is_null());
    world.assert_idle();
}

#[test]
fn pods_of_deleted_job_lose_finalizer() {
    for propagation in [Background, Foreground, Orphan] {
        let mut world = World::new(0);
        let job = world.create(object("Job", "job", json!({"spec": job_spec("v1", json!({}))})));
        world.run(10);
        assert_eq!(world.api.list("Pod")[0]["metadata"]["finalizers"], json!(["batch.kubernetes.io/job-tracking"]));
        world.delete(&job, propagation);
        world.run(10);
        let finalizers: Vec<_> =
            world.api.list("Pod").iter().map(|pod| items(&pod["metadata"]["finalizers"]).len()).collect();
        assert_eq!(finalizers, if propagation == Orphan { vec![0] } else { vec![] });
        assert!(world.get(&job).is_null());
    }
}
