//! In-place resizing of running containers (RES-11).

use husk_test_support::world::{PODS, World};
use serde_json::{Value, json};

/// Script that grows beyond 8 MiB once `/data/go` exists.
const GROW_SCRIPT: &str = "while [ ! -e /data/go ]; do sleep 0.1; done; x=0123456789abcdef; \
                     while [ ${#x} -lt 4000000 ]; do x=$x$x; done; echo grown; while true; do sleep 1; done";

fn pod(resize_policy: &Value) -> Value {
    json!({
        "terminationGracePeriodSeconds": 1,
        "containers": [{
            "name": "app", "image": "busybox", "command": ["sh", "-c", GROW_SCRIPT],
            "resources": resources("100m", "8Mi"),
            "resizePolicy": resize_policy,
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        }],
        "volumes": [{"name": "data", "emptyDir": {}}],
    })
}

fn resources(cpu: &str, memory: &str) -> Value {
    json!({"requests": {"cpu": cpu, "memory": memory}, "limits": {"cpu": cpu, "memory": memory}})
}

fn resize(world: &World, resources: &Value) {
    let mut pod = world.pod("web").expect("the pod exists");
    // Drop the precondition. The only concurrent writes are status updates.
    pod["metadata"]["resourceVersion"].take();
    pod["spec"]["containers"][0]["resources"] = resources.clone();
    world.send("PUT", &format!("{PODS}/web/resize"), &pod).ok();
}

fn app(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

fn condition<'a>(pod: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

// spec: RES-11
#[test]
fn resize_applies_without_restart() {
    let mut world = World::new(&[]);
    world.create("web", &pod(&json!(null)));
    let before = world.wait_until_running("web");
    assert_eq!(app(&before)["resources"], resources("100m", "8Mi"));
    resize(&world, &resources("500m", "64Mi"));
    let after = world.pod_until("web", |pod| app(pod)["resources"] == resources("500m", "64Mi"));
    assert_eq!(app(&after)["containerID"], app(&before)["containerID"]);
    // Under the old limit, this would get the container OOM-killed.
    world.husk_stdout(&["exec", "web", "--", "touch", "/data/go"]);
    world.until("it has grown", |world| {
        let log = world.get(&format!("{PODS}/web/log"))?;
        (log.code == 200 && log.body.contains("grown")).then_some(())
    });
    // A limit below the current usage is reported as an error, and the old limit stays in effect.
    resize(&world, &resources("500m", "8Mi"));
    let refused = world.pod_until("web", |pod| condition(pod, "PodResizeInProgress")["reason"] == "Error");
    let message = condition(&refused, "PodResizeInProgress")["message"].as_str().unwrap_or_default();
    assert!(message.contains("the memory limit can't be lowered to 8388608 bytes"), "{refused}");
    assert_eq!(app(&refused)["resources"]["limits"]["memory"], "64Mi");
    assert_eq!(app(&refused)["restartCount"], 0);
    resize(&world, &resources("100m", "64Mi"));
    let last = world.pod_until("web", |pod| app(pod)["resources"] == resources("100m", "64Mi"));
    assert_eq!(app(&last)["containerID"], app(&before)["containerID"]);
    world.pod_until("web", |pod| condition(pod, "PodResizeInProgress").is_null());
}

// spec: RES-11
#[test]
fn resize_policy_restarts_container() {
    let mut world = World::new(&[]);
    world.create("web", &pod(&json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}])));
    let before = world.wait_until_running("web");
    resize(&world, &resources("200m", "8Mi"));
    let faster = world.pod_until("web", |pod| app(pod)["resources"] == resources("200m", "8Mi"));
    assert_eq!(app(&faster)["containerID"], app(&before)["containerID"]);
    resize(&world, &resources("200m", "64Mi"));
    let larger = world.pod_until("web", |pod| app(pod)["restartCount"] == 1 && app(pod)["ready"] == true);
    assert_eq!(app(&larger)["resources"], resources("200m", "64Mi"));
    assert_eq!(larger["status"]["podIP"], before["status"]["podIP"]);
}

// spec: RES-11
#[test]
fn containers_without_resources_do_not_block_a_resize() {
    let mut world = World::new(&[]);
    let pause = |name: &str| json!({"name": name, "image": "pause"});
    let limits = |memory: &str| json!({"requests": {"memory": memory}, "limits": {"memory": memory}});
    let patch = |world: &World, name: &str, change: &dyn Fn(&mut Value)| {
        let mut pod = world.pod(name).expect("the pod exists");
        pod["metadata"]["resourceVersion"].take();
        change(&mut pod["spec"]);
        world.send("PUT", &format!("{PODS}/{name}/resize"), &pod).ok();
    };

    let sidecar = json!({"name": "proxy", "image": "pause", "restartPolicy": "Always", "resources": limits("16Mi")});
    world.create("sidecar", &json!({"initContainers": [sidecar], "containers": [pause("app")]}));
    assert_eq!(app(&world.wait_until_running("sidecar"))["resources"], json!({}));
    patch(&world, "sidecar", &|spec| spec["initContainers"][0]["resources"] = limits("24Mi"));
    world.pod_until("sidecar", |pod| pod["status"]["initContainerStatuses"][0]["resources"] == limits("24Mi"));

    world.create("whole", &json!({"resources": limits("16Mi"), "containers": [pause("app")]}));
    assert_eq!(world.wait_until_running("whole")["status"]["resources"], limits("16Mi"));
    patch(&world, "whole", &|spec| spec["resources"] = limits("24Mi"));
    world.pod_until("whole", |pod| pod["status"]["resources"] == limits("24Mi"));

    patch(&world, "whole", &|spec| spec["resources"] = limits("1Pi"));
    let refused = world.pod_until("whole", |pod| condition(pod, "PodResizePending")["reason"] == "Infeasible");
    assert_eq!(refused["status"]["resources"], limits("24Mi"));
}
