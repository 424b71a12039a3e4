//! Images and containers made from the test guests.

use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use husk_core::io::Outcome;
use husk_engine::{Container, ContainerConfig, ContainerOptions, Conventions, Engine, EngineConfig, Image, Log};
use tempfile::TempDir;

/// The guest that performs the operations in its arguments, as a component and as a core module.
pub(crate) const PATH_TOOLS: [&str; 2] = ["path-tool", "path-tool.p1"];

pub(crate) static ENGINE: LazyLock<Engine> = LazyLock::new(|| {
    let scratch_dir = Some(env!("CARGO_TARGET_TMPDIR").into());
    let cache_dir = Some(husk_prerequisites::built::code_cache());
    // As under the agent, this makes containers share their roots.
    let leftovers_after = Duration::from_secs(1);
    Engine::new(EngineConfig { scratch_dir, cache_dir, leftovers_after, ..EngineConfig::default() }).expect("an engine")
});

/// Returns the path of a compiled guest.
pub(crate) fn guest_path(name: &str) -> PathBuf {
    husk_prerequisites::built::guest(&format!("{name}.wasm"))
}

pub(crate) fn config(guest: &str) -> ContainerConfig {
    ContainerConfig::new(Image::open(guest_path(guest)).expect("an image"))
}

/// Creates a directory from entries of the forms `PATH=CONTENT`, `PATH->TARGET` and `PATH/`.
pub(crate) fn tree(entries: &[&str]) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    for entry in entries {
        let path = |name: &str| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            path
        };
        match (entry.split_once('='), entry.split_once("->")) {
            (Some((name, content)), _) => fs::write(path(name), content).expect("written"),
            (_, Some((name, target))) => std::os::unix::fs::symlink(target, path(name)).expect("linked"),
            _ => fs::create_dir(path(entry)).expect("created"),
        }
    }
    dir
}

/// Creates a directory image from a guest, which becomes `/app.wasm`, and the entries of a [`tree`].
pub(crate) fn layered(guest: &str, entries: &[&str]) -> (ContainerConfig, TempDir) {
    let dir = tree(entries);
    fs::copy(guest_path(guest), dir.path().join("app.wasm")).expect("copied");
    (ContainerConfig::new(Image::open(dir.path()).expect("an image")), dir)
}

/// Creates a single-file image from a module in the text format.
pub(crate) fn from_text(text: &str) -> (ContainerConfig, TempDir) {
    let dir = tree(&[]);
    fs::write(dir.path().join("app.wat"), text).expect("written");
    (ContainerConfig::new(Image::open(dir.path().join("app.wat")).expect("an image")), dir)
}

/// The import through which a module reads the names of its preopens.
pub(crate) const READS_NAMES: &str =
    r#"(import "wasi_snapshot_preview1" "fd_prestat_dir_name" (func (param i32 i32 i32) (result i32)))"#;

/// Returns a module that runs `body` with the data `path` at address 0. `$open` takes a descriptor, the address and
/// length of a path, `oflags` and `fdflags`, and stores the new descriptor at address 1024.
pub(crate) fn with_path(imports: &str, path: &str, body: &str) -> String {
    format!(
        r#"(module {imports}
            (import "wasi_snapshot_preview1" "path_open" (func $path_open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "path_unlink_file" (func $unlink (param i32 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "fd_filestat_set_times" (func $set_times (param i32 i64 i64 i32) (result i32)))
            (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 1) (data (i32.const 0) {path:?})
            (func $open (param i32 i32 i32 i32 i32) (result i32)
                (call $path_open (local.get 0) (i32.const 1) (local.get 1) (local.get 2) (local.get 3)
                    (i64.const 2) (i64.const 0) (local.get 4) (i32.const 1024)))
            (func (export "_start") {body}))"#
    )
}

pub(crate) fn read(dir: &TempDir, name: &str) -> String {
    fs::read_to_string(dir.path().join(name)).unwrap_or_else(|error| format!("{:?}", error.kind()))
}

pub(crate) fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

pub(crate) async fn start(config: ContainerConfig) -> Container {
    ENGINE.start(config, Log::default()).await.expect("started")
}

/// Starts a container whose pod may have the annotation `key`.
pub(crate) async fn start_annotated(config: ContainerConfig, key: &str, value: Option<&str>) -> Container {
    let annotations = value.iter().map(|value| (key.to_owned(), (*value).to_owned())).collect();
    let conventions = Conventions::from_annotations(&annotations, "app").expect("valid");
    let container = ENGINE
        .create_with(config, ContainerOptions { conventions, ..ContainerOptions::default() }, Log::default())
        .await;
    container.inspect(Container::start).expect("created")
}

/// Returns whether a container has a warning that names the annotation `key`.
pub(crate) fn asks_for(container: &Container, key: &str) -> bool {
    container.warnings().borrow().iter().any(|warning| warning.message.contains(key))
}

/// Runs a container with these arguments, and returns its output if it succeeds.
pub(crate) async fn output(config: &ContainerConfig, args: &[&str]) -> Vec<String> {
    let container = start(ContainerConfig { args: words(args), ..config.clone() }).await;
    let outcome = container.wait().await;
    let lines: Vec<_> = container.lines().iter().map(|line| line.text.to_string()).collect();
    assert_eq!(outcome, Outcome::Code(0), "{args:?}: {lines:?} {:?}", container.detail());
    lines
}

/// Runs the operations of `path-tool` in one container, and compares the result of each.
pub(crate) async fn check(config: &ContainerConfig, steps: &[(&str, &str)]) {
    let operations: Vec<&str> = steps.iter().map(|(operation, _)| *operation).collect();
    let lines = output(config, &operations).await;
    assert_eq!(lines.len(), steps.len(), "{lines:?}");
    for ((operation, expected), line) in steps.iter().zip(&lines) {
        assert_eq!(line, expected, "{operation} in {}", config.image.id());
    }
}

/// Starts a container and waits for this number of lines.
pub(crate) async fn start_until(config: ContainerConfig, lines: usize) -> Container {
    let log = Log::default();
    let container = ENGINE.start(config, log.clone()).await.expect("started");

    let mut follower = log.follow_from(lines as u64 - 1);
    tokio::select! {
        biased;
        _ = follower.next() => {}
        outcome = container.wait() => panic!("{outcome:?}: {:?} {:?}", container.detail(), log.lines()),
    }
    container
}
