//! The migration of owner references that were stored before the agent had a garbage collector.

use husk_core::Instant;
use husk_store::{Batch, Boot, Expect, ObjectKey, Options, Store};
use husk_test_support::world::World;
use serde_json::{Value, json};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn map(name: &str, owners: &Value) -> Value {
    let metadata = json!({"namespace": "default", "name": name, "ownerReferences": owners});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
}

fn metadata(world: &World, name: &str) -> Value {
    world.get(&format!("{MAPS}/{name}")).expect("a response").ok()["metadata"].clone()
}

#[test]
fn upgrade_keeps_objects_whose_owners_never_existed() {
    let mut world = World::new(&[]);
    let owner = world.send("POST", MAPS, &map("owner", &json!([]))).ok();
    let present = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": owner["metadata"]["uid"]}]);
    let missing = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "elsewhere"}]);
    world.kill();

    // The store of an earlier release has no marker.
    let mut batch = Batch::new().delete(ObjectKey::new("migrations.husk.dev", "", "owner-references"), Expect::Any);
    for (name, owners) in [("saved", &missing), ("owned", &present)] {
        let mut object = map(name, owners);
        object["metadata"]["uid"] = name.into();
        let key = ObjectKey::new("configmaps", "default", name);
        batch = batch.put(key, name, object.to_string().into_bytes(), Expect::Absent);
    }
    let options = Options::new(Boot { id: "a test".into(), uptime: std::time::Duration::ZERO });
    let store = Store::open(&world.data.join("state.redb"), options).expect("not in use").store;
    store.commit(Instant::ZERO, batch).expect("stored");
    drop(store);

    world.start();
    let moved: Value = world.until("the reference is moved", |world| {
        let saved = metadata(world, "saved");
        serde_json::from_str(saved["annotations"]["husk.dev/unresolved-owner-references"].as_str()?).ok()
    });
    assert_eq!(moved, missing);

    // The migration has listed the ConfigMaps by now, so a new one is subject to garbage collection.
    world.send("POST", MAPS, &map("new", &missing)).ok();
    world.until("the new object is collected", |world| (world.get(&format!("{MAPS}/new"))?.code == 404).then_some(()));
    assert!(metadata(&world, "saved")["ownerReferences"].is_null());
    assert_eq!(metadata(&world, "owned")["ownerReferences"], present);
}
