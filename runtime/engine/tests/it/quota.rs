//! Directory quotas, for components and for core modules.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Mount, Quota};
use tempfile::TempDir;

use crate::it::support::{engine, guest, image, start, text};

const TOOLBOXES: [&str; 2] = ["toolbox", "toolbox.p1"];
const NO_SPACE: &str = "No space left on device";
const ENOSPC: i32 = 51;

/// Measures a directory without subdirectories.
fn measure(dir: &Path) -> io::Result<u64> {
    fs::read_dir(dir)?.map(|entry| Ok(Quota::cost(entry?.metadata()?.len()))).sum()
}

/// A directory with a limit of four blocks, and an unlimited one that holds the file `three` of three blocks.
struct Dirs {
    limited: TempDir,
    free: TempDir,
}

impl Dirs {
    fn new() -> Self {
        let [limited, free] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        fs::write(free.path().join("three"), vec![b'x'; 3 << 12]).expect("written");
        Self { limited, free }
    }

    /// Runs a container with the directories at `/data` and `/free`. Returns its outcome and its output.
    async fn run(&self, config: ContainerConfig) -> (Outcome, String) {
        let quota = Quota::new(self.limited.path().canonicalize().expect("a path"), 4 * Quota::BLOCK, measure);
        let pod = Some(engine().pod(Default::default(), None).with_quotas(vec![Arc::new(quota)]));
        let mounts =
            vec![Mount::new(self.limited.path(), "/data", false), Mount::new(self.free.path(), "/free", false)];
        let (container, log) = start(ContainerConfig { pod, mounts, ..config }).await;
        let outcome = container.wait().await;
        assert!(measure(self.limited.path()).expect("measured") <= 4 * Quota::BLOCK, "{:?}", text(&log));
        (outcome, text(&log).join("\n"))
    }
}

async fn shell(toolbox: &str, script: &str) -> (Outcome, String) {
    let command = ["sh", "-c", script].map(String::from).into();
    Dirs::new().run(ContainerConfig { command, ..ContainerConfig::new(guest(toolbox)) }).await
}

#[tokio::test]
async fn additions_beyond_the_limit_fail() {
    for toolbox in TOOLBOXES {
        for script in [
            "cp /free/three /data/b",
            "cat /free/three >> /data/a",
            "mv /free/three /data/b",
            "touch /data/b; touch /data/c",
            "touch /data/b; mkdir /data/c",
            "exec 3>> /data/a; rm /data/a; cp /free/three /data/b",
        ] {
            let (outcome, output) = shell(toolbox, &format!("cp /free/three /data/a && echo fits; {script}")).await;
            // In a component, wasi-libc reports every failed write to a stream as `EIO`.
            let is_stream_error = toolbox == "toolbox" && script.contains("three") && output.contains("I/O error");
            let has_failed = outcome != Outcome::Code(0) && (output.contains(NO_SPACE) || is_stream_error);
            assert!(output.starts_with("fits") && has_failed, "{toolbox}: {script}: {output}");
        }
    }
}

#[tokio::test]
async fn freed_space_is_reused() {
    let script = "set -e; cp /free/three /data/a; touch /data/full; cp /free/three /data/a; mv /data/a /data/b
        cp /data/b /free/copy; rm /data/b; mv /free/copy /data/c; cat /data/c /data/c > /free/six";
    for toolbox in TOOLBOXES {
        assert_eq!(shell(toolbox, script).await, (Outcome::Code(0), String::new()), "{toolbox}");
    }
}

/// Returns a module that opens `/data/f`, renumbers it to 1, and exits with the error number of a call.
fn module(call: &str) -> String {
    format!(
        r#"(module
        (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_renumber" (func $renumber (param i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_prestat_dir_name" (func $name (param i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_pwrite" (func $pwrite (param i32 i32 i32 i64 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_filestat_set_size" (func $resize (param i32 i64) (result i32)))
        (import "wasi_snapshot_preview1" "path_symlink" (func $symlink (param i32 i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (memory (export "memory") 1)
        (data (i32.const 0) "fl")
        ;; One buffer: 1 byte at address 0.
        (data (i32.const 32) "\00\00\00\00\01\00\00\00")
        (func (export "_start") (local $dir i32)
            ;; Find the preopened directory whose name starts with "/dat".
            (loop $next
                (local.set $dir (i32.add (local.get $dir) (i32.const 1)))
                (drop (call $name (local.get $dir) (i32.const 128) (i32.const 64)))
                (br_if $next (i32.and (i32.lt_u (local.get $dir) (i32.const 16))
                    (i32.ne (i32.load (i32.const 128)) (i32.const 0x7461642f)))))
            (drop (call $open (local.get $dir) (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 1)
                (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 64)))
            (drop (call $renumber (i32.load (i32.const 64)) (i32.const 1)))
            (call $exit {call})))"#
    )
}

#[tokio::test]
async fn symlinks_count_towards_the_limit() {
    for (size, errno) in [(1, 0), (16384, ENOSPC)] {
        let call = format!(
            "(block (result i32) (drop (call $resize (i32.const 1) (i64.const {size})))
                (call $symlink (i32.const 0) (i32.const 1) (local.get $dir) (i32.const 1) (i32.const 1)))"
        );
        let (outcome, _) = Dirs::new().run(ContainerConfig::new(image(&module(&call)).await)).await;
        assert_eq!(outcome, Outcome::Code(errno), "{size}");
    }
}

#[tokio::test]
async fn holes_count_towards_the_limit() {
    let write_at =
        |at: u64| format!("(call $pwrite (i32.const 1) (i32.const 32) (i32.const 1) (i64.const {at}) (i32.const 68))");
    let resize = |size: u64| format!("(call $resize (i32.const 1) (i64.const {size}))");
    for (call, errno) in [(write_at(16383), 0), (write_at(16384), ENOSPC), (resize(16384), 0), (resize(16385), ENOSPC)]
    {
        let (outcome, _) = Dirs::new().run(ContainerConfig::new(image(&module(&call)).await)).await;
        assert_eq!(outcome, Outcome::Code(errno), "{call}");
    }
}

#[tokio::test]
async fn entries_do_not_move_during_a_measurement() {
    /// Measures so slowly that a concurrent rename would hide the file.
    fn measure_slowly(dir: &Path) -> io::Result<u64> {
        let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        std::thread::sleep(std::time::Duration::from_millis(20));
        Ok(paths.iter().flat_map(fs::metadata).map(|metadata| Quota::cost(metadata.len())).sum())
    }
    for toolbox in TOOLBOXES {
        let dirs = Dirs::new();
        fs::copy(dirs.free.path().join("three"), dirs.limited.path().join("0")).expect("copied");
        let quota = Quota::new(dirs.limited.path().canonicalize().expect("a path"), 4 * Quota::BLOCK, measure_slowly);
        let pod = Some(engine().pod(Default::default(), None).with_quotas(vec![Arc::new(quota)]));
        let config = |script: &str| ContainerConfig {
            command: ["sh", "-c", script].map(String::from).into(),
            mounts: vec![Mount::new(dirs.limited.path(), "/data", false)],
            pod: pod.clone(),
            ..ContainerConfig::new(guest(toolbox))
        };
        let renames = "i=0; while [ $i -lt 100000 ]; do mv /data/$i /data/$((i + 1)); i=$((i + 1)); done";
        let (mover, _) = start(config(renames)).await;
        let (writer, log) = start(config("for name in a b c d e f g h; do touch /data/$name; done")).await;
        writer.wait().await;
        mover.kill();
        mover.wait().await;
        assert_eq!(text(&log).iter().filter(|line| line.contains(NO_SPACE)).count(), 7, "{:?}", text(&log));
    }
}
