//! Pods come and go one at a time.

use std::fs;
use std::process::Command;

use husk_test_support::husk::container;
use husk_test_support::namespace::is_isolated;
use husk_test_support::world::is_ready;
use serde_json::{Value, json};

use super::rig::{PODS, Rig, actor, app, instance, spec};
use crate::mcu::board::{Board, board_type, until};

#[test]
fn neighbour_is_untouched_by_addition_replacement_and_deletion() {
    let Some(rig) = Rig::start() else { return };
    let neighbour = rig.run("neighbour", &actor("lines=1 wait"));

    let first = rig.run("changing", &actor("lines=2 wait"));
    rig.wait_for_line("changing", "line 2");

    rig.import("mcu-actor", "actor:2", "key");
    let patch = json!({"spec": {"containers": [{"name": "app", "image": "actor:2", "args": ["lines=2", "wait"]}]}});
    rig.send("PATCH", &format!("{PODS}/changing"), &patch);
    let is_replaced = |pod: &Value| is_ready(pod) && app(pod)["containerID"] != app(&first)["containerID"];
    let second = rig.wait_for_pod("changing", is_replaced);
    assert_eq!((&second["metadata"]["uid"], &app(&second)["image"]), (&first["metadata"]["uid"], &json!("actor:2")));

    rig.delete("changing");
    assert_eq!(instance(&rig.pod("neighbour")), instance(&neighbour));
    assert_eq!(rig.log("neighbour"), "line 1\n");
    assert_eq!(second["status"]["observedGeneration"], 2);

    let events = rig.get("/api/v1/events");
    let mut events = events["items"].as_array().into_iter().flatten();
    assert_eq!(events.find(|event| event["type"] != "Normal" && event["reason"] != "Rebooted"), None);
}

#[test]
fn deleted_pods_return_their_memory() {
    let Some(rig) = Rig::start() else { return };
    let neighbour = rig.run("neighbour", &actor("wait"));
    let mut large = actor("wait");
    large["containers"][0]["resources"] = json!({"limits": {"memory": (board_type().pool * 6 / 10).to_string()}});

    // Each takes more than half of the pool, and there are more of them than places.
    for round in 0..board_type().pods + 3 {
        rig.run(&format!("large-{round}"), &large);
        rig.delete(&format!("large-{round}"));
    }

    rig.run("first", &large);
    rig.create("second", &large);
    rig.wait_for_reason("second", "OutOfmemory");
    rig.delete("first");
    rig.wait_for_pod("second", is_ready);
    assert_eq!(instance(&rig.pod("neighbour")), instance(&neighbour));
}

#[test]
fn pod_that_cannot_run_gets_the_reason() {
    let Some(rig) = Rig::start() else { return };
    rig.board.husk("bundle keygen stranger").expect("keys");
    rig.import("mcu-actor", "foreign:1", "stranger");
    rig.import("mcu-actor", "by-gateway:1", "gateway");

    let mut probed = actor("wait");
    probed["containers"][0]["livenessProbe"] = json!({"httpGet": {"port": 80}});
    let mut configured = actor("env wait");
    let reference = json!({"configMapKeyRef": {"name": "settings", "key": "unit"}});
    configured["containers"][0]["env"] = json!([{"name": "UNIT", "valueFrom": reference}]);

    for (name, pod, reason, text) in [
        ("probed", probed, "UnsupportedPod", "httpGet"),
        ("unsigned", spec("mcu-actor", "wait"), "UnsupportedPod", "husk board sign"),
        ("component", spec("busybox", "sh"), "UnsupportedPod", "no core module"),
        ("foreign", spec("foreign:1", "wait"), "CodeRefused", "sign"),
        ("by-gateway", spec("by-gateway:1", "wait"), "CodeRefused", "sign"),
        ("configured", configured, "CreateContainerConfigError", "settings"),
    ] {
        rig.create(name, &pod);
        let message = rig.wait_for_reason(name, reason);
        assert!(message.contains(text), "{name}: {message}");
        assert_eq!(rig.pod(name)["status"]["phase"], "Pending");
    }

    let settings = json!({"metadata": {"name": "settings"}, "data": {"unit": "celsius"}});
    rig.send("POST", "/api/v1/namespaces/default/configmaps", &settings);
    rig.wait_for_line("configured", "UNIT=celsius 0");
    rig.delete("foreign");
}

#[test]
fn finished_pods_make_room_and_never_run_again() {
    let Some(mut rig) = Rig::start() else { return };
    let mut job = actor("lines=1");
    job["restartPolicy"] = "Never".into();

    for round in 0..=board_type().pods {
        rig.create(&format!("job-{round}"), &job);
        rig.wait_for_pod(&format!("job-{round}"), |pod| pod["status"]["phase"] == "Succeeded");
    }
    let before = rig.pod("job-0");

    rig.gateway.kill();
    rig.power_cycle();
    rig.start_gateway();
    rig.run("later", &actor("wait"));
    assert_eq!(rig.pod("job-0")["status"], before["status"]);
}

#[test]
fn init_containers_sidecars_and_the_mailbox_work() {
    let Some(rig) = Rig::start() else { return };
    let mut pod = actor("receive wait");
    pod["initContainers"] = json!([
        {"name": "init", "image": "actor:1", "args": ["send=app"]},
        {"name": "side", "image": "caller:1", "args": ["tcp", "nowhere", "1", "1"], "restartPolicy": "Always"},
    ]);

    let running = rig.run("web", &pod);
    assert_eq!(container(&running["status"], "init")["state"]["terminated"]["exitCode"], 0);
    assert_eq!(container(&running["status"], "side")["image"], "caller:1");
    rig.wait_for_line("web", "got 5");
}

#[test]
fn kubectl_has_a_context_for_the_board() {
    let Some(program) = husk_prerequisites::kubectl::newest() else { return };
    if !is_isolated() {
        return;
    }
    let (board, id) = Board::with_identity("");
    let credentials = board.path("credentials");
    let config = board.husk("kubeconfig --credentials credentials --server https://127.0.0.1:6443 --board chip");
    fs::write(board.path("kubeconfig"), config.expect("a kubeconfig")).expect("written");

    let remote = format!("secureListen: '127.0.0.1:6443', credentialsPath: {}", credentials.display());
    let settings = format!("microcontrollers: {}, {remote}", board.settings());
    let rig = Rig::connect(board, &settings);
    let kubectl = |line: &str| {
        let mut command = Command::new(&program);
        command.env("HOME", rig.board.path("")).env("KUBECONFIG", rig.board.path("kubeconfig"));
        let output = command.args(["--context", "chip"]).args(line.split(' ')).output().expect("kubectl starts");
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };

    let described = kubectl("describe node chip");
    assert!([&id, "i2c.husk.dev/bus0", board_type().name].iter().all(|text| described.contains(text)), "{described}");

    kubectl("create deployment web --image actor:1 --replicas 2 -- actor lines=3 wait");
    kubectl("rollout status deployment web --timeout 60s");
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| until(|| kubectl("logs deployment/web"), |log| log == "line 1\nline 2\nline 3\n"));
        }
    });
    assert!(kubectl("get events").contains("Started"));
    assert_eq!(rig.gateway.husk_stdout(&["get", "pods", "-o", "name"]), "", "they are not the gateway's pods");

    kubectl("delete deployment web");
    until(|| kubectl("get pods -o name"), String::is_empty);
}

#[test]
fn hand_over_keeps_the_old_pod_until_an_image_is_usable() {
    const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
    let Some(mut rig) = Rig::start() else { return };
    let unsigned = husk_prerequisites::built::guest("mcu-actor.wasm");
    let import =
        format!("image import {} --name unsigned:1 --data-dir {}", unsigned.display(), rig.gateway.data.display());
    rig.board.husk(&import).expect("imported");

    let labels = json!({"app": "sensor"});
    let template =
        json!({"metadata": {"labels": labels, "annotations": {"husk.dev/hand-over": "true"}}, "spec": actor("wait")});
    let deployment =
        json!({"strategy": {"type": "Recreate"}, "selector": {"matchLabels": labels}, "template": template});
    rig.send("POST", DEPLOYMENTS, &json!({"metadata": {"name": "sensor"}, "spec": deployment}));

    let path = format!("{DEPLOYMENTS}/sensor");
    let pod = |rig: &Rig| rig.get(PODS)["items"][0].clone();
    let set_image =
        |rig: &Rig, image| rig.send("PATCH", &path, &json!({"spec": {"template": {"spec": spec(image, "wait")}}}));
    let assert_held = |rig: &Rig, old: &Value, cause: &str| {
        until(
            || rig.get("/api/v1/events").to_string(),
            |events| events.contains("keeps running") && events.contains(cause),
        );
        assert_eq!(instance(&pod(rig)), instance(old));
    };

    let old = until(|| pod(&rig), is_ready);
    set_image(&rig, "unsigned:1");
    assert_held(&rig, &old, "has no code for boards");
    rig.gateway.kill();
    rig.start_gateway();
    assert_held(&rig, &old, "has no code for boards");

    rig.import("mcu-actor", "actor:2", "key");
    set_image(&rig, "actor:2");
    let new = until(|| pod(&rig), |pod| is_ready(pod) && app(pod)["image"] == "actor:2");
    set_image(&rig, "missing:1");
    assert_held(&rig, &new, "missing:1");

    rig.send("DELETE", &path, &json!({}));
    until(|| pod(&rig), Value::is_null);
}
