//! The output of `husk run` with readers that are slow or close the pipe, and with guests that write control
//! characters.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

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

/// Returns `husk run` for a script that has the directory at `/host`, is restarted after a failure and is never killed.
fn run_with_host(directory: &tempfile::TempDir, script: &str, format: &str) -> Command {
    let manifest = format!(
        "{}    volumeMounts: [{{name: host, mountPath: /host}}]\n  volumes: [{{name: host, hostPath: {{path: {}}}}}]\n  \
         terminationGracePeriodSeconds: 3600\n",
        pod(script).replace("Never", "OnFailure"),
        directory.path().display()
    );
    let path = directory.path().join("pod.yaml");
    std::fs::write(&path, manifest).expect("written");

    let mut run = command();
    run.arg("run").arg(path).args(["-o", format]).stdin(Stdio::null()).stderr(Stdio::piped());
    run
}

#[test]
fn file_receives_all_lines_before_each_exit() {
    let directory = tempfile::tempdir().expect("a directory");
    let script = "seq 20000; printf end; [ -e /host/again ] && exit 0; touch /host/again; exit 1";
    let path = directory.path().join("out");
    let ended = run_with_host(&directory, script, "lines").stdout(File::create(&path).expect("a file")).output();
    assert!(ended.expect("husk starts").status.success());

    let text = std::fs::read_to_string(path).expect("text");
    let shown =
        text.lines().filter_map(|line| line.split_once(" | ").or(line.split_once("  exit "))).map(|(_, text)| text);
    let instance = |exit: &str| (1..=20_000).map(|n| n.to_string()).chain(["end".to_owned(), exit.to_owned()]);
    assert!(shown.eq(instance("1 (Error)").chain(instance("0 (Completed)"))));
}

#[test]
fn guest_waits_for_the_reader() {
    const LINES: usize = 40_000;
    let directory = tempfile::tempdir().expect("a directory");
    let script = format!("seq {0}; seq {1} {LINES} >&2; touch /host/done", LINES / 2, LINES / 2 + 1);

    // Some parents, such as Node.js, pass a non-blocking descriptor.
    let (reader, writer) = UnixStream::pair().expect("sockets");
    writer.set_nonblocking(true).expect("non-blocking");
    let mut child =
        run_with_host(&directory, &script, "json").stdout(OwnedFd::from(writer)).spawn().expect("husk starts");

    let mut shown = 0;
    let mut last = Value::Null;
    for line in BufReader::new(reader).lines() {
        last = serde_json::from_str(&line.expect("a line")).expect("JSON");
        if last["type"] == "log" {
            shown += 1;
            assert_eq!(last["text"], shown.to_string());
            assert!(shown != LINES / 2 || !directory.path().join("done").exists(), "the guest is far ahead");
        }
    }

    assert!(child.wait().expect("a child").success());
    assert_eq!((shown, last["type"].as_str()), (LINES, Some("gone")));
}

#[test]
fn blocked_guest_handles_its_stop_signal() {
    let directory = tempfile::tempdir().expect("a directory");
    let script =
        "trap 'seq 5000; touch /host/stopped; exit 0' TERM; touch /host/started; while true; do echo line; done";
    let mut child = run_with_host(&directory, script, "json").stdout(Stdio::piped()).spawn().expect("husk starts");
    let _unread = child.stdout.take();
    until_true("the guest runs", || directory.path().join("started").exists());

    assert!(Command::new("kill").arg(child.id().to_string()).status().expect("kill starts").success());
    until_true("the guest has stopped", || directory.path().join("stopped").exists());

    let ended = child.wait_with_output().expect("a child");
    assert!(String::from_utf8_lossy(&ended.stderr).contains("the output is incomplete"), "{ended:?}");
}

#[test]
fn full_disk_fails_the_run() {
    let directory = tempfile::tempdir().expect("a directory");
    let full = File::options().write(true).open("/dev/full").expect("Linux");
    let ended = run_with_host(&directory, "seq 20000", "lines").stdout(full).output().expect("husk starts");

    assert_eq!(ended.status.code(), Some(125), "{ended:?}");
    assert!(String::from_utf8_lossy(&ended.stderr).contains("No space left"), "{ended:?}");
}

#[test]
fn escape_sequences_are_stripped() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = write_manifest(&directory, "printf '\\033[2Jwiped\\n'; exit 1");
    let ended = output(&["run", &path, "-o", "lines"]);
    let text = String::from_utf8_lossy(&ended.stdout);
    assert!(text.contains("| wiped") && !text.contains('\x1b'), "{text}");
}
