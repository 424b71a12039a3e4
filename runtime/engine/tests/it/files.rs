//! Mounts.

use std::fs;
use std::path::Path;

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Engine, EngineConfig, Mount};

use crate::it::support::{engine, image, start};

/// Creates the file `new` in the working directory, and exits with the resulting errno.
const CREATES: &str = r#"(module
    (import "wasi_snapshot_preview1" "path_open"
        (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "new")
    (func (export "_start")
        (call $exit (call $open (i32.const 3) (i32.const 0) (i32.const 0) (i32.const 3) (i32.const 1)
            (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 64)))))"#;

async fn create(host: &Path, read_only: bool) -> Outcome {
    let mut config = ContainerConfig::new(image(CREATES).await);
    config.mounts = vec![Mount::new(host, "/data", read_only)];
    config.working_dir = Some("/data".into());
    start(config).await.0.wait().await
}

#[tokio::test]
async fn read_only_mount_rejects_writes() {
    let directory = tempfile::tempdir().expect("directory");
    let outcome = create(directory.path(), true).await;
    assert!(matches!(outcome, Outcome::Code(code) if code != 0), "{outcome:?}");
    assert!(!directory.path().join("new").exists());
    assert_eq!(create(directory.path(), false).await, Outcome::Code(0));
    assert!(directory.path().join("new").exists());
}

#[tokio::test]
async fn symlink_cannot_escape_mount() {
    let directory = tempfile::tempdir().expect("directory");
    let outside = tempfile::tempdir().expect("directory");
    std::os::unix::fs::symlink(outside.path().join("new"), directory.path().join("new")).expect("link");
    let outcome = create(directory.path(), false).await;
    assert!(matches!(outcome, Outcome::Code(code) if code != 0), "{outcome:?}");
    assert_eq!(fs::read_dir(outside.path()).expect("directory").count(), 0);
}

#[tokio::test]
async fn missing_mount_source_is_named_in_error() {
    let mut config = ContainerConfig::new(image(CREATES).await);
    config.mounts = vec![Mount::new("/nowhere/at/all", "/data", false)];
    let error = engine().start(config, husk_engine::Log::default()).await.expect_err("no such directory");
    assert_eq!(error.reason(), "CreateContainerError");
    assert!(error.to_string().contains("/data") && error.to_string().contains("/nowhere/at/all"), "{error}");
}

#[tokio::test]
async fn root_is_writable_and_removed_afterwards() {
    let file = crate::it::support::file("create.wat", CREATES);
    let opened = husk_engine::Image::open(&file.path).expect("image");
    let scratch = tempfile::tempdir().expect("directory");
    let config = EngineConfig { scratch_dir: Some(scratch.path().into()), workers: 1, ..EngineConfig::default() };
    let engine = Engine::new(config).expect("engine");
    // The root is the only preopened directory, so the guest creates its file there.
    for (read_only_root, created) in [(false, true), (true, false)] {
        let mut config = ContainerConfig::new(opened.clone());
        config.read_only_root = read_only_root;
        let container = engine.start(config, husk_engine::Log::default()).await.expect("started");
        assert_eq!(container.wait().await == Outcome::Code(0), created);
    }
    drop(engine);
    // Simulate a dead engine's directory, with a PID above Linux's maximum.
    fs::create_dir(scratch.path().join("husk-4194999-abc")).expect("directory");
    let config = EngineConfig { scratch_dir: Some(scratch.path().into()), workers: 1, ..EngineConfig::default() };
    drop(Engine::new(config).expect("engine"));
    let left = || fs::read_dir(scratch.path()).expect("directory").count();
    while left() > 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn working_directory_is_created() {
    let mut config = ContainerConfig::new(image(CREATES).await);
    config.working_dir = Some("/made/dir".into());
    assert_eq!(start(config.clone()).await.0.wait().await, Outcome::Code(0), "in the container's own root");

    let directory = tempfile::tempdir().expect("directory");
    config.mounts = vec![Mount::new(directory.path(), "/data", false)];
    config.working_dir = Some("/data/a/b".into());
    start(config.clone()).await;
    assert!(directory.path().join("a/b").is_dir(), "in a volume");

    let outside = tempfile::tempdir().expect("directory");
    std::os::unix::fs::symlink(outside.path(), directory.path().join("out")).expect("link");
    config.working_dir = Some("/data/out/dir".into());
    start(config.clone()).await;
    assert_eq!(fs::read_dir(outside.path()).expect("directory").count(), 0, "not through a link");

    config.mounts[0].read_only = true;
    config.working_dir = Some("/data/a/b".into());
    start(config.clone()).await;
    config.working_dir = Some("/data/c".into());
    let error = engine().start(config, husk_engine::Log::default()).await.expect_err("the mount is read-only");
    assert!(error.to_string().contains("workingDir /data/c") && error.to_string().contains("read-only"), "{error}");
}

#[tokio::test]
async fn working_directory_is_not_created_in_the_image() {
    let directory = tempfile::tempdir().expect("directory");
    fs::write(directory.path().join("main.wat"), crate::it::support::module("")).expect("written");
    fs::create_dir(directory.path().join("srv")).expect("made");
    let mut config = ContainerConfig::new(husk_engine::Image::open(directory.path()).expect("image"));
    for path in ["/srv", "/tmp/work", "/", "/work"] {
        config.working_dir = Some(path.into());
        start(config.clone()).await;
    }
    assert!(!directory.path().join("work").exists() && !directory.path().join("tmp").exists());
}
