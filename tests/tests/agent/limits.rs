//! Limits that come from the node's configuration instead of the manifest. Reaching one produces a message that names
//! it.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use husk_test_support::world::{SMALL_ADDRESS_SPACE, World, restarts, shell};
use serde_json::json;

// spec: RES-06
#[test]
fn log_size_and_rate_are_limited() {
    let mut world = World::configured("{containerLogMaxSize: 4Ki, husk: {containerLogRate: 8Ki}}");
    world.create("talker", &shell(&format!("while true; do echo {}; done", "x".repeat(1000))));
    world.event("talker", "LogThrottled", "more than 8192 bytes a second");
    assert_eq!(world.container_log("talker", "app").expect("a log").lines().count(), 4);
}

// spec: RES-06
#[test]
fn argument_and_environment_size_is_limited() {
    let mut world = World::configured("husk: {guestArgumentsSize: 4Ki}");
    for (name, bytes) in [("modest", 1000), ("wordy", 2100)] {
        let mut spec = shell(&format!("sleep 1000 # {}", "x".repeat(bytes)));
        spec["containers"][0]["env"] = json!([{"name": "WORDS", "value": "x".repeat(bytes)}]);
        world.create(name, &spec);
    }
    world.wait_until_running("modest");
    world.pod_until("wordy", |pod| {
        let waiting = &pod["status"]["containerStatuses"][0]["state"]["waiting"];
        waiting["reason"] == "CreateContainerError"
            && waiting["message"].to_string().contains("allows 4096 (husk.guestArgumentsSize)")
    });
}

// spec: RES-06
#[test]
fn exec_limit_does_not_apply_to_probes() {
    let mut world = World::configured("husk: {guestExecs: 1}");
    let mut spec = shell("sleep 1000");
    spec["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": ["cat", "/tmp/here"]}, "periodSeconds": 1, "timeoutSeconds": 60});
    world.create("busy", &spec);
    world.pod_until("busy", |pod| pod["status"]["phase"] == "Running");
    let mut first = world.husk(&["exec", "-i", "busy", "--", "sh", "-c", "touch /tmp/here; echo here; cat"]);
    let mut first = first.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("husk");
    let mut lines = BufReader::new(first.stdout.take().expect("a pipe")).lines();
    assert_eq!(lines.next().expect("a line").expect("text"), "here");
    world.pod_until("busy", husk_test_support::world::is_ready);
    let second = world.husk(&["exec", "busy", "--", "true"]).output().expect("husk");
    assert!(
        !second.status.success() && String::from_utf8_lossy(&second.stderr).contains("husk.guestExecs"),
        "{second:?}"
    );
    assert!(first.wait().expect("it exits when stdin closes").success());
    assert_eq!(world.husk_stdout(&["exec", "busy", "--", "echo", "again"]).trim(), "again");
}

#[test]
fn small_address_space_holds_many_containers() {
    let mut world = World::without_agent(&[]);
    world.wrapper = SMALL_ADDRESS_SPACE;
    let module = world.path("sleeper.wat");
    // The module prints a line once it has its memory.
    let text = r#"(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 512) "\00\04\00\00\03\00\00\00")
  (data (i32.const 1024) "up\n")
  (func (export "_start")
    (drop (call $write (i32.const 1) (i32.const 512) (i32.const 1) (i32.const 520)))
    (i32.store (i32.const 16) (i32.const 1))
    (i64.store (i32.const 24) (i64.const 3600000000000))
    (loop (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 128) (i32.const 192))) (br 0))))"#;
    std::fs::write(&module, text).expect("written");
    world.extra_args = vec!["--image".into(), format!("sleeper={}", module.display())];
    world.start();
    let names: Vec<String> = (0..24).map(|number| format!("idle-{number}")).collect();
    for name in &names {
        world.create(name, &json!({"containers": [{"name": "app", "image": "sleeper"}]}));
    }
    for name in &names {
        world.until(name, |world| {
            let pod = world.pod(name)?;
            assert_eq!(restarts(&pod), 0, "{pod}");
            world.container_log(name, "app").filter(|log| log == "up\n")
        });
    }
}
