//! PersistentVolumeClaims: their data, size, protection and reclaim policies.

use std::fs;
use std::path::PathBuf;

use husk_test_support::world::{World, shell};
use serde_json::{Value, json};

use crate::agent::static_pods::write_manifest;

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const DATA: &str = "/api/v1/namespaces/default/persistentvolumeclaims/data";
const VOLUMES: &str = "/api/v1/persistentvolumes";

fn claim_spec(size: &str, mode: &str) -> Value {
    json!({"accessModes": [mode], "resources": {"requests": {"storage": size}}})
}

fn create_claim(world: &World, spec: &Value) {
    let claim =
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec});
    world.send("POST", CLAIMS, &claim).ok();
}

/// Waits until the claim is bound, and returns the API path of its volume and the directory.
fn wait_until_bound(world: &mut World) -> (String, PathBuf) {
    let claim = world.until("bound", |world| Some(world.get(DATA)?.ok()).filter(|c| c["status"]["phase"] == "Bound"));
    let path = format!("{VOLUMES}/{}", claim["spec"]["volumeName"].as_str().expect("a name"));
    let volume = world.get(&path).expect("a response").ok();
    (path, volume["spec"]["hostPath"]["path"].as_str().expect("a path").into())
}

/// Returns a pod that runs a script with the claim at `/data`, prints `done`, and keeps running.
fn user(script: &str) -> Value {
    let mut spec = shell(&format!("{script}; echo done; sleep 1000"));
    spec["terminationGracePeriodSeconds"] = 1.into();
    spec["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/data"}]);
    spec
}

fn output(world: &mut World, pod: &str) -> String {
    world.until("done", |world| Some(world.container_log(pod, "app")?.strip_suffix("done\n")?.to_owned()))
}

fn wait_until_removed(world: &mut World, path: &str) {
    world.until(path, |world| (world.get(path)?.code == 404).then_some(()));
}

#[test]
fn data_outlives_pod_crash_and_store() {
    let mut world = World::new(&[]);
    let append = user("echo x >> /data/log; cat /data/log");
    world.create("first", &append);
    world.event("first", "FailedScheduling", "persistentvolumeclaim \"data\" not found");
    create_claim(&world, &claim_spec("1Mi", "ReadWriteOnce"));
    assert_eq!(output(&mut world, "first"), "x\n");
    world.delete("first");
    world.wait_until_gone("first");
    world.create("second", &append);
    assert_eq!(output(&mut world, "second"), "x\nx\n");
    world.wait_until_running("second");
    world.kill();
    world.start();
    assert_eq!(output(&mut world, "second"), "x\nx\nx\n");

    world.kill();
    world.remove_journal();
    fs::write(world.data.join("state.redb"), "damaged").expect("written");
    world.start();
    create_claim(&world, &claim_spec("1Mi", "ReadWriteOnce"));
    world.event("data", "VolumeRecovered", "Retain");
    world.create("third", &append);
    assert_eq!(output(&mut world, "third"), "x\nx\nx\nx\n");
}

#[test]
fn size_is_shared_recounted_and_expandable() {
    let mut world = World::new(&[]);
    create_claim(&world, &claim_spec("64Ki", "ReadWriteMany"));
    let (_, directory) = wait_until_bound(&mut world);
    fs::write(directory.join("seed"), vec![b'x'; 24 << 10]).expect("written");
    let copy = |name: &str| format!("cp /data/seed /data/{name} 2>/tmp/error && echo fits || echo full");
    world.create("a", &user(&copy("a")));
    assert_eq!(output(&mut world, "a"), "fits\n");
    world.create("b", &user(&format!("{}; rm /data/b", copy("b"))));
    assert_eq!(output(&mut world, "b"), "full\n");
    world.delete("b");
    world.wait_until_gone("b");

    world.kill();
    world.start();
    assert_eq!(output(&mut world, "a"), "fits\n");
    world.create("c", &user(&format!("{}; rm /data/c /data/a; {}", copy("c"), copy("c"))));
    assert_eq!(output(&mut world, "c"), "full\nfits\n");
    let metrics = world.get("/metrics").expect("a response").body;
    let capacity = "kubelet_volume_stats_capacity_bytes{namespace=\"default\",persistentvolumeclaim=\"data\"} 65536";
    assert!(metrics.contains(capacity), "{metrics}");

    world.create("d", &user("echo started; until cp /data/seed /data/d 2>/tmp/error; do sleep 0.1; done"));
    world.until("started", |world| world.container_log("d", "app").filter(|log| log == "started\n"));
    world.send("PATCH", DATA, &json!({"spec": {"resources": {"requests": {"storage": "1Mi"}}}})).ok();
    assert_eq!(output(&mut world, "d"), "started\n");
}

#[test]
fn deletion_waits_for_the_pod_and_removes_the_data() {
    let mut world = World::new(&[]);
    create_claim(&world, &claim_spec("1Mi", "ReadWriteOncePod"));
    let (volume, directory) = wait_until_bound(&mut world);
    world.create("holder", &user("echo x >> /data/log; cat /data/log"));
    world.wait_until_running("holder");
    assert_eq!(output(&mut world, "holder"), "x\n");
    world.create("another", &user("true"));
    world.event("another", "FailedScheduling", "ReadWriteOncePod");
    world.send("DELETE", DATA, &json!({})).ok();
    world.kill();
    world.start();
    assert_eq!(output(&mut world, "holder"), "x\nx\n");
    world.event("another", "FailedScheduling", "0/1 nodes are available");
    world.delete("another");
    world.wait_until_gone("another");
    assert_eq!(world.get(DATA).expect("a response").code, 200);
    world.delete("holder");
    wait_until_removed(&mut world, &volume);
    assert_eq!(world.get(DATA).expect("a response").code, 404);
    assert_eq!(fs::read_dir(directory.parent().expect("a parent")).expect("readable").count(), 0);
}

#[test]
fn host_path_volume_is_bound_and_retained() {
    let mut world = World::new(&[]);
    create_claim(&world, &claim_spec("1Ei", "ReadWriteOnce"));
    world.event("data", "ProvisioningFailed", "the claim requests 1Ei, but the disk");
    let mut spec = user("echo x > /data/log; echo y 2>/tmp/error > /all/log || cat /all/sub/log");
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/data", "subPath": "sub"}, {"name": "v", "mountPath": "/all", "readOnly": true}]);
    world.create("web", &spec);
    world.event("web", "FailedScheduling", "pod has unbound immediate PersistentVolumeClaims");
    let directory = world.path("usb");
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "usb"}, "spec": {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Ei"},
        "hostPath": {"path": directory},
        "storageClassName": "husk-local",
    }});
    world.send("POST", VOLUMES, &volume).ok();
    assert!(output(&mut world, "web").ends_with("x\n"));
    world.delete("web");
    world.send("DELETE", DATA, &json!({})).ok();
    let path = format!("{VOLUMES}/usb");
    world.until("released", |world| (world.get(&path)?.ok()["status"]["phase"] == "Released").then_some(()));
    world.send("DELETE", &path, &json!({})).ok();
    wait_until_removed(&mut world, &path);
    assert!(directory.join("sub/log").exists() && !directory.join("log").exists());
}

#[test]
fn ephemeral_claim_is_deleted_with_its_pod() {
    let mut world = World::new(&[]);
    let mut spec = user("echo x > /data/log; cat /data/log");
    let template = json!({"spec": claim_spec("1Mi", "ReadWriteOnce")});
    spec["volumes"] = json!([{"name": "v", "ephemeral": {"volumeClaimTemplate": template}}]);
    let pod = world.create("web", &spec);
    assert_eq!(output(&mut world, "web"), "x\n");
    let claim = world.get(&format!("{CLAIMS}/web-v")).expect("a response").ok();
    assert_eq!(claim["metadata"]["ownerReferences"][0]["uid"], pod["metadata"]["uid"]);
    world.delete("web");
    wait_until_removed(&mut world, &format!("{VOLUMES}/{}", claim["spec"]["volumeName"].as_str().expect("a name")));
}

#[test]
fn namespace_deletion_removes_claims_in_use() {
    let mut world = World::new(&[]);
    let shop = "/api/v1/namespaces/shop";
    let object = |kind: &str, name: &str, spec: Value| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    world.send("POST", "/api/v1/namespaces", &object("Namespace", "shop", json!({}))).ok();
    let claim = object("PersistentVolumeClaim", "data", claim_spec("1Mi", "ReadWriteOnce"));
    world.send("POST", &format!("{shop}/persistentvolumeclaims"), &claim).ok();
    world.send("POST", &format!("{shop}/pods"), &object("Pod", "web", user("true"))).ok();
    let pod = format!("{shop}/pods/web");
    world.until("running", |world| (world.get(&pod)?.ok()["status"]["phase"] == "Running").then_some(()));
    world.send("DELETE", shop, &json!({})).ok();
    wait_until_removed(&mut world, shop);
    world.until("no volumes", |world| (world.get(VOLUMES)?.ok()["items"] == json!([])).then_some(()));
}

/// Returns a manifest with the claim and a pod.
fn manifest(pod: &Value) -> String {
    let object = |kind: &str, name: &str, spec: &Value| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    let claim = object("PersistentVolumeClaim", "data", &claim_spec("8Ki", "ReadWriteOnce"));
    format!("{claim}\n---\n{}\n", object("Pod", "web", pod))
}

#[test]
fn static_pod_uses_the_claim_of_its_manifest() {
    let mut world = World::new(&[]);
    write_manifest(&world, "web.yaml", &manifest(&user("echo x >> /data/log; cat /data/log")));
    assert_eq!(output(&mut world, "web-edge-7"), "x\n");
    world.kill();
    world.remove_journal();
    fs::remove_file(world.data.join("state.redb")).expect("removed");
    world.start();
    assert_eq!(output(&mut world, "web-edge-7"), "x\nx\n");
}

#[test]
fn claim_of_husk_run_is_limited_and_kept() {
    let world = World::without_agent(&[]);
    let mut pod = user("echo x >> /data/log; touch /data/a; touch /data/b; exit 0");
    pod["restartPolicy"] = "Never".into();
    let [file, data] = ["web.yaml", "run"].map(|name| world.path(name).display().to_string());
    fs::write(&file, manifest(&pod)).expect("written");
    for expected in ["x\n", "x\nx\n"] {
        let output = world.husk_stdout(&["run", "--data-dir", &data, &file]);
        assert!(output.contains("No space left on device"), "{output}");
        assert_eq!(fs::read_to_string(world.path("run/claims/default/data/log")).expect("a file"), expected);
    }
}

/// Waits until a pod is unschedulable with a message that contains `cause`.
fn wait_until_unschedulable(world: &mut World, name: &str, cause: &str) {
    let names_cause = |condition: &Value| {
        condition["type"] == "PodScheduled"
            && condition["status"] == "False"
            && condition["reason"] == "Unschedulable"
            && condition["message"].as_str().is_some_and(|message| message.contains(cause))
    };
    world.pod_until(name, |pod| pod["status"]["conditions"].as_array().into_iter().flatten().any(names_cause));
}

#[test]
fn pod_is_unschedulable_until_its_claim_is_usable() {
    let mut world = World::new(&[]);
    world.create("first", &user("true"));
    wait_until_unschedulable(&mut world, "first", "0/1 nodes are available: persistentvolumeclaim \"data\" not found.");
    create_claim(&world, &claim_spec("1Ei", "ReadWriteOnce"));
    wait_until_unschedulable(&mut world, "first", "pod has unbound immediate PersistentVolumeClaims");
    world.kill();
    world.start();
    world.send("DELETE", DATA, &json!({})).ok();
    world.delete("first");
    wait_until_removed(&mut world, DATA);

    world.create("second", &user("true"));
    wait_until_unschedulable(&mut world, "second", "not found");
    world.kill();
    world.start();
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "late"},
        "provisioner": husk_api::storage::PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer",
    });
    world.send("POST", "/apis/storage.k8s.io/v1/storageclasses", &class).ok();
    let mut spec = claim_spec("1Mi", "ReadWriteOncePod");
    spec["storageClassName"] = "late".into();
    create_claim(&world, &spec);
    world.wait_until_running("second");
    world.create("third", &user("true"));
    wait_until_unschedulable(&mut world, "third", "ReadWriteOncePod");
    world.delete("second");
    world.wait_until_running("third");
}

#[test]
fn husk_run_rejects_claim_larger_than_disk() {
    let ended = husk_test_support::husk::run_text(&manifest(&user("true")).replace("8Ki", "1Ei"), &[]);
    assert_eq!(ended.code, Some(2), "{}", ended.stderr);
    assert!(ended.stderr.contains("requests 1Ei, but the disk"), "{}", ended.stderr);
}
