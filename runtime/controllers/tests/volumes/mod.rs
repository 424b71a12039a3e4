//! The volume controller's decisions, on a store and a disk in memory.

mod crashes;
mod world;

use std::sync::Arc;

use serde_json::{Value, json};

use crate::volumes::world::{World, claim, volume};

/// Returns a world in which the claim `data` is bound to the provisioned volume `pvc-u1`.
fn bound() -> World {
    let mut world = World::new();
    world.create(claim("data", json!({})));
    assert_eq!(world.settle(), [""; 0]);
    assert_eq!((world.phase("data"), world.phase("pvc-u1")), ("Bound".into(), "Bound".into()));
    world
}

fn uses_data() -> Value {
    json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}})
}

fn add_class(world: &mut World, name: &str, provisioner: &str, mode: &str) {
    let class = json!({"metadata": {"name": name}, "provisioner": provisioner, "volumeBindingMode": mode});
    world.state.classes.push(Arc::new(class));
}

#[test]
fn classes_of_other_distributions_are_provisioned() {
    for class in [json!("local-path"), json!("standard"), json!("microk8s-hostpath"), json!("k3s"), Value::Null] {
        let mut world = World::new();
        add_class(&mut world, "k3s", "rancher.io/local-path", "Immediate");
        world.create(claim("data", json!({"storageClassName": class})));
        world.settle();
        assert_eq!(world.phase("data"), "Bound", "{class}");
        assert_eq!(world.state.directories["pvc-u1"].as_deref(), Some("default/data"));
    }
}

#[test]
fn impossible_claim_stays_pending_without_writes() {
    for (spec, expected) in [
        (json!({"resources": {"requests": {"storage": "2Gi"}}}), "requests 2Gi, but the disk that holds /data/volumes"),
        (json!({"storageClassName": "gp2"}), "storageclass.storage.k8s.io \"gp2\" not found; create it"),
        (json!({"storageClassName": "longhorn"}), "provisioner \"driver.longhorn.io\""),
        (json!({"storageClassName": ""}), "FailedBinding: no persistent volumes available"),
        (json!({"volumeMode": "Block"}), "Block is not supported"),
        (json!({"selector": {}}), "Selector is not supported"),
        (json!({"dataSource": {"name": "other"}}), "dataSource is not supported"),
        (json!({"volumeName": "absent"}), "volume \"absent\" does not exist"),
    ] {
        let mut world = World::new();
        add_class(&mut world, "longhorn", "driver.longhorn.io", "Immediate");
        world.create(claim("data", spec));
        assert_eq!(world.plan().steps, []);
        let conditions = world.settle();
        assert!(conditions.len() == 1 && conditions[0].contains(expected), "{conditions:?}");
    }
}

#[test]
fn binding_can_wait_for_a_pod() {
    let mut world = World::new();
    add_class(&mut world, "late", "husk.dev/local", "WaitForFirstConsumer");
    world.create(claim("data", json!({"storageClassName": "late"})));
    assert!(world.settle()[0].starts_with("WaitForFirstConsumer"));
    world.add_pod(uses_data(), "Pending", true);
    world.settle();
    assert_eq!(world.phase("data"), "Bound");
}

#[test]
fn claims_get_the_smallest_suitable_volume() {
    let mut world = World::new();
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["other"]}]});
    world.create(volume("elsewhere", "1Mi", json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}})));
    world.create(volume("read-only", "1Mi", json!({"accessModes": ["ReadOnlyMany"]})));
    world.create(volume("reserved", "9Mi", json!({"claimRef": {"namespace": "default", "name": "owner"}})));
    for (name, size) in [("tiny", "1Ki"), ("named", "1Mi"), ("large", "5Mi"), ("small", "2Mi"), ("labelled", "8Mi")] {
        world.create(volume(name, size, json!({})));
    }
    let cases = [
        ("any", json!({"storageClassName": "manual"}), "small"),
        ("owner", json!({}), "reserved"),
        ("selects", json!({"storageClassName": "manual", "selector": {"matchLabels": {"id": "labelled"}}}), "labelled"),
        ("names", json!({"storageClassName": "manual", "volumeName": "named"}), "named"),
    ];
    cases.iter().for_each(|(name, spec, _)| world.create(claim(name, spec.clone())));
    world.create(claim("second", json!({"storageClassName": "manual", "volumeName": "named"})));
    world.create(claim("greedy", json!({"storageClassName": "manual", "volumeName": "tiny"})));
    let conditions = [
        "FailedBinding: volume \"named\" already bound to a different claim.",
        "VolumeMismatch: Cannot bind to requested volume \"tiny\": requested PV is too small",
    ];
    assert_eq!(world.settle(), conditions);
    for (name, _, expected) in cases {
        assert_eq!((world.volume_of(name), world.phase(name)), (expected.into(), "Bound".into()));
    }
    assert_eq!(world.phase("large"), "Available");
}

#[test]
fn claim_grows_up_to_the_disk() {
    let mut world = bound();
    for (request, capacity, conditions) in [("5Mi", "5Mi", 0), ("5Ti", "5Mi", 1), ("6Mi", "6Mi", 0)] {
        world.edit("data", |claim| claim["spec"]["resources"]["requests"]["storage"] = request.into());
        assert_eq!(world.settle().len(), conditions);
        assert_eq!(world.get("data").expect("a claim")["status"]["capacity"]["storage"], capacity);
    }
}

#[test]
fn claim_in_use_and_bound_volume_are_protected() {
    let mut world = bound();
    world.delete("pvc-u1");
    world.settle();
    world.add_pod(uses_data(), "Running", true);
    world.delete("data");
    world.settle();
    assert_eq!((world.phase("data"), world.phase("pvc-u1")), ("Bound".into(), "Bound".into()));
    // The pod is force-deleted and replaced, and its containers are still running.
    world.state.consumers.clear();
    world.add_pod(uses_data(), "Pending", false);
    world.state.mounted.insert("u1".into());
    assert!(world.plan().waits_for_unmount && world.plan().steps.is_empty());
    world.state.mounted.clear();
    world.settle();
    assert!(world.state.claims.is_empty() && world.state.volumes.is_empty() && world.state.directories.is_empty());
}

#[test]
fn waiting_pod_does_not_protect_a_pending_claim() {
    let mut world = World::new();
    world.create(claim("data", json!({"storageClassName": "gp2"})));
    world.add_pod(uses_data(), "Pending", true);
    world.delete("data");
    world.settle();
    assert_eq!(world.phase("data"), "gone");
}

#[test]
fn retained_volume_is_reused_only_on_request() {
    let mut world = bound();
    world.edit("pvc-u1", |volume| volume["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into());
    world.delete("data");
    world.settle();
    world.create(claim("data", json!({})));
    world.settle();
    assert_eq!(world.phase("pvc-u1"), "Released");
    assert_ne!(world.volume_of("data"), "pvc-u1");
    world.edit("pvc-u1", |volume| volume["spec"]["claimRef"] = Value::Null);
    world.create(claim("heir", json!({})));
    world.settle();
    assert_eq!(world.volume_of("heir"), "pvc-u1");
    assert_eq!(world.state.directories["pvc-u1"].as_deref(), Some("default/heir"));
}

#[test]
fn directories_of_other_volumes_are_never_removed() {
    let mut world = bound();
    let spec = json!({"persistentVolumeReclaimPolicy": "Delete", "hostPath": {"path": "/data/volumes/pvc-u1/db"}});
    world.create(volume("manual", "1Mi", spec));
    world.create(claim("other", json!({"storageClassName": "manual"})));
    world.settle();
    world.delete("data");
    world.delete("other");
    assert_eq!(world.settle().len(), 2);
    assert_eq!((world.phase("pvc-u1"), world.phase("manual")), ("Failed".into(), "Failed".into()));
    assert!(world.state.directories.contains_key("pvc-u1"));
}

#[test]
fn ephemeral_volume_gets_a_claim_that_its_pod_owns() {
    let mut world = World::new();
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": claim("", json!({}))["spec"]});
    world.add_pod(json!({"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}}), "Pending", true);
    world.settle();
    let metadata = &world.get("web-scratch").expect("a claim")["metadata"];
    assert_eq!((&metadata["ownerReferences"][0]["uid"], &metadata["labels"]["a"]), (&json!("pod"), &json!("b")));
    assert_eq!(world.phase("web-scratch"), "Bound");
}

#[test]
fn ephemeral_volume_does_not_protect_a_foreign_claim() {
    let mut world = World::new();
    world.create(claim("web-scratch", json!({})));
    let template = json!({"spec": claim("", json!({}))["spec"]});
    world.add_pod(json!({"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}}), "Pending", true);
    world.settle();
    world.delete("web-scratch");
    world.settle();
    assert_eq!(world.get("web-scratch").expect("a claim")["metadata"]["ownerReferences"][0]["uid"], "pod");
}
