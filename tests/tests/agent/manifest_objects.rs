//! Objects other than Pods in the manifest directory and in bundles.

use std::fs;

use husk_test_support::world::{World, sleeper};
use serde_json::{Value, json};

use crate::agent::static_pods::{MANIFEST, write_manifest};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const INGRESS: &str = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}}\n";

fn map(name: &str, value: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {{key: {value}}}\n")
}

fn deployment(image: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: web}}\nspec:\n  selector: {{matchLabels: {{a: b}}}}\n  template:\n    metadata: {{labels: {{a: b}}}}\n    spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: app, image: {image}}}]}}\n"
    )
}

fn find(world: &World, collection: &str, name: &str) -> Option<Value> {
    let response = world.get(&format!("{collection}/{name}")).expect("a response");
    (response.code != 404).then(|| response.ok())
}

fn wait_for(world: &mut World, collection: &str, name: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    world.until(name, |world| find(world, collection, name).filter(|object| wanted(object)))
}

fn wait_for_map(world: &mut World, name: &str, value: &str) -> Value {
    wait_for(world, MAPS, name, |map| map["data"]["key"] == value)
}

fn wait_until_pruned(world: &mut World, collection: &str, name: &str) {
    world.until(&format!("{name} is pruned"), |world| find(world, collection, name).is_none().then_some(()));
}

fn remove(world: &World, file: &str) {
    fs::remove_file(world.path("manifests").join(file)).expect("removed");
}

/// Waits until the agent has applied and pruned everything that was written before.
fn synchronize(world: &mut World) {
    write_manifest(world, "zz-marker.yaml", &map("zz-marker", "a"));
    wait_for_map(world, "zz-marker", "a");
    remove(world, "zz-marker.yaml");
    wait_until_pruned(world, MAPS, "zz-marker");
}

#[test]
fn objects_are_applied_updated_recreated_and_pruned() {
    let mut world = World::new(&[]);
    let secret = |data: &str| format!("{{apiVersion: v1, kind: Secret, metadata: {{name: s}}, stringData: {data}}}\n");
    write_manifest(
        &world,
        "a.yaml",
        &[map("first", "a"), INGRESS.into(), map("second", "a"), secret("{p: a, q: b}")].join("---\n"),
    );
    let first = wait_for_map(&mut world, "first", "a");
    wait_for_map(&mut world, "second", "a");
    assert_eq!(first["metadata"]["annotations"]["husk.dev/manifest"], "a.yaml");
    world.until("the log entry", |world| world.log().contains("is skipped, because it is invalid").then_some(()));

    write_manifest(&world, "a.yaml", &[map("first", "b"), secret("{p: a}")].join("---\n"));
    assert_eq!(wait_for_map(&mut world, "first", "b")["metadata"]["uid"], first["metadata"]["uid"]);
    wait_until_pruned(&mut world, MAPS, "second");
    wait_for(&mut world, "/api/v1/namespaces/default/secrets", "s", |secret| secret["data"] == json!({"p": "YQ=="}));

    fs::rename(world.path("manifests/a.yaml"), world.path("manifests/b.yaml")).expect("renamed");
    let moved =
        wait_for(&mut world, MAPS, "first", |map| map["metadata"]["annotations"]["husk.dev/manifest"] == "b.yaml");
    assert_eq!(moved["metadata"]["uid"], first["metadata"]["uid"]);

    world.send("DELETE", &format!("{MAPS}/first"), &json!({})).ok();
    assert_ne!(wait_for_map(&mut world, "first", "b")["metadata"]["uid"], first["metadata"]["uid"]);
    remove(&world, "b.yaml");
    wait_until_pruned(&mut world, MAPS, "first");
}

#[test]
fn restart_prunes_only_removed_files_and_rewrites_nothing() {
    let mut world = World::new(&[]);
    for name in ["stays", "goes", "breaks", "moves"] {
        write_manifest(&world, &format!("{name}.yaml"), &map(name, "a"));
    }
    let kept = ["stays", "breaks", "moves"];
    let before = kept.map(|name| Some(wait_for_map(&mut world, name, "a")));
    wait_for_map(&mut world, "goes", "a");
    world.kill();
    remove(&world, "goes.yaml");
    remove(&world, "moves.yaml");
    write_manifest(&world, "breaks.yaml", "apiVersion: v1\nkind: Conf");
    write_manifest(&world, "moved.yaml", &map("moves", "["));
    world.start();
    wait_until_pruned(&mut world, MAPS, "goes");
    synchronize(&mut world);
    assert_eq!(kept.map(|name| find(&world, MAPS, name)), before);
    world.event("edge-7", "FailedValidation", "breaks.yaml");
}

#[test]
fn missing_directory_prunes_nothing() {
    let mut world = World::new(&[]);
    write_manifest(&world, "a.yaml", &map("first", "a"));
    let before = wait_for_map(&mut world, "first", "a");
    fs::rename(world.path("manifests"), world.path("away")).expect("renamed");
    world.signal("HUP");
    world.event("edge-7", "FailedValidation", "can't list");
    fs::rename(world.path("away"), world.path("manifests")).expect("renamed");
    world.signal("HUP");
    synchronize(&mut world);
    assert_eq!(find(&world, MAPS, "first"), Some(before));
}

#[test]
fn objects_of_clients_are_left_alone() {
    let mut world = World::new(&[]);
    let create = |metadata: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"key": "own"}});
    let own = world.send("POST", MAPS, &create(json!({"name": "own"}))).ok();
    let copy = json!({"name": "copy", "annotations": {"husk.dev/manifest": "gone.yaml"}});
    let copy = world.send("POST", MAPS, &create(copy)).ok();
    write_manifest(&world, "a.yaml", &map("own", "a"));
    world.event(
        "edge-7",
        "FailedApply",
        "ConfigMap default/own is not applied: it exists and does not come from a file",
    );
    synchronize(&mut world);
    assert_eq!([find(&world, MAPS, "own"), find(&world, MAPS, "copy")], [Some(own), Some(copy)]);
    world
        .send(
            "PUT",
            &format!("{MAPS}/own"),
            &create(json!({"name": "own", "annotations": {"husk.dev/manifest": "a.yaml"}})),
        )
        .ok();
    wait_for_map(&mut world, "own", "a");

    write_manifest(&world, "0.yaml", &map("own", "b"));
    world.event("edge-7", "FailedApply", "is in a.yaml already");
    wait_for_map(&mut world, "own", "a");
}

#[test]
fn namespaces_come_first_and_outlive_their_files() {
    let mut world = World::new(&[]);
    let maps = "/api/v1/namespaces/plant/configmaps";
    write_manifest(&world, "a.yaml", &map("first, namespace: plant", "a"));
    world.event("edge-7", "FailedApply", "namespaces \"plant\" not found");
    write_manifest(&world, "b.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: plant}}");
    wait_for(&mut world, maps, "first", |_| true);
    remove(&world, "a.yaml");
    remove(&world, "b.yaml");
    wait_until_pruned(&mut world, maps, "first");
    synchronize(&mut world);
    assert_eq!(find(&world, "/api/v1/namespaces", "plant").expect("it is kept")["status"]["phase"], "Active");
}

#[test]
fn claims_outlive_their_files() {
    let mut world = World::new(&[]);
    let claims = "/api/v1/namespaces/default/persistentvolumeclaims";
    let spec = "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}";
    write_manifest(
        &world,
        "a.yaml",
        &format!("{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data}}, spec: {spec}}}"),
    );
    wait_for(&mut world, claims, "data", |_| true);
    remove(&world, "a.yaml");
    synchronize(&mut world);
    assert!(find(&world, claims, "data").expect("it is kept")["metadata"]["deletionTimestamp"].is_null());
}

#[test]
fn static_pod_uses_a_config_map_of_its_directory() {
    let mut world = World::new(&[]);
    let pod = MANIFEST.replace("sleep 1000]", "echo $key && sleep 1000], envFrom: [{configMapRef: {name: settings}}]");
    write_manifest(&world, "a.yaml", &[pod, map("settings", "hello")].join("---\n"));
    let mirror = world.wait_until_running("beacon-edge-7");
    assert_eq!(mirror["metadata"]["annotations"]["kubernetes.io/config.source"], "file");
    world.until("its log", |world| world.container_log("beacon-edge-7", "app").filter(|log| log == "hello\n"));
}

#[test]
fn deployment_finds_an_image_beside_its_file() {
    let mut world = World::new(&[]);
    fs::write(world.path("manifests/own.wat"), sleeper("own")).expect("written");
    write_manifest(&world, "web.yaml", &deployment("./own.wat"));
    wait_for(&mut world, DEPLOYMENTS, "web", |web| web["status"]["readyReplicas"] == 1);
    remove(&world, "web.yaml");
    world.until("its pod is gone", |world| {
        (world.get(husk_test_support::world::PODS)?.ok()["items"] == json!([])).then_some(())
    });
}

#[test]
fn changed_job_is_replaced() {
    let mut world = World::new(&[]);
    let job = |word: &str| {
        let pod =
            format!("{{restartPolicy: Never, containers: [{{name: app, image: busybox, command: [echo, {word}]}}]}}");
        format!(
            "{{apiVersion: batch/v1, kind: Job, metadata: {{name: once}}, spec: {{ttlSecondsAfterFinished: 0, template: {{spec: {pod}}}}}}}"
        )
    };
    write_manifest(&world, "job.yaml", &job("one"));
    let first = wait_for(&mut world, JOBS, "once", |_| true);
    assert!(first["spec"]["ttlSecondsAfterFinished"].is_null(), "{first}");
    write_manifest(&world, "job.yaml", &job("two"));
    let second = wait_for(&mut world, JOBS, "once", |job| job["metadata"]["uid"] != first["metadata"]["uid"]);
    assert_eq!(second["spec"]["template"]["spec"]["containers"][0]["command"][1], "two");
}

#[test]
fn bundle_objects_follow_the_bundle() {
    let mut world = World::new(&[]);
    let data = world.data.display().to_string();
    let husk = |world: &World, arguments: &str| {
        let mut command = world.husk(&arguments.split(' ').collect::<Vec<_>>());
        let output = command.current_dir(world.path(".")).output().expect("husk starts");
        assert!(output.status.success(), "{arguments}: {output:?}");
    };
    let import = |world: &World, version: &str, files: &str| {
        fs::write(world.path("web.wat"), sleeper(version)).expect("written");
        husk(world, &format!("bundle build {files} --image app=web.wat --name edge -o {version}.tar"));
        husk(world, &format!("bundle import {version}.tar --data-dir {data}"));
    };
    fs::write(world.path("web.yaml"), [deployment("app"), INGRESS.into()].join("---\n")).expect("written");
    // This file ends inside a block scalar, whose trailing space must survive.
    fs::write(world.path("map.yaml"), map("settings", "").replace("{key: }\n", "\n  key: |-\n    a "))
        .expect("written");
    import(&world, "one", "web.yaml map.yaml");
    wait_for_map(&mut world, "settings", "a ");
    let first = wait_for(&mut world, DEPLOYMENTS, "web", |_| true);
    // The same manifest with another module changes the template.
    import(&world, "two", "web.yaml");
    wait_for(&mut world, DEPLOYMENTS, "web", |web| web["spec"]["template"] != first["spec"]["template"]);
    wait_until_pruned(&mut world, MAPS, "settings");
    husk(&world, &format!("bundle remove edge --data-dir {data}"));
    wait_until_pruned(&mut world, DEPLOYMENTS, "web");
}
