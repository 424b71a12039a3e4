//! Mounts, the root directory, devices and quotas.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use husk_engine::{ContainerConfig, ContainerOptions, Conventions, Log, Mount, Quota};

use crate::wasi_p3::support::{engine, output, tool};

/// Performs file operations with `dir` mounted at `/data`.
fn with_volume(dir: &Path, read_only: bool, operations: &[&str]) -> ContainerConfig {
    let args = operations.iter().map(|operation| format!("file {operation}")).collect();
    ContainerConfig { args, mounts: vec![Mount::new(dir, "/data", read_only)], ..tool(&[]) }
}

#[tokio::test]
async fn volume_is_written_read_and_listed() {
    let dir = tempfile::tempdir().expect("a directory");
    let operations = [
        "mkdir /data/d",
        "write /data/d/a one",
        "append /data/d/a two",
        "rename /data/d/a /data/d/b",
        "symlink /data/d/c b",
        "read /data/d/c",
        "fill /data/d/big 300000",
        "copy /data/d/big /data/copy",
        "size /data/copy",
        "remove /data/d/big",
        "list /data/d",
        "list /data/copy",
        "read /data/missing",
    ];
    let expected = ["onetwo", "300000", "b c", "NotDirectory", "NoEntry"];
    assert_eq!(output(with_volume(dir.path(), false, &operations)).await, expected);
    assert_eq!(fs::read(dir.path().join("copy")).expect("copied"), vec![b'x'; 300_000]);
}

#[tokio::test]
async fn read_only_volume_and_root_are_enforced() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("a"), "kept").expect("written");
    let operations = ["write /data/a x", "remove /data/a", "mkdir /data/d", "write /new x", "read /data/a"];
    let config = ContainerConfig { read_only_root: true, ..with_volume(dir.path(), true, &operations) };
    assert_eq!(output(config).await, ["ReadOnly", "ReadOnly", "ReadOnly", "ReadOnly", "kept"]);
}

#[tokio::test]
async fn paths_cannot_leave_a_volume() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("secret"), "secret").expect("written");
    fs::create_dir(dir.path().join("volume")).expect("created");
    let operations = ["read /data/../secret", "symlink /data/link ../secret", "read /data/link"];
    assert_eq!(output(with_volume(&dir.path().join("volume"), false, &operations)).await, ["NotPermitted", "NoEntry"]);
}

#[tokio::test]
async fn cancelled_call_completes_before_the_next() {
    let dir = tempfile::tempdir().expect("a directory");
    assert_eq!(output(with_volume(dir.path(), false, &["cancel-mkdir /data/d", "list /data"])).await, ["d"]);
}

#[tokio::test]
async fn root_has_mounts_and_devices() {
    let dir = tempfile::tempdir().expect("a directory");
    let operations = ["write /dev/stdout hello\n", "write /dev/null x", "write /own x", "list /"];
    let output = output(with_volume(dir.path(), false, &operations)).await;
    let [written, root] = &output[..] else { panic!("{output:?}") };
    assert_eq!(written, "hello");
    assert!(["data", "own"].iter().all(|name| root.split(' ').any(|entry| entry == *name)), "{root}");
}

#[tokio::test]
async fn quota_limits_streams_and_resizing() {
    fn measure(dir: &Path) -> io::Result<u64> {
        fs::read_dir(dir)?.map(|entry| Ok(Quota::cost(entry?.metadata()?.len()))).sum()
    }
    let dir = tempfile::tempdir().expect("a directory");
    let quota = Quota::new(dir.path().canonicalize().expect("a path"), 4 * Quota::BLOCK, measure);
    let pod = Some(engine().pod(Default::default(), None).with_quotas(vec![Arc::new(quota)]));
    let operations = ["fill /data/a 100000", "resize /data/a 100000", "copy /dev/zero /data/a", "write /data/a fits"];
    let config = ContainerConfig { pod, ..with_volume(dir.path(), false, &operations) };
    assert_eq!(output(config).await, ["InsufficientSpace"; 3]);
    assert_eq!(fs::read(dir.path().join("a")).expect("written"), b"fits");
}

/// `get-flags` reports the flags of the host's descriptor.
#[tokio::test]
async fn sync_flags_reach_the_kernel() {
    let dir = tempfile::tempdir().expect("a directory");
    assert_eq!(
        output(with_volume(dir.path(), false, &["write-sync /data/a one", "read /data/a"])).await,
        ["true", "one"]
    );
}

#[tokio::test]
async fn first_preopen_warns_unless_the_order_is_set() {
    let order = ("husk.dev/preopen-order".to_owned(), "VolumesFirst".to_owned());
    for annotations in [BTreeMap::new(), BTreeMap::from([order])] {
        let dir = tempfile::tempdir().expect("a directory");
        let config = with_volume(dir.path(), false, &["write-first /out x", "write /data/named x"]);
        let conventions = Conventions::from_annotations(&annotations, "app").expect("valid");
        let container = engine()
            .create_with(config, ContainerOptions { conventions, ..ContainerOptions::default() }, Log::default())
            .await
            .expect("created");
        container.start();
        container.wait().await;

        let is_set = !annotations.is_empty();
        assert_eq!(["out", "named"].map(|name| dir.path().join(name).exists()), [is_set, true]);
        assert_eq!(container.warnings().borrow().is_empty(), is_set);
    }
}

#[tokio::test]
async fn sqlite_lock_ends_with_its_instance() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("db"), "SQLite format 3\0").expect("written");

    for _ in 0..2 {
        assert_eq!(output(with_volume(dir.path(), false, &["mkdir /data/db.lock"; 2])).await, ["Exist"]);
    }
}
