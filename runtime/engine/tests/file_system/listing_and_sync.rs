//! Listings of changing directories, reads of growing files, and synchronized writes.

use std::fs;
use std::path::Path;

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Log, Mount};
use tempfile::TempDir;

use crate::file_system::support::{
    ENGINE, PATH_TOOLS, check, config, from_text, layered, read, start, tree, with_path, words,
};

fn fill(dir: &Path, count: usize) {
    (0..count).for_each(|n| fs::write(dir.join(format!("reading-{n:08}.json")), "").expect("written"));
}

#[tokio::test]
async fn deleting_while_listing_skips_nothing() {
    for guest in PATH_TOOLS {
        let (mut config, image) = layered(guest, &["old/"]);
        let spool = tree(&[]);
        fill(spool.path(), 500);
        fill(&image.path().join("old"), 500);
        config.mounts = vec![Mount::new(spool.path(), "/spool", false)];

        check(&config, &[("drain:/spool", "ok"), ("list:/spool", ""), ("drain:/old", "ok"), ("list:/old", "")]).await;
    }
}

#[tokio::test]
async fn read_after_the_end_finds_appended_bytes() {
    for guest in PATH_TOOLS {
        let mut config = config(guest);
        let logs = tree(&[]);
        config.mounts = vec![Mount::new(logs.path(), "/logs", false)];

        check(&config, &[("write:/logs/app", "ok"), ("follow:/logs/app", "new then +")]).await;
    }
}

/// Runs a module with `volume` as descriptor 4, and 64 KiB for host buffers. `$list` takes a descriptor and a cookie,
/// and returns the number of bytes read.
async fn run_with(volume: &TempDir, body: &str) -> Outcome {
    let imports = r#"(import "wasi_snapshot_preview1" "fd_readdir" (func $readdir (param i32 i32 i32 i64 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_fdstat_set_flags" (func $set_flags (param i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_close" (func $close (param i32) (result i32)))"#;
    let list = "(func $list (param i32 i64) (result i32)
        (drop (call $readdir (local.get 0) (i32.const 2048) (i32.const 200) (local.get 1) (i32.const 64)))
        (i32.load (i32.const 64))) (memory";
    let (mut config, _file) = from_text(&with_path(imports, ".a", body).replace("(memory", list));
    config.mounts = vec![Mount::new(volume.path(), "/data", false)];
    config.memory_limit = Some(128 << 10);
    start(config).await.wait().await
}

#[tokio::test]
async fn only_rewinding_reads_the_directory_again() {
    // The records of `.`, `..` and `a` have 25, 26 and 25 bytes.
    for (cookie, bytes) in [(0, 51), (2, 25), (3, 0), (-1, 0)] {
        let body = format!(
            "(drop (call $list (i32.const 4) (i64.const 0))) (drop (call $unlink (i32.const 4) (i32.const 1) (i32.const 1)))
            (call $exit (call $list (i32.const 4) (i64.const {cookie})))"
        );
        assert_eq!(run_with(&tree(&["a="]), &body).await, Outcome::Code(bytes), "{cookie}");
    }
}

// spec: RES-04
#[tokio::test]
async fn listing_is_charged_until_it_is_closed() {
    let volume = tree(&[]);
    fill(volume.path(), 500);
    let list = "(drop (call $open (i32.const 4) (i32.const 0) (i32.const 1) (i32.const 2) (i32.const 0)))
        (drop (call $list (i32.load (i32.const 1024)) (i64.const 0)))";
    let list_and_close = format!("{list} (drop (call $close (i32.load (i32.const 1024))))");

    assert_eq!(run_with(&volume, &list_and_close.repeat(5)).await.exit_code(), 0);
    assert_eq!(run_with(&volume, &list.repeat(5)).await.exit_code(), 137);
}

/// Returns whether this process has the file open with `O_SYNC`.
fn is_open_with_sync(file: &Path) -> bool {
    fs::read_dir("/proc/self/fd").expect("descriptors").flatten().any(|entry| {
        let info = fs::read_to_string(Path::new("/proc/self/fdinfo").join(entry.file_name())).unwrap_or_default();
        let flags = info.lines().find_map(|line| i32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
        fs::read_link(entry.path()).is_ok_and(|path| path == file) && flags.unwrap_or(0) & libc::O_SYNC == libc::O_SYNC
    })
}

#[tokio::test]
async fn sync_flags_reach_the_kernel() {
    for guest in PATH_TOOLS {
        let data = tree(&["single="]);
        let mounts =
            vec![Mount::new(data.path(), "/d", false), Mount::new(data.path().join("single"), "/single", false)];
        let steps = [
            "hold:/d/plain:0",
            "hold:/d/dsync:2",
            "hold:/d/rsync:8",
            "hold:/d/sync:16",
            "hold:/single:16",
            "hold:/dev/null:16",
            "hold:/tmp/a:16",
        ];
        let args = [words(&steps), words(&["sleep"])].concat();

        let log = Log::default();
        let mut lines = log.follow();
        let container = ENGINE.start(ContainerConfig { mounts, args, ..config(guest) }, log).await.expect("started");
        for step in steps {
            tokio::select! {
                line = lines.next() => assert_eq!(line.expect("a line").text.to_string(), "ok", "{guest} {step}"),
                outcome = container.wait() => panic!("{guest} {step}: {outcome:?}"),
            }
        }

        for name in ["plain", "dsync", "rsync", "sync", "single"] {
            let path = data.path().join(name).canonicalize().expect("a file");
            assert_eq!(
                (is_open_with_sync(&path), read(&data, name)),
                (name != "plain", "new".into()),
                "{guest} {name}"
            );
        }
    }
}

#[tokio::test]
async fn flags_of_a_synchronized_file_can_be_changed() {
    let body = "(drop (call $open (i32.const 4) (i32.const 1) (i32.const 1) (i32.const 1) (i32.const 16)))
        (call $exit (call $set_flags (i32.load (i32.const 1024)) (i32.const 17)))";
    assert_eq!(run_with(&tree(&[]), body).await, Outcome::Code(0));
}

#[tokio::test]
async fn core_module_syncs_directories() {
    const BADF: i32 = 8;
    const INVAL: i32 = 28;
    let volume = tree(&["sys/"]);
    let opened = "(i32.load (i32.const 1024))";
    // procfs has no `fsync`, so its error shows that the call reaches the kernel.
    let cases = [
        (volume.path(), opened, 0),
        (volume.path(), "(i32.const 4)", 0),
        (volume.path(), "(i32.const 99)", BADF),
        (Path::new("/proc"), opened, INVAL),
    ];

    for function in ["fd_sync", "fd_datasync"] {
        for (host, fd, errno) in cases {
            let import =
                format!(r#"(import "wasi_snapshot_preview1" "{function}" (func $sync (param i32) (result i32)))"#);
            let body = format!(
                "(drop (call $open (i32.const 4) (i32.const 0) (i32.const 3) (i32.const 2) (i32.const 0)))
                (call $exit (call $sync {fd}))"
            );
            let (mut config, _file) = from_text(&with_path(&import, "sys", &body));
            config.mounts = vec![Mount::new(host, "/data", true)];
            assert_eq!(start(config).await.wait().await.exit_code(), errno, "{function} {fd} in {host:?}");
        }
    }
}

#[tokio::test]
async fn toolbox_syncs_directories() {
    for toolbox in ["toolbox", "toolbox.p1"] {
        let volume = tree(&["d/"]);
        let mounts = vec![Mount::new(volume.path(), "/data", false), Mount::new("/proc/sys", "/procfs", true)];
        let command = words(&["sh", "-c", "sync / /tmp /data /data/d && ! sync /procfs"]);
        let container = start(ContainerConfig { mounts, command, ..config(toolbox) }).await;
        assert_eq!(container.wait().await, Outcome::Code(0), "{toolbox}");
    }
}
