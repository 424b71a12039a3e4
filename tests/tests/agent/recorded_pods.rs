//! Runs the volumes of the pods that were recorded on a real kubelet, which the simulator cannot set up.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};

use flate2::read::GzDecoder;
use husk_test_support::husk::root;
use husk_test_support::world::{PODS, World, shell};
use serde_json::{Value, json};

/// Returns one recorded pod for each combination of a volume's source and the way in which it is mounted.
fn cases() -> Vec<Value> {
    let file = File::open(root().join("tests/kubelet/recording.jsonl.gz")).expect("the recording");
    let mut by_use = BTreeMap::new();

    for line in BufReader::new(GzDecoder::new(file)).lines() {
        let case: Value = line.expect("compressed text").parse().expect("a recorded pod");
        for volume in items(&case["spec"]["volumes"]) {
            let mounts = containers(&case["spec"]).flat_map(|container| items(&container["volumeMounts"]));
            let is_read_only = mounts.filter(|mount| mount["name"] == volume["name"]).map(|it| it["readOnly"] == true);

            let mut source = volume.clone();
            source["name"].take();
            by_use.entry((source.to_string(), is_read_only.max())).or_insert_with(|| case.clone());
        }
    }

    let by_name: BTreeMap<_, _> = by_use.into_values().map(|case| (case["name"].to_string(), case)).collect();
    by_name.into_values().collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    items(&spec["initContainers"]).chain(items(&spec["containers"]))
}

/// Returns the fields of a status that the agent adds to those of the core.
fn added_fields(status: &Value) -> Value {
    let all = items(&status["initContainerStatuses"]).chain(items(&status["containerStatuses"]));
    let mounts: BTreeMap<_, _> = all.map(|it| (it["name"].to_string(), &it["volumeMounts"])).collect();
    json!({"mounts": mounts, "hasAddress": status["hostIP"].is_string() && status["hostIPs"][0]["ip"] == status["hostIP"]})
}

#[test]
fn volumes_agree_with_the_kubelet() {
    let mut world = World::new(&[]);
    let map = json!({"metadata": {"name": "present"}, "data": {"key": "value"}});
    world.send("POST", "/api/v1/namespaces/default/configmaps", &map).ok();

    let cases = cases();
    assert!(cases.len() >= 10, "{}", cases.len());
    for case in &cases {
        let name = case["name"].as_str().expect("a name");
        let idle = |it: &Value| json!({"name": it["name"], "image": "pause", "volumeMounts": it["volumeMounts"]});
        let all: Vec<_> = containers(&case["spec"]).map(idle).collect();
        world.create(name, &json!({"containers": all, "volumes": case["spec"]["volumes"]}));

        let mut events = items(&case["trace"]).filter_map(|entry| entry[3].as_str());
        match events.find_map(|text| text.strip_prefix("Warning FailedMount ")) {
            // Husk's message about a host path goes on to say that it does not exist.
            Some(message) => drop(world.event(name, "FailedMount", message.trim_end_matches("is not a directory"))),
            None => drop(world.wait_until_running(name)),
        }

        let recorded = added_fields(&case["statuses"][1][1]);
        world.pod_until(name, |pod| added_fields(&pod["status"]) == recorded);
    }
}

#[test]
fn unused_volumes_serve_ephemeral_containers() {
    let mut world = World::new(&[]);
    fs::create_dir(world.path("host")).expect("a directory");
    fs::write(world.path("host/file"), "found\n").expect("written");

    let mut spec = shell("sleep 1000");
    spec["volumes"] = json!([
        {"name": "tls", "secret": {"secretName": "absent"}},
        {"name": "models", "image": {"reference": "registry.invalid/absent", "pullPolicy": "Always"}},
        {"name": "host", "hostPath": {"path": world.path("host")}},
    ]);
    world.create("web", &spec);

    let mut pod = world.wait_until_running("web");
    let mounts = json!([{"name": "host", "mountPath": "/host"}]);
    pod["metadata"]["resourceVersion"].take();
    pod["spec"]["ephemeralContainers"] =
        json!([{"name": "debug", "image": "busybox", "command": ["cat", "/host/file"], "volumeMounts": mounts}]);
    world.send("PUT", &format!("{PODS}/web/ephemeralcontainers"), &pod).ok();
    world.until("the file is read", |world| world.container_log("web", "debug").filter(|log| log == "found\n"));

    // The node itself reads a volume of the TLS annotation.
    let annotations = json!({"husk.dev/tls": "[{host: broker.invalid, port: 8883, volume: tls}]"});
    world.send("POST", PODS, &json!({"metadata": {"name": "client", "annotations": annotations}, "spec": spec})).ok();
    world.event("client", "FailedMount", "secret \"absent\" not found");
}

#[test]
fn deletion_is_an_observed_generation() {
    let mut world = World::new(&[]);
    let mut spec = shell("trap '' TERM; echo trapped; sleep 1000");
    spec["terminationGracePeriodSeconds"] = 1000.into();
    world.create("web", &spec);
    world.until("it has a handler", |world| world.container_log("web", "app").filter(|log| !log.is_empty()));

    world.delete("web");
    world.pod_until("web", |pod| pod["metadata"]["generation"] == 2 && pod["status"]["observedGeneration"] == 2);
}

// spec: TERM-06
#[test]
fn forced_deletion_sends_the_stop_signal() {
    let mut world = World::new(&[]);
    let host = world.path("host");
    fs::create_dir(&host).expect("a directory");

    let script = "trap 'echo >>/host/flushed; exit 0' TERM; echo trapped; while :; do sleep 0.1; done";
    let mut spec = shell(script);
    spec["volumes"] = json!([{"name": "host", "hostPath": {"path": host}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "host", "mountPath": "/host"}]);

    // The second pod takes the name while the first one is still stopping.
    for (grace, options) in [(30, json!({"gracePeriodSeconds": 0})), (0, json!({}))] {
        spec["terminationGracePeriodSeconds"] = grace.into();
        world.create("web", &spec);
        world.until("it has a handler", |world| world.container_log("web", "app").filter(|log| !log.is_empty()));
        world.send("DELETE", &format!("{PODS}/web"), &options).ok();
        assert!(world.pod("web").is_none());
    }
    world.until("both have flushed", |_| fs::read(host.join("flushed")).ok().filter(|lines| lines.len() == 2));
}
