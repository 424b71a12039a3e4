//! Runs the examples on a fresh agent, both as static pods and applied by a client.

use std::io::Read;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use husk_test_support::husk::{container, example, share_code_cache};
use husk_test_support::world::{World, is_ready};
use serde_json::{Value, json};

/// The name of the only example that is not a pod.
const JOB: &str = "log-shipper";
/// Names of the pods in the other examples.
const PODS: [&str; 15] = [
    "blinky",
    "blue",
    "crash-loop",
    "demo",
    "edge-gateway",
    "edge-gateway-mqtt",
    "graceful-stop",
    "hello",
    "hello-http",
    "init-order",
    "limits",
    "probes",
    "red",
    "restart-rules",
    "shop",
];

fn manifests() -> Vec<PathBuf> {
    let all = example("").read_dir().expect("examples").map(|entry| entry.expect("readable").path());
    all.filter(|path| !path.to_string_lossy().ends_with(".scenario.yaml")).collect()
}

#[test]
fn examples_run_as_static_pods() {
    let mut world = World::without_agent(&[]);
    share_code_cache(&world.data);
    for path in manifests() {
        let name = path.file_name().expect("a file");
        std::fs::copy(&path, world.path("manifests").join(name)).expect("copied");
    }
    world.start();
    assert_documented_behavior(&mut world, "-edge-7");
    wait_for_job(&mut world);
    // Removing a manifest terminates its pod like a deletion.
    let listener = follow(&world, "graceful-stop-edge-7");
    std::fs::remove_file(world.path("manifests/graceful-stop.yaml")).expect("removed");
    world.wait_until_gone("graceful-stop-edge-7");
    listener.assert_graceful_exit();
}

#[test]
fn examples_run_when_applied() {
    let mut world = World::new(&[]);
    for path in manifests() {
        let applied = world.husk(&["apply", "-f", &path.to_string_lossy()]).output().expect("husk starts");
        assert!(applied.status.success() && applied.stderr.is_empty(), "{}: {applied:?}", path.display());
    }
    assert_documented_behavior(&mut world, "");
    let listener = follow(&world, "graceful-stop");
    let deleted = world.husk(&["delete", "pod", "graceful-stop"]).output().expect("husk starts");
    assert!(deleted.status.success(), "{deleted:?}");
    listener.assert_graceful_exit();
    wait_for_job(&mut world);
}

fn wait_for_job(world: &mut World) {
    let path = format!("/apis/batch/v1/namespaces/default/jobs/{JOB}");
    world.until("the Job is complete", |world| (world.get(&path)?.ok()["status"]["succeeded"] == 1).then_some(()));
}

/// Checks that each example behaves as its comments describe. For those that run forever, it checks the feature they
/// demonstrate.
fn assert_documented_behavior(world: &mut World, suffix: &str) {
    let name = |pod: &str| format!("{pod}{suffix}");
    let phase = |pod: &Value| pod["status"]["phase"].clone();
    let pods = world.until("all pods exist", |world| {
        let list = world.get(husk_test_support::world::PODS)?.ok()["items"].as_array().cloned()?;
        let mut names: Vec<_> =
            list.iter().map(|pod| pod["metadata"]["name"].as_str().expect("a name").to_owned()).collect();
        names.retain(|name| !name.starts_with(JOB));
        names.sort();
        (names.len() >= PODS.len()).then_some(names)
    });
    assert_eq!(pods, PODS.map(name));
    for pod in ["red", "blue", "shop", "probes", "graceful-stop"] {
        world.wait_until_running(&name(pod));
    }
    // This machine has no pins or buses. A static pod is rejected, and an applied pod stays Pending.
    for (pod, device) in [("blinky", "gpio.husk.dev/led"), ("edge-gateway", "i2c.husk.dev/bus0")] {
        world.pod_until(&name(pod), |pod| {
            let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
            let names_device =
                |condition: &Value| condition["message"].as_str().is_some_and(|text| text.contains(device));
            let is_refused = pod["status"]["reason"].as_str().is_some_and(|text| text.starts_with("OutOf"));
            is_refused || conditions.into_iter().any(names_device)
        });
    }
    for (pod, container, lines) in [
        ("hello", "hello", format!("Hello from {}\n", name("hello"))),
        ("init-order", "app", "first\nsecond\napp\n".into()),
    ] {
        world.pod_until(&name(pod), |pod| phase(pod) == "Succeeded");
        assert_eq!(world.container_log(&name(pod), container), Some(lines));
    }
    let crash_loop = world.pod_until(&name("crash-loop"), |pod| {
        let waiting = &container(&pod["status"], "flaky")["state"]["waiting"];
        waiting["reason"] == "CrashLoopBackOff"
    });
    assert_eq!(phase(&crash_loop), "Running");
    assert_eq!(container(&crash_loop["status"], "flaky")["lastState"]["terminated"]["exitCode"], 3);
    let limits = world.pod_until(&name("limits"), |pod| phase(pod) == "Failed");
    let hungry = &container(&limits["status"], "hungry")["state"]["terminated"];
    assert_eq!((&hungry["reason"], &hungry["exitCode"]), (&json!("OOMKilled"), &json!(137)));
    assert_eq!(world.container_log(&name("limits"), "neighbour").as_deref(), Some("all quiet here\n"));
    let rules = world.pod_until(&name("restart-rules"), |pod| phase(pod) == "Failed");
    let worker = container(&rules["status"], "worker");
    assert_eq!((&worker["restartCount"], &worker["state"]["terminated"]["exitCode"]), (&json!(1), &json!(7)));
    let web_ips = ["red", "blue"].map(|pod| world.wait_until_running(&name(pod))["status"]["podIP"].clone());
    assert_ne!(web_ips[0], web_ips[1]);
    for pod in ["red", "blue"] {
        // The visitor may log failed attempts from before the server was up.
        let answers = format!("{} answers\n", name(pod));
        world.until(&answers, |world| world.container_log(&name(pod), "visitor")?.ends_with(&answers).then_some(()));
    }
    let demo = world.pod_until(&name("demo"), |pod| phase(pod) == "Succeeded");
    assert_eq!(container(&demo["status"], "cook")["restartCount"], 1);
    assert_eq!(container(&demo["status"], "cook")["state"]["terminated"]["exitCode"], 0);
    let printed = world.container_log(&name("demo"), "ticket-printer").unwrap_or_default();
    assert!(printed.ends_with("pancake for Barbara\nprinter off\n"), "{printed}");
    world.event(&name("probes"), "Killing", "failed liveness probe");
    world.pod_until(&name("probes"), |pod| {
        // On a busy machine it is restarted more than once.
        container(&pod["status"], "server")["restartCount"].as_u64() >= Some(1) && is_ready(pod)
    });
}

/// A `husk logs -f` process that follows the sidecar's log until it ends.
struct LogFollower(std::process::Child);

/// Starts following the log of the sidecar `listener` in the example `graceful-stop`.
fn follow(world: &World, pod: &str) -> LogFollower {
    let mut follow: Command = world.husk(&["logs", "-f", pod, "-c", "listener"]);
    let mut child = follow.stdout(Stdio::piped()).spawn().expect("husk starts");
    // The first byte of output shows that the log stream is open.
    let mut first = [0];
    child.stdout.as_mut().expect("piped").read_exact(&mut first).expect("output");
    LogFollower(child)
}

impl LogFollower {
    fn assert_graceful_exit(self) {
        let ended = self.0.wait_with_output().expect("it ends with the log");
        let log = String::from_utf8_lossy(&ended.stdout).into_owned();
        assert!(log.ends_with("4 words were spoken\n"), "{log}");
    }
}
