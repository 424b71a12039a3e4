//! The output of `husk run` with readers that are slow or close the pipe, and with guests that write control
//! characters.

use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;

use husk_test_support::husk::{FAILED, command, output};
use husk_test_support::wait::{until_true, with_growing_timer};
use serde_json::Value;

fn pod(script: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: talker}}\nspec:\n  restartPolicy: Never\n  containers:\n  \
         - name: app\n    image: busybox\n    command: [sh, -c, {script:?}]\n"
    )
}

fn write_manifest(directory: &tempfile::TempDir, script: &str) -> String {
    let path = directory.path().join("pod.yaml");
    std::fs::write(&path, pod(script)).expect("written");
    path.display().to_string()
}

#[test]
fn closed_stdout_stops_the_pod() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = write_manifest(&directory, "while true; do echo tick; sleep 1; done");
    for format in ["lines", "json"] {
        let mut run = command();
        run.args(["run", &path, "-o", format]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = run.spawn().expect("husk starts");
        let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        assert!(lines.any(|line| line.is_ok_and(|line| line.contains("tick"))));
        drop(lines);
        let ended = child.wait_with_output().expect("a child");
        let text = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(ended.status.code(), Some(FAILED), "{text}");
        assert!(text.contains("standard output was closed"), "{text}");
    }
}

#[test]
fn other_subcommands_tolerate_closed_pipe() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = write_manifest(&directory, "exit 0");
    for args in [&["check", &path][..], &["simulate", &path], &["completions", "bash"]] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let ended = command().args(args).stdout(writer).stderr(Stdio::piped()).output().expect("husk starts");
        assert_eq!(ended.status.code(), Some(0), "{args:?}: {}", String::from_utf8_lossy(&ended.stderr));
    }
}

#[test]
fn blocked_reader_does_not_prevent_shutdown() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = write_manifest(
        &directory,
        "while true; do echo a line that fills the pipe of somebody who does not read; done",
    );

    with_growing_timer("the guest writes", |seconds| {
        let mut run = command();
        run.args(["run", &path, "-o", "json", "--timeout", &format!("{seconds}s")]);
        let mut child =
            run.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("husk starts");
        // If the blocked reader prevents the shutdown, the test hangs here.
        let status = child.wait().expect("a child");
        assert_eq!(status.code(), Some(husk_test_support::husk::TIMED_OUT));
        let mut rest = String::new();
        child.stdout.take().expect("piped").read_to_string(&mut rest).expect("text");
        rest.contains("fills the pipe").then_some(())
    });
}

#[test]
fn dropped_lines_are_counted() {
    const LINES: usize = 40_000;
    let directory = tempfile::tempdir().expect("a directory");
    let manifest = format!(
        "{}    volumeMounts: [{{name: host, mountPath: /host}}]\n  volumes: [{{name: host, hostPath: {{path: {}}}}}]\n",
        pod(&format!("seq {LINES}; touch /host/done")),
        directory.path().display()
    );
    let path = directory.path().join("pod.yaml").display().to_string();
    std::fs::write(&path, manifest).expect("written");

    let mut run = command();
    run.args(["run", &path, "-o", "json"]);
    let mut child = run.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("husk starts");
    // Let the guest get further ahead of the reader than the buffer allows.
    until_true("the guest has written all lines", || directory.path().join("done").exists());

    let lines = BufReader::new(child.stdout.take().expect("piped")).lines().map_while(Result::ok);
    let seen: Vec<Value> = lines.map(|line| serde_json::from_str(&line).expect("JSON")).collect();
    assert!(child.wait().expect("a child").success());
    let shown = seen.iter().filter(|o| o["type"] == "log").count();
    let lost = seen.iter().filter(|o| o["type"] == "note" && o["container"] == "app");
    let lost: usize = lost.filter_map(|o| o["text"].as_str()?.split(' ').next()?.parse::<usize>().ok()).sum();
    assert_eq!(shown + lost, LINES);
    assert!(seen.iter().any(|o| o["type"] == "gone"));
}

#[test]
fn escape_sequences_are_stripped() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = write_manifest(&directory, "printf '\\033[2Jwiped\\n'; exit 1");
    let ended = output(&["run", &path, "-o", "lines"]);
    let text = String::from_utf8_lossy(&ended.stdout);
    assert!(text.contains("| wiped") && !text.contains('\x1b'), "{text}");
}
