//! The guests in `examples/guests`: each kind of module, how it exits, and how it reacts to a stop signal.

use husk_test_support::husk::{Ended, Run, start};
use serde_json::json;
use tempfile::TempDir;

/// Starts a pod with one container, `c`, that runs a guest module. `toolbox.wasm` is a component and `toolbox.p1.wasm`
/// is a core module. The returned directory must outlive the run.
fn guest(module: &str, command: &[&str], more: serde_json::Value) -> (Run, TempDir) {
    let module = husk_prerequisites::built::guest(module);
    let mut container = json!({ "name": "c", "image": "guest" });
    // The shell is selected by `command`. Other modules run their default entry point with `args`.
    let key = if command.first() == Some(&"sh") { "command" } else { "args" };
    container[key] = json!(command);
    for (key, value) in more.as_object().into_iter().flatten() {
        container[key] = value.clone();
    }
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": "guest" },
        "spec": { "restartPolicy": "Never", "containers": [container] },
    });
    let directory = tempfile::tempdir().expect("a directory");
    let manifest = directory.path().join("pod.json");
    std::fs::write(&manifest, pod.to_string()).expect("written");
    (start(&manifest, &["--image", &format!("guest={}", module.display())]), directory)
}

fn run(module: &str, command: &[&str]) -> Ended {
    let (run, _directory) = guest(module, command, json!({}));
    run.finish()
}

/// Runs a guest until it logs the given line, then stops it.
fn run_then_stop(module: &str, command: &[&str], ready_line: &str) -> Ended {
    let (mut run, _directory) = guest(module, command, json!({}));
    run.wait_for_log("c", ready_line);
    run.interrupt();
    run.finish()
}

#[test]
fn the_shell_runs_scripts() {
    let cases: [(&str, &[&str], i32); 6] = [
        ("echo \"Running migration...\"; exit 1", &["Running migration..."], 1),
        ("for i in {1..3}; do echo \"$i: working\"; done", &["1: working", "2: working", "3: working"], 0),
        ("mkdir -p /tmp/d && cd /tmp/d && echo x > f && cat f && pwd && ls", &["x", "/tmp/d", "f"], 0),
        ("f() { [ $1 -gt 0 ] && f $(($1 - 1)); return 0; }; f 60; echo deep", &["deep"], 0),
        (
            "f() { f; }; f; echo no",
            &["sh: function calls are nested more than 100 deep: check for infinite recursion"],
            2,
        ),
        ("nosuch", &["sh: nosuch: not found"], 127),
    ];
    for module in ["toolbox.wasm", "toolbox.p1.wasm"] {
        for (script, log, code) in cases {
            let ended = run(module, &["sh", "-c", script]);
            assert_eq!(ended.log("c"), log, "{module}: {script}");
            assert_eq!(ended.terminated("c")["exitCode"], code, "{module}: {script}");
        }
    }
    // Name resolution needs sockets, which WASI preview 1 lacks.
    let ended = run(
        "toolbox.wasm",
        &["sh", "-c", "nslookup missing.default.svc.cluster.local 2> /dev/null || echo unknown; nslookup $(hostname)"],
    );
    assert_eq!(ended.log("c")[..2], ["unknown", "Name:      guest"]);
}

// spec: TERM-03
#[test]
fn shell_handles_stop_signal() {
    let cases: [(&str, &[&str], i32); 8] = [
        // Without a trap, the shell exits at once, whatever it is waiting for.
        ("echo up; sleep 1h; echo no", &["up"], 143),
        ("echo up; tail -f /dev/null", &["up"], 143),
        ("echo up > /tmp/f; tail -F /tmp/f", &["up"], 143),
        ("echo up; while true; do :; done", &["up"], 143),
        // With a trap, the blocking command is interrupted and then the trap runs.
        ("trap 'echo bye; exit 0' TERM; echo up; sleep 1h; echo no", &["up", "bye"], 0),
        ("trap 'echo bye; exit 3' TERM; echo up; sleep infinity & wait; echo no", &["up", "bye"], 3),
        ("trap 'stop=1' TERM; echo up; while [ -z \"$stop\" ]; do sleep 60; done; echo end", &["up", "end"], 0),
        ("trap 'echo bye' EXIT; trap 'exit 7' TERM; echo up; (sleep 1h; echo no); echo no", &["up", "bye"], 7),
    ];
    for module in ["toolbox.wasm", "toolbox.p1.wasm"] {
        for (script, log, code) in cases {
            let ended = run_then_stop(module, &["sh", "-c", script], "up");
            assert_eq!(ended.terminated("c")["exitCode"], code, "{module}: {script}");
            assert_eq!(ended.log("c"), log, "{module}: {script}");
        }
    }
}

#[test]
fn pipeline_streams_lines_from_endless_stage() {
    let ended =
        run_then_stop("toolbox.wasm", &["sh", "-c", "while true; do echo a; echo up; sleep 1; done | grep u"], "up");
    assert!(ended.log("c").iter().all(|line| *line == "up"), "{:?}", ended.log("c"));
}

// spec: STATE-07
#[test]
fn crasher_failures_map_to_exit_codes() {
    let cases: [(&[&str], i32); 8] = [
        (&["exit", "7"], 7),
        (&["exit", "255"], 255),
        (&["panic"], 134),
        (&["unreachable"], 134),
        (&["div-by-zero"], 136),
        (&["out-of-bounds"], 139),
        (&["stack-overflow"], 139),
        (&["--after", "1ms", "exit", "3"], 3),
    ];
    for module in ["crasher.wasm", "crasher.p1.wasm"] {
        for (command, code) in cases {
            let ended = run(module, command);
            let terminated = ended.terminated("c");
            assert_eq!(terminated["exitCode"], code, "{module}: {command:?}");
            let message = terminated["message"].as_str().unwrap_or_default();
            let trapped = code > 133 && code < 255;
            assert_eq!(message.contains("wasm trap"), trapped, "{module}: {command:?}: {message}");
        }
        let limit = json!({ "resources": { "limits": { "memory": "32Mi" } } });
        let (greedy, _directory) = guest(module, &["out-of-memory"], limit);
        let ended = greedy.finish();
        assert_eq!(ended.terminated("c")["exitCode"], 137, "{module}");
        assert_eq!(ended.terminated("c")["reason"], "OOMKilled", "{module}");
    }
}

// spec: TERM-03
#[test]
fn guest_without_lifecycle_interface_stops_immediately() {
    for (module, mode) in [("crasher.wasm", "loop"), ("crasher.wasm", "sleep"), ("crasher.p1.wasm", "sleep")] {
        let (mut run, _directory) = guest(module, &[mode], json!({}));
        run.wait_for(|o| o["type"] == "event" && o["reason"] == "Started");
        run.interrupt();
        assert_eq!(run.finish().terminated("c")["exitCode"], 143, "{module} {mode}");
    }
}

#[test]
fn pause_exits_with_0_when_stopped() {
    for module in ["pause.wasm", "pause.p1.wasm"] {
        let (mut run, _directory) = guest(module, &[], json!({}));
        run.wait_for(|o| o["type"] == "event" && o["reason"] == "Started");
        run.interrupt();
        assert_eq!(run.finish().terminated("c")["exitCode"], 0, "{module}");
    }
}

#[test]
fn c_guest_exits_cleanly() {
    if !husk_prerequisites::built::has_c_guests() {
        return;
    }

    let ended = run_then_stop("c-hello.p1.wasm", &["60000"], "hello from C, world");
    assert_eq!(ended.log("c"), ["hello from C, world", "signal 15: good bye after 0 steps"]);
    assert_eq!(ended.terminated("c")["exitCode"], 0);
    let (run, _directory) =
        guest("c-hello.p1.wasm", &["1", "2"], json!({ "env": [{ "name": "NAME", "value": "Husk" }] }));
    assert_eq!(run.finish().log("c"), ["hello from C, Husk", "step 1", "step 2"]);
}

#[test]
fn the_web_server_answers_probes_and_drains() {
    let probes = json!({ "readinessProbe": { "httpGet": { "path": "/healthz", "port": 8080 }, "periodSeconds": 1, "timeoutSeconds": 60 } });
    let (mut run, _directory) = guest("web.wasm", &["--port", "8080"], probes);
    run.wait_for(|o| o["status"]["containerStatuses"][0]["ready"] == true);
    run.interrupt();
    let ended = run.finish();
    assert_eq!(ended.terminated("c")["exitCode"], 0);
    let log = ended.log("c");
    assert!(log.iter().any(|line| line.contains("\"GET /healthz HTTP/1.1\" 200")), "{log:?}");
    assert!(log.contains(&"INFO  SIGTERM: drained"), "{log:?}");
}

#[test]
fn probe_target_supports_exec_probes() {
    let exec = |endpoint: &str| json!({ "exec": { "command": ["probe-target", "check", endpoint] }, "periodSeconds": 1, "timeoutSeconds": 60 });
    let probes = json!({ "readinessProbe": exec("healthz"), "livenessProbe": exec("readyz") });
    let command = ["--ready-for", "2s", "--exit-code", "9"];
    let (run, _directory) = guest("probe-target.wasm", &command, probes);
    let ended = run.finish();
    // The container was ready, then failed its liveness probe, and `restartPolicy: Never` kept it from restarting.
    assert!(ended.statuses().any(|status| status["containerStatuses"][0]["ready"] == true));
    assert!(ended.reasons("c").contains(&"Unhealthy"), "{:?}", ended.reasons("c"));
    assert_eq!(ended.terminated("c")["exitCode"], 9);
}
