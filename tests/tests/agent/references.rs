//! Objects that pods reference. Pods wait for them to be created and pick up changes to them.

use husk_test_support::world::{PODS, World, shell};
use serde_json::{Value, json};

pub(super) fn put(world: &World, kind: &str, name: &str, data: &Value) {
    let resource = format!("/api/v1/namespaces/default/{}s", kind.to_lowercase());
    let object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "data": data});
    let exists = world.get(&format!("{resource}/{name}")).is_some_and(|answer| answer.code == 200);
    match exists {
        true => world.send("PUT", &format!("{resource}/{name}"), &object).ok(),
        false => world.send("POST", &resource, &object).ok(),
    };
}

/// Waits until this is the last line in the log of the pod's container.
fn wait_for_line(world: &mut World, pod: &str, line: &str) {
    world.until(line, |world| (world.container_log(pod, "app")?.lines().last()? == line).then_some(()));
}

/// Waits until the container is waiting for this reason, with a message that contains the text.
fn wait_for_reason(world: &mut World, pod: &str, reason: &str, text: &str) {
    world.pod_until(pod, |pod| {
        let waiting = &pod["status"]["containerStatuses"][0]["state"]["waiting"];
        waiting["reason"] == reason && waiting["message"].as_str().unwrap_or_default().contains(text)
    });
}

// spec: META-04
#[test]
fn pod_starts_once_referenced_objects_exist() {
    let mut world = World::new(&[]);
    let mut spec = shell("echo $A $B; sleep 1000");
    spec["containers"][0]["env"] = json!([
        {"name": "A", "valueFrom": {"configMapKeyRef": {"name": "conf", "key": "a"}}},
        {"name": "B", "valueFrom": {"secretKeyRef": {"name": "key", "key": "b"}}},
    ]);
    world.create("web", &spec);
    wait_for_reason(&mut world, "web", "CreateContainerConfigError", "\"conf\" not found");
    put(&world, "ConfigMap", "conf", &json!({"other": "1"}));
    wait_for_reason(&mut world, "web", "CreateContainerConfigError", "couldn't find key a in ConfigMap default/conf");
    put(&world, "ConfigMap", "conf", &json!({"a": "1"}));
    wait_for_reason(&mut world, "web", "CreateContainerConfigError", "\"key\" not found");
    // The pod still waits after an agent crash.
    world.kill();
    world.start();
    wait_for_reason(&mut world, "web", "CreateContainerConfigError", "\"key\" not found");
    put(&world, "Secret", "key", &json!({"b": "Mg=="}));
    world.wait_until_running("web");
    wait_for_line(&mut world, "web", "1 2");

    let mut spec = shell("cat /conf/late; echo; sleep 1000");
    spec["volumes"] = json!([{"name": "conf", "configMap": {"name": "late"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "conf", "mountPath": "/conf"}]);
    world.create("mounts", &spec);
    world.event("mounts", "FailedMount", "MountVolume.SetUp failed for volume \"conf\" : configmap \"late\" not found");
    put(&world, "ConfigMap", "late", &json!({"late": "than never"}));
    world.wait_until_running("mounts");
    wait_for_line(&mut world, "mounts", "than never");
}

// spec: META-02, META-05
#[test]
fn volume_files_follow_objects_and_labels() {
    let mut world = World::new(&[]);
    put(&world, "ConfigMap", "conf", &json!({"a": "0", "b": "0"}));
    put(&world, "Secret", "key", &json!({"k": "b2xk"}));
    let mut spec = shell("while true; do echo $(cat /conf/a) $(cat /all/k) $(cat /all/labels); sleep 0.1; done");
    spec["volumes"] = json!([
        {"name": "conf", "configMap": {"name": "conf"}},
        {"name": "all", "projected": {"sources": [
            {"secret": {"name": "key"}},
            {"downwardAPI": {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
        ]}},
    ]);
    spec["containers"][0]["volumeMounts"] =
        json!([{"name": "conf", "mountPath": "/conf"}, {"name": "all", "mountPath": "/all"}]);
    let pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "labels": {"app": "web"}}, "spec": spec});
    world.send("POST", PODS, &pod).ok();
    let before = world.wait_until_running("web");
    wait_for_line(&mut world, "web", "0 old app=\"web\"");
    put(&world, "ConfigMap", "conf", &json!({"a": "1", "b": "1"}));
    wait_for_line(&mut world, "web", "1 old app=\"web\"");
    put(&world, "Secret", "key", &json!({"k": "bmV3"}));
    wait_for_line(&mut world, "web", "1 new app=\"web\"");
    let labels = json!({"metadata": {"labels": {"app": "shop"}}});
    world.send("PATCH", &format!("{PODS}/web"), &labels).ok();
    wait_for_line(&mut world, "web", "1 new app=\"shop\"");
    let after = world.wait_until_running("web");
    assert_eq!(before["status"]["containerStatuses"], after["status"]["containerStatuses"], "nothing was restarted");

    // Updates still arrive after the agent has been down.
    world.kill();
    world.start();
    wait_for_line(&mut world, "web", "1 new app=\"shop\"");
    put(&world, "ConfigMap", "conf", &json!({"a": "2", "b": "2"}));
    wait_for_line(&mut world, "web", "2 new app=\"shop\"");
}

// spec: META-05
#[test]
fn volume_files_are_updated_atomically() {
    let mut world = World::new(&[]);
    put(&world, "ConfigMap", "conf", &json!({"a": "0", "b": "0"}));
    let mut spec = shell("sleep 1000");
    spec["volumes"] = json!([{"name": "conf", "configMap": {"name": "conf"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "conf", "mountPath": "/conf"}]);
    world.create("web", &spec);
    let pod = world.wait_until_running("web");
    let uid = pod["metadata"]["uid"].as_str().expect("a uid");
    let directory = world.data.join(format!("pods/{uid}/volumes/conf"));
    // A reader of `..data` gets either all old or all new files, and every file exists at all times.
    let read_both_files = || {
        let current = directory.join(std::fs::read_link(directory.join("..data")).expect("a link"));
        let read = |name: &str| std::fs::read_to_string(current.join(name));
        Some((read("a").ok()?, read("b").ok()?))
    };
    for value in 1..=50 {
        let value = value.to_string();
        put(&world, "ConfigMap", "conf", &json!({"a": value, "b": value}));
        world.until("the new files", |_| {
            assert!(directory.join("a").exists() && directory.join("b").exists());
            // A directory that disappears while it is read was the old one.
            let (a, b) = read_both_files()?;
            assert_eq!(a, b);
            (a == value).then_some(())
        });
    }
}

// spec: META-04
#[test]
fn file_key_ref_sets_a_variable() {
    let mut world = World::new(&[]);
    let mut spec = shell("echo $GREETING ${OTHER-none}; sleep 1000");
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    spec["initContainers"] = json!([{
        "name": "write", "image": "busybox", "command": ["sh", "-c", "echo \"GREETING='hello there'\" > /data/env"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }]);
    let from = |key: &str, optional: bool| json!({"fileKeyRef": {"volumeName": "data", "path": "env", "key": key, "optional": optional}});
    spec["containers"][0]["env"] = json!([
        {"name": "GREETING", "valueFrom": from("GREETING", false)},
        {"name": "OTHER", "valueFrom": from("OTHER", true)},
    ]);
    world.create("web", &spec);
    world.wait_until_running("web");
    wait_for_line(&mut world, "web", "hello there none");
    spec["containers"][0]["env"] = json!([{"name": "OTHER", "valueFrom": from("OTHER", false)}]);
    world.create("lost", &spec);
    wait_for_reason(&mut world, "lost", "CreateContainerConfigError", "OTHER");
}

// spec: META-05
#[test]
fn pod_is_evicted_when_volume_exceeds_limit() {
    let mut world = World::new(&[]);
    // 2 MiB.
    let script = "x=0123456789abcdef; for i in 1 2 3 4 5 6 7 8 9 10 11 12; do x=$x$x; done
        n=0; while [ $n -lt 32 ]; do echo $x >> /data/much; n=$((n + 1)); done; sleep 1000";
    let mut spec = shell(script);
    spec["volumes"] = json!([{"name": "data", "emptyDir": {"sizeLimit": "1Mi"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    world.create("greedy", &spec);
    spec["volumes"][0]["emptyDir"]["sizeLimit"] = "10Mi".into();
    world.create("modest", &spec);
    let pod = world.pod_until("greedy", |pod| pod["status"]["phase"] == "Failed");
    assert_eq!(pod["status"]["reason"], "Evicted");
    let message = "Usage of EmptyDir volume \"data\" exceeds the limit \"1Mi\". ";
    assert_eq!(pod["status"]["message"], message);
    world.event("greedy", "Evicted", message);
    world.wait_until_running("modest");
}

/// Returns the number of a pod's failed attempts to start.
fn failures(world: &World, pod: &str) -> u64 {
    let path = format!("/api/v1/namespaces/default/events?fieldSelector=type=Warning,involvedObject.name={pod}");
    let events = world.get(&path).expect("a response").ok();
    events["items"].as_array().expect("a list").iter().filter_map(|event| event["count"].as_u64()).sum()
}

#[test]
fn waiting_pods_are_retried_only_for_their_own_objects() {
    let mut world = World::new(&[]);
    let mounting = |volume: Value| {
        let mut spec = shell("sleep 1000");
        spec["volumes"] = json!([volume]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        spec
    };
    let mut spec = shell("sleep 1000");
    spec["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "late"}}]);
    world.create("env", &spec);
    world.create("volume", &mounting(json!({"name": "v", "secret": {"secretName": "late"}})));
    world.event("env", "Failed", "not found");
    world.event("volume", "FailedMount", "not found");

    // Nothing announces a host path, so the attempts of this pod show when the others would have had theirs.
    world
        .create("path", &mounting(json!({"name": "v", "hostPath": {"path": world.path("late"), "type": "Directory"}})));
    world.event("path", "FailedMount", "");
    let before = ["env", "volume"].map(|pod| failures(&world, pod));
    put(&world, "Secret", "unrelated", &json!({}));
    world.until("a second attempt", |world| (failures(world, "path") > 1).then_some(()));
    std::fs::create_dir(world.path("late")).expect("created");
    world.wait_until_running("path");
    assert_eq!(["env", "volume"].map(|pod| failures(&world, pod)), before);

    // The long delay does not outlast the agent.
    world.terminate();
    world.start();
    put(&world, "Secret", "late", &json!({}));
    world.wait_until_running("env");
    world.wait_until_running("volume");
}
