//! Termination messages of real containers.

use husk_test_support::husk::{Ended, run_text};
use serde_json::Value;

/// Returns a pod with one container per entry: its name, its script and additional fields.
fn pod(containers: &[(&str, &str, &str)]) -> String {
    let container = |(name, script, more): &(&str, &str, &str)| {
        format!("  - {{name: {name}, image: busybox, command: [sh, -c, {script:?}]{more}}}\n")
    };
    let containers: String = containers.iter().map(container).collect();
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: words}}\nspec:\n  restartPolicy: Never\n  \
         volumes: [{{name: data, emptyDir: {{}}}}]\n  containers:\n{containers}"
    )
}

fn message(ended: &Ended, name: &str) -> String {
    ended.terminated(name)["message"].as_str().unwrap_or_default().to_owned()
}

const FALLBACK: &str = ", terminationMessagePolicy: FallbackToLogsOnError";

// spec: STATE-06
// spec: EDGE-25
#[test]
fn edge_25_message_is_tail_of_file_or_log() {
    let print_lines = "n=0; while [ $n -lt 500 ]; do echo \"$n 0123456789\"; n=$((n+1)); done";
    let file = format!("({print_lines}) > /dev/termination-log; {print_lines}; exit 1");
    let ended = run_text(&pod(&[("file", &file, FALLBACK), ("log", &format!("{print_lines}; exit 1"), FALLBACK)]), &[]);
    let whole: String = (0..500).map(|n| format!("{n} 0123456789\n")).collect();
    // As in the kubelet, a message is the last 4096 bytes of the file, or the last 80 lines of the log if they fit in
    // 2048 bytes.
    assert_eq!(message(&ended, "file"), whole[whole.len() - 4096..]);
    let lines: String = (420..500).map(|n| format!("{n} 0123456789\n")).collect();
    assert!(lines.len() < 2048);
    assert_eq!(message(&ended, "log"), lines);
}

// spec: STATE-06
// spec: EDGE-25
#[test]
fn edge_25_log_fallback_needs_failure_and_empty_file() {
    let ended = run_text(
        &pod(&[
            ("failed", "echo said; exit 1", FALLBACK),
            ("well", "echo said", FALLBACK),
            ("plain", "echo said; exit 1", ""),
            ("both", "echo said; echo written > /dev/termination-log; exit 1", FALLBACK),
            ("succeeded", "echo written > /dev/termination-log", ""),
        ]),
        &[],
    );
    let messages = ["failed", "well", "plain", "both", "succeeded"].map(|name| message(&ended, name));
    assert_eq!(messages, ["said\n", "", "", "written\n", "written\n"]);
}

// spec: STATE-06
#[test]
fn message_is_read_from_custom_path() {
    let path_field = |path: &str, more: &str| format!(", terminationMessagePath: {path}{more}");
    let data = ", volumeMounts: [{name: data, mountPath: /data}]";
    let read_only = ", securityContext: {readOnlyRootFilesystem: true}";
    let ended = run_text(
        &pod(&[
            ("deep", "echo deep > /var/log/words; exit 1", &path_field("/var/log/words", "")),
            ("root", "echo root > /words", &path_field("/words", "")),
            ("volume", "echo left > /data/other; echo volume > /data/words", &path_field("/data/words", data)),
            ("readonly", "echo x > /x || echo readonly > /dev/termination-log", read_only),
            ("none", "echo x > /dev/termination-log", &path_field("/elsewhere", "")),
            ("removed", "rm /dev/termination-log", ""),
            ("folder", "rm /dev/termination-log; mkdir /dev/termination-log", ""),
        ]),
        &[],
    );
    let names = ["deep", "root", "volume", "readonly", "none", "removed", "folder"];
    let messages = names.map(|name| message(&ended, name));
    assert_eq!(messages, ["deep\n", "root\n", "volume\n", "readonly\n", "", "", ""], "{}", ended.stderr);
}

// spec: STATE-06
#[test]
fn each_instance_starts_with_an_empty_message() {
    // The volume outlives the instance, so a stale message in it would too.
    let manifest = "
apiVersion: v1
kind: Pod
metadata: {name: words}
spec:
  restartPolicy: OnFailure
  volumes: [{name: data, emptyDir: {}}]
  containers:
  - name: app
    image: busybox
    command: [sh, -c, '[ -e /data/second ] && { echo again; exit 0; }; touch /data/second; echo first > /data/words; exit 3']
    terminationMessagePath: /data/words
    volumeMounts: [{name: data, mountPath: /data}]
  - name: log
    image: busybox
    command: [sh, -c, '[ -e /data/third ] && exit 0; touch /data/third; echo only mine; exit 3']
    terminationMessagePolicy: FallbackToLogsOnError
    volumeMounts: [{name: data, mountPath: /data}]
";
    let ended = run_text(manifest, &[]);
    for (name, first) in [("app", "first\n"), ("log", "only mine\n")] {
        let container = ended.container(name);
        assert_eq!(container["lastState"]["terminated"]["message"], first, "{container}");
        assert_eq!(container["state"]["terminated"]["message"], Value::Null, "{container}");
    }
}

// spec: STATE-06
#[test]
fn containers_share_the_pods_message_limit() {
    let print_lines = "n=0; while [ $n -lt 400 ]; do echo \"$n 0123456789\"; n=$((n+1)); done > /dev/termination-log";
    let ended = run_text(&pod(&["a", "b", "c", "d"].map(|name| (name, print_lines, ""))), &[]);
    let whole: String = (0..400).map(|n| format!("{n} 0123456789\n")).collect();
    // Each file contributes its last 4096 bytes, which are then cut to an equal share of the pod's limit of 12 KiB.
    let kept = &whole[whole.len() - 4096..];
    for name in ["a", "b", "c", "d"] {
        assert_eq!(message(&ended, name), kept[..12 * 1024 / 4], "{name}");
    }
}

// spec: STATE-06
#[test]
fn existing_volume_file_is_preserved_and_ignored() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("termination-log");
    std::fs::write(&file, "of the host").expect("written");
    let manifest = |host: &str, command: &str| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: words}}\nspec:\n  restartPolicy: Never\n  \
             volumes: [{{name: dev, hostPath: {{path: {host}}}}}]\n  containers:\n  - name: app\n    image: busybox\n    \
             command: [sh, -c, '{command}']\n    volumeMounts: [{{name: dev, mountPath: /dev}}]\n"
        )
    };
    let host = directory.path().display().to_string();
    let silent = run_text(&manifest(&host, "exit 3"), &[]);
    assert_eq!(silent.terminated("app")["message"], Value::Null);
    assert_eq!(std::fs::read_to_string(&file).expect("still there"), "of the host");
    let writes = run_text(&manifest(&host, "echo said > /dev/termination-log; exit 3"), &[]);
    assert_eq!(writes.terminated("app")["message"], "said\n");
    // The container still runs if the file cannot be created.
    let nowhere = run_text(&manifest("/proc/self", "exit 3"), &[]);
    assert_eq!(nowhere.terminated("app")["exitCode"], 3);
}
