//! A container has the files, the user and the commands that it would have on Linux.

use std::path::PathBuf;

use husk_test_support::husk::{Ended, SUCCEEDED, container, root, run, run_text, start};
use serde_json::{Value, json};

fn fault_manifest(name: &str) -> PathBuf {
    root().join("tests/faults").join(name)
}

/// Runs a pod to successful completion. It can mount the ConfigMap `files`, which has the key `hosts`.
fn succeed(mut spec: Value) -> Ended {
    spec["restartPolicy"] = "Never".into();
    spec["volumes"] = json!([{"name": "w", "emptyDir": {}}, {"name": "files", "configMap": {"name": "files"}}]);
    let files = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "files"}, "data": {"hosts": "10.9.8.7 plc\n"}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "test"}, "spec": spec});
    let ended = run_text(&format!("{files}\n---\n{pod}"), &[]);
    assert_eq!(ended.code, Some(SUCCEEDED), "{} {:?}", ended.stderr, ended.log("app"));
    ended
}

fn shell(script: &str, mounts: Value) -> Value {
    json!({"name": "app", "image": "busybox", "command": ["sh", "-c", script], "volumeMounts": mounts})
}

#[test]
fn relative_paths_start_at_working_dir() {
    let mounts = json!([{"name": "w", "mountPath": "/w"}]);
    let seed = json!({"name": "seed", "image": "busybox", "command": ["touch", "/w/in.txt"], "volumeMounts": mounts});
    let app = json!({"name": "app", "image": "path-tool", "args": ["size:in.txt"], "workingDir": "/w", "volumeMounts": mounts});
    let ended = succeed(json!({"initContainers": [seed], "containers": [app]}));
    assert_eq!(ended.log("app"), ["0"]);
    assert!(!ended.reasons("app").contains(&"WorkingDirUnsupported"));
}

// spec: PROBE-13
#[test]
fn probe_runs_the_program_that_it_names() {
    let mut run = start(&fault_manifest("probe-without-its-program.yaml"), &[]);
    let is_missing = |event: &Value| event["message"].as_str().is_some_and(|message| message.contains("No such file"));
    run.wait_for(|object| object["reason"] == "Unhealthy" && is_missing(object));
    run.interrupt();
    assert!(!run.finish().statuses().any(|status| container(status, "app")["ready"] == true));
}

// spec: HOOK-01
#[test]
fn shell_hook_runs_in_an_image_without_a_shell() {
    let mut run = start(&fault_manifest("nginx-shell-hook.yaml"), &[]);
    run.wait_for(|object| container(&object["status"], "web")["ready"] == true);
    run.interrupt();
    let ended = run.finish();
    assert!(!ended.reasons("web").contains(&"FailedPostStartHook"));
    assert_eq!(ended.container("web")["restartCount"], 0);
}

#[test]
fn file_is_mounted_into_a_volume() {
    assert_eq!(run(&fault_manifest("file-into-volume.yaml"), &[]).log("app"), ["x=1"]);
}

#[test]
fn own_hosts_file_wins() {
    let mounts = json!([{"name": "files", "mountPath": "/etc/hosts", "subPath": "hosts"}]);
    let ended = succeed(json!({"containers": [shell("cat /etc/hosts; nslookup plc | grep -c 10.9.8.7", mounts)]}));
    assert_eq!(ended.log("app"), ["10.9.8.7 plc", "1"]);
}

#[test]
fn volume_at_etc_keeps_the_node_files_that_it_lacks() {
    let mounts = json!([{"name": "files", "mountPath": "/etc"}]);
    let ended = succeed(json!({"containers": [shell("cat /etc/hosts /etc/hostname", mounts)]}));
    assert_eq!(ended.log("app"), ["10.9.8.7 plc", "test"]);
}

// spec: META-06
#[test]
fn id_reports_the_security_context() {
    let context = json!({"runAsUser": 1000, "runAsGroup": 3000, "supplementalGroups": [4000]});
    let app = shell("id; id -u; id -G; echo x > /own && cat /own", json!([]));
    let ended = succeed(json!({"securityContext": context, "containers": [app]}));
    assert_eq!(ended.log("app"), ["uid=1000 gid=3000 groups=3000,4000", "1000", "3000 4000", "x"]);
}

/// Creates `out` below descriptor 3, and serves until it is stopped if it has one argument.
const RELEASE_1_GUEST: &str = r#"(module
    (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "args_sizes_get" (func $args (param i32 i32) (result i32)))
    (import "husk:lifecycle" "signal_wait" (func $wait (param i64) (result i32)))
    (memory (export "memory") 1) (data (i32.const 16) "out")
    (func (export "_start")
        (drop (call $open (i32.const 3) (i32.const 0) (i32.const 16) (i32.const 3) (i32.const 1)
            (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 0)))
        (drop (call $args (i32.const 0) (i32.const 4)))
        (if (i32.eq (i32.load (i32.const 0)) (i32.const 2)) (then (drop (call $wait (i64.const -1)))))))"#;

#[test]
fn guest_of_release_1_works_and_annotations_end_its_warnings() {
    let explicit = json!({"husk.dev/preopen-order.app": "VolumesFirst", "husk.dev/own-commands": "test, ping"});
    for (annotations, warns) in [(json!({}), true), (explicit, false)] {
        let dir = tempfile::tempdir().expect("a directory");
        let app = json!({
            "name": "app", "image": "./app.wat", "args": ["serve"], "volumeMounts": [{"name": "v", "mountPath": "/data"}],
            "readinessProbe": {"exec": {"command": ["ping"]}, "periodSeconds": 1, "timeoutSeconds": 60},
        });
        let spec = json!({"containers": [app], "volumes": [{"name": "v", "hostPath": {"path": dir.path()}}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "annotations": annotations}, "spec": spec});
        std::fs::write(dir.path().join("app.wat"), RELEASE_1_GUEST).expect("written");
        std::fs::write(dir.path().join("pod.json"), pod.to_string()).expect("written");

        let mut run = start(&dir.path().join("pod.json"), &[]);
        run.wait_for(|object| container(&object["status"], "app")["ready"] == true);
        run.interrupt();
        let ended = run.finish();

        assert!(dir.path().join("out").exists());
        assert_eq!(ended.container("app")["stopSignal"], "SIGTERM");
        for reason in ["AmbiguousPreopenOrder", "AmbiguousCommand"] {
            assert_eq!(ended.reasons("app").contains(&reason), warns, "{reason}");
        }
    }
}
