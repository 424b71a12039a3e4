//! Writes to `/proc/1/fd/1` and `/proc/1/fd/2` go to the container's log.

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Log, Mount, Stream};

use crate::it::support::{guest, image, start, text};

/// The toolbox as a component and as a core module. It opens the two paths like any other file.
const TOOLBOXES: [&str; 2] = ["toolbox", "toolbox.p1"];

fn shell(script: &str) -> Vec<String> {
    ["sh", "-c", script].map(String::from).into()
}

fn config(toolbox: &str, script: &str) -> ContainerConfig {
    ContainerConfig { command: shell(script), ..ContainerConfig::new(guest(toolbox)) }
}

fn lines(log: &Log, stream: Stream) -> Vec<String> {
    log.lines().iter().filter(|line| line.stream == stream).map(|line| line.text.to_string()).collect()
}

#[tokio::test]
async fn exec_writes_to_the_container_log() {
    let script = "echo own; echo one > /proc/1/fd/1; echo two >> /proc/1/fd/1; echo three > /proc/1/fd/2
        exec 3>> /proc/1/fd/2; echo file > /tmp/file; echo four >&3; cat /tmp/file; echo five | tee /proc/1/fd/1
        [ -e /proc/1/fd/1 ] && [ ! -e /proc/1/fd/3 ]";
    for toolbox in TOOLBOXES {
        let (container, log) = start(config(toolbox, "sleep 3600")).await;
        let exec = container.exec(&shell(script)).await.expect("exec starts").wait().await;
        assert_eq!(String::from_utf8_lossy(&exec.output), "own\nfile\nfive\n", "{toolbox}");
        assert_eq!(exec.outcome, Outcome::Code(0), "{toolbox}");
        assert_eq!(lines(&log, Stream::Stdout), ["one", "two", "five"], "{toolbox}");
        assert_eq!(lines(&log, Stream::Stderr), ["three", "four"], "{toolbox}");
    }
}

#[tokio::test]
async fn main_process_writes_with_read_only_root_and_mounted_proc() {
    let proc = tempfile::tempdir().expect("a directory");
    for toolbox in TOOLBOXES {
        for mounts in [vec![], vec![Mount::new(proc.path(), "/proc", true)]] {
            let config = config(toolbox, "echo one; echo two | tee -a /proc/1/fd/1 > /dev/null; echo three");
            let (container, log) = start(ContainerConfig { read_only_root: true, mounts, ..config }).await;
            assert_eq!(container.wait().await, Outcome::Code(0), "{toolbox}: {:?}", text(&log));
            assert_eq!(text(&log), ["one", "two", "three"], "{toolbox}");
        }
    }
}

#[tokio::test]
async fn same_path_in_a_volume_is_an_ordinary_file() {
    for toolbox in TOOLBOXES {
        let volume = tempfile::tempdir().expect("a directory");
        let config = config(toolbox, "mkdir -p /data/proc/1/fd; echo text > /data/proc/1/fd/1");
        let (container, log) =
            start(ContainerConfig { mounts: vec![Mount::new(volume.path(), "/data", false)], ..config }).await;
        assert_eq!(container.wait().await, Outcome::Code(0), "{toolbox}");
        assert_eq!(std::fs::read_to_string(volume.path().join("proc/1/fd/1")).expect("the file exists"), "text\n");
        assert_eq!(text(&log), [""; 0]);
    }
}

#[tokio::test]
async fn log_cannot_be_read() {
    for toolbox in TOOLBOXES {
        let (container, log) = start(config(toolbox, "cat /proc/1/fd/1")).await;
        assert_eq!(container.wait().await, Outcome::Code(1), "{toolbox}");
        assert!(text(&log).concat().contains("Permission denied"), "{toolbox}: {:?}", text(&log));
    }
}

/// Does what `freopen("/proc/1/fd/2", "w", stdout)` does, writes a line, and exits with the error number of a
/// positional write.
const REOPENS: &str = r#"(module
    (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_renumber" (func $renumber (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_pwrite" (func $pwrite (param i32 i32 i32 i64 i32) (result i32)))
    (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "proc/1/fd/2")
    (data (i32.const 16) "line\n")
    ;; One buffer: 5 bytes at address 16.
    (data (i32.const 32) "\10\00\00\00\05\00\00\00")
    (func (export "_start")
        (drop (call $open (i32.const 3) (i32.const 1) (i32.const 0) (i32.const 11) (i32.const 9)
            (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 64)))
        (drop (call $renumber (i32.load (i32.const 64)) (i32.const 1)))
        (drop (call $write (i32.const 1) (i32.const 32) (i32.const 1) (i32.const 68)))
        (call $exit (call $pwrite (i32.const 1) (i32.const 32) (i32.const 1) (i64.const 0) (i32.const 68)))))"#;

#[tokio::test]
async fn descriptor_can_be_renumbered_and_behaves_like_a_pipe() {
    const ESPIPE: i32 = 70;
    let (container, log) = start(ContainerConfig::new(image(REOPENS).await)).await;
    assert_eq!(container.wait().await, Outcome::Code(ESPIPE));
    assert_eq!(lines(&log, Stream::Stderr), ["line"]);
}
