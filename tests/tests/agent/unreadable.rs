//! A stored object that cannot be parsed affects only itself.

use std::time::Duration;

use husk_core::Instant;
use husk_store::{Batch, Boot, Expect, ObjectKey, Options, Store};
use husk_test_support::world::{World, shell};
use serde_json::{Value, json};

use crate::agent::static_pods::write_manifest;

const CORE: &str = "/api/v1/namespaces/default";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const REPLICA_SETS: &str = "/apis/apps/v1/namespaces/default/replicasets";

/// Replaces or creates the body of an object while the agent is stopped.
fn store_body(world: &World, [resource, namespace, name]: [&str; 3], body: &str) {
    let options = Options::new(Boot { id: "a test".into(), uptime: Duration::ZERO });
    let store = Store::open(&world.data.join("state.redb"), options).expect("not in use").store;
    let key = ObjectKey::new(resource, namespace, name);
    let uid = store.object(&key).map_or_else(|| format!("{resource}-{name}"), |object| object.uid.to_string());
    store.commit(Instant::ZERO, Batch::new().put(key, &uid, body.into(), Expect::Any)).expect("stored");
}

fn wait_for(world: &mut World, path: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    world.until(path, |world| serde_json::from_str(&world.get(path)?.body).ok().filter(&is_wanted))
}

fn delete(world: &mut World, path: &str, policy: &str) {
    let response = world.send("DELETE", path, &json!({"propagationPolicy": policy}));
    assert_eq!(response.code, 200, "{response:?}");
    wait_for(world, path, |status| status["code"] == 404);
}

/// Creates a Deployment and waits until its controller has run.
fn deploy(world: &mut World, name: &str) -> Value {
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": shell("true")});
    let spec = json!({"replicas": 0, "selector": {"matchLabels": {"app": name}}, "template": template});
    world.send("POST", DEPLOYMENTS, &json!({"metadata": {"name": name}, "spec": spec})).ok();
    wait_for(world, &format!("{REPLICA_SETS}?labelSelector=app={name}"), |sets| sets["items"][0].is_object());
    wait_for(world, &format!("{DEPLOYMENTS}/{name}"), |found| found["status"]["observedGeneration"] == 1)
}

/// Creates a claim and returns the name of its volume once it is bound.
fn bind_claim(world: &mut World, name: &str) -> String {
    let path = format!("{CORE}/persistentvolumeclaims");
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    world.send("POST", &path, &json!({"metadata": {"name": name}, "spec": spec})).ok();
    let claim = wait_for(world, &format!("{path}/{name}"), |claim| claim["status"]["phase"] == "Bound");
    claim["spec"]["volumeName"].as_str().expect("a volume").into()
}

#[test]
fn deep_objects_of_an_earlier_release_keep_working() {
    let mut world = World::new(&[]);
    let cases = [("deepest", 127), ("too-deep", 128)].map(|(name, depth)| (name, depth, deploy(&mut world, name)));
    world.kill();
    for (name, depth, mut object) in cases.clone() {
        let fields = (7..depth).fold(json!({}), |inner, _| json!({"f:a": inner}));
        object["spec"]["template"]["metadata"]["managedFields"] = json!([{"operation": "Update", "fieldsV1": fields}]);
        store_body(&world, ["deployments.apps", "default", name], &object.to_string());
    }

    world.start();
    world.event("edge-7", "ObjectUnreadable", "too-deep");
    assert_eq!(world.get(&format!("{DEPLOYMENTS}/deepest")).expect("a response").body.matches("\"f:a\"").count(), 120);
    for (name, ..) in cases {
        let path = format!("{DEPLOYMENTS}/{name}");
        world.send("PATCH", &path, &json!({"spec": {"minReadySeconds": 1}})).ok();
        wait_for(&mut world, &path, |found| found["status"]["observedGeneration"] == 2);
        delete(&mut world, &path, "Foreground");
    }
}

#[test]
fn damaged_owner_keeps_its_dependents_until_it_is_deleted() {
    let mut world = World::new(&[]);
    let cases = [("a", "{\"met", "Orphan"), ("b", "[]", "Foreground"), ("c", r#"{"metadata":1}"#, "Background")];
    for (name, ..) in cases {
        deploy(&mut world, name);
    }
    // A kill could undo the controllers' last pass, and a damaged Deployment would not repeat it.
    assert_eq!(world.terminate(), Some(0));
    for (name, body, _) in cases {
        store_body(&world, ["deployments.apps", "default", name], body);
    }

    world.start();
    deploy(&mut world, "other");
    world.event("edge-7", "ObjectUnreadable", "Deployment default/a");
    assert_eq!(world.get(DEPLOYMENTS).expect("a response").warnings().len(), 3);
    let count = |list: &Value| list["items"].as_array().map_or(0, Vec::len);
    assert_eq!(count(&world.get(REPLICA_SETS).expect("a response").ok()), 4);

    for (name, _, policy) in cases {
        let path = format!("{DEPLOYMENTS}/{name}");
        assert!(world.send("PATCH", &path, &json!({"spec": {"replicas": 1}})).body.contains("delete it"));
        delete(&mut world, &path, policy);
    }
    let left = wait_for(&mut world, REPLICA_SETS, |sets| count(sets) == 2);
    assert_eq!(left["items"][0]["metadata"]["labels"]["app"], "a");
}

#[test]
fn damaged_claims_and_volumes_keep_their_data() {
    let mut world = World::new(&[]);
    let volumes = ["a", "b"].map(|name| bind_claim(&mut world, name));
    let files = volumes.each_ref().map(|name| world.data.join(husk_api::storage::VOLUMES_DIR).join(name).join("file"));
    files.iter().for_each(|file| std::fs::write(file, "data").expect("written"));
    world.kill();
    store_body(&world, ["persistentvolumeclaims", "default", "a"], "?");
    store_body(&world, ["persistentvolumes", "", &volumes[1]], "?");

    world.start();
    bind_claim(&mut world, "other");
    delete(&mut world, &format!("{CORE}/persistentvolumeclaims/a"), "Background");
    assert_eq!(bind_claim(&mut world, "a"), volumes[0]);

    let path = format!("/api/v1/persistentvolumes/{}", volumes[1]);
    world.send("DELETE", &path, &json!({})).ok();
    wait_for(&mut world, &path, |volume| volume["status"]["phase"] == "Bound");
    assert!(files.iter().all(|file| file.exists()));
}

#[test]
fn damage_to_every_kind_leaves_the_node_working() {
    let mut world = World::new(&[]);
    let groups = world.get("/apis").expect("a response").ok();
    let groups = groups["groups"].as_array().expect("groups").iter().map(|group| {
        let [name, version] =
            [&group["name"], &group["preferredVersion"]["version"]].map(|it| it.as_str().expect("set"));
        (format!("/apis/{name}/{version}"), format!(".{name}"))
    });
    let served: Vec<_> = groups
        .chain([("/api/v1".into(), String::new())])
        .map(|(path, suffix)| (world.get(&path).expect("a response").ok(), path, suffix))
        .collect();
    world.kill();

    let mut lists = Vec::new();
    for (discovery, path, suffix) in &served {
        let resources = discovery["resources"].as_array().expect("resources").iter();
        let resources = resources.filter(|resource| !resource["name"].to_string().contains('/'));
        for resource in resources.filter(|resource| resource["verbs"].to_string().contains("delete")) {
            let plural = resource["name"].as_str().expect("a name");
            let namespace = if resource["namespaced"] == true { "bad" } else { "" };
            store_body(&world, [&format!("{plural}{suffix}"), namespace, "bad"], "?");
            lists.push(format!("{path}/{plural}"));
        }
    }
    store_body(&world, ["nodes", "", "edge-7"], "?");
    store_body(&world, ["configmaps", "default", "from-file"], "?");
    write_manifest(&world, "map.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: from-file}\ndata: {a: b}\n");

    world.start();
    assert!(lists.len() > 20);
    for path in lists {
        world.get(&path).expect("a response").ok();
    }
    deploy(&mut world, "other");
    world.create("pod", &shell("sleep 1000"));
    world.wait_until_running("pod");
    wait_for(&mut world, &format!("{CORE}/configmaps/from-file"), |map| map["data"]["a"] == "b");
    let node = world.send("PATCH", "/api/v1/nodes/edge-7", &json!({"metadata": {"labels": {"a": "b"}}})).ok();
    assert!(node["huskUnreadable"].is_null());

    delete(&mut world, "/api/v1/namespaces/bad", "Background");
    assert_eq!(world.get("/api/v1/namespaces/bad/pods/bad").expect("a response").code, 404);
    assert!(!world.log().contains("panicked"), "{}", world.log());
}
