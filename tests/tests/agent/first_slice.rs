//! A container runs its first commands before the next container starts and before it gets a stop signal.

use husk_test_support::world::{PODS, World, shell, shell_with_trap};
use serde_json::json;

// spec: SIDE-01
#[test]
fn sidecar_runs_before_the_next_container() {
    let mut world = World::new(&[]);
    let mut spec = shell("[ -e /data/ready ]");
    spec["restartPolicy"] = "OnFailure".into();
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);

    let mut sidecar = spec["containers"][0].clone();
    sidecar["name"] = "sidecar".into();
    sidecar["restartPolicy"] = "Always".into();
    sidecar["command"][2] = "sleep 0.005; : > /data/ready; sleep 1000".into();
    spec["initContainers"] = json!([sidecar]);

    world.create("ordered", &spec);
    let pod = world.pod_until("ordered", |pod| pod["status"]["phase"] == "Succeeded");
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0, "{pod}");
}

// spec: TERM-03
#[test]
fn early_stop_signal_reaches_the_handler() {
    let mut world = World::new(&[]);
    let mut spec = shell_with_trap("exit 7");
    spec["terminationGracePeriodSeconds"] = 60.into();
    spec["restartPolicy"] = "Never".into();
    // The failure of this hook stops the container as soon as it has started.
    spec["containers"][0]["lifecycle"] = json!({"postStart": {"httpGet": {"port": "missing"}}});

    world.create("brief", &spec);
    let pod = world.pod_until("brief", |pod| pod["status"]["phase"] == "Failed");
    assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 7, "{pod}");
}

#[test]
fn sidecar_that_never_blocks_delays_nothing_for_long() {
    let mut world = World::new(&[]);
    let mut spec = shell("true");
    spec["restartPolicy"] = "Never".into();
    spec["initContainers"] = json!([{
        "name": "sidecar", "image": "busybox", "restartPolicy": "Always",
        "command": ["sh", "-c", "while true; do :; done"], "resources": {"limits": {"cpu": "1m"}},
    }]);

    world.create("starved", &spec);
    world.pod_until("starved", |pod| pod["status"]["phase"] == "Succeeded");
    assert_eq!(world.get(&format!("{PODS}/starved/log?container=sidecar")).expect("a response").code, 200);
}
