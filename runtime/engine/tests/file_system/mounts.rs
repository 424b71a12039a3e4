//! Mounts nest as in a mount namespace.

use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use husk_core::io::Outcome;
use husk_engine::{Container, ContainerConfig, Mount};

use crate::file_system::support::{PATH_TOOLS, check, config, layered, output, read, start, tree, words};

#[tokio::test]
async fn file_is_mounted_into_a_volume() {
    for (guest, is_volume_read_only) in PATH_TOOLS.into_iter().zip([false, true]) {
        let (volume, files) = (tree(&["own=volume", "covered=volume"]), tree(&["a=x", "b=y"]));
        let mut config = config(guest);
        config.mounts = vec![
            Mount::new(files.path().join("a"), "/data/covered", true),
            Mount::new(files.path().join("b"), "/data/sub/b", false),
            Mount::new(volume.path(), "/data", is_volume_read_only),
        ];
        let steps = [
            ("read:/data/covered", "x"),
            ("size:/data/covered", "1"),
            ("read:/data/own", "volume"),
            ("write:/data/covered", "ReadOnlyFilesystem"),
            ("remove:/data/covered", "ResourceBusy"),
            ("append:/data/sub/b", "ok"),
            ("list:/data", "covered own sub/"),
            ("list:/data/sub", "b"),
            ("write:/data/sub/c", if is_volume_read_only { "ReadOnlyFilesystem" } else { "ok" }),
        ];
        check(&config, &steps).await;
        assert_eq!([read(&volume, "covered"), read(&files, "a"), read(&files, "b")], ["volume", "x", "y+"]);
    }
}

#[tokio::test]
async fn nested_mount_points_are_listed() {
    for guest in PATH_TOOLS {
        let (outer, inner) = (tree(&["a=outer"]), tree(&["b=inner"]));
        let (mut config, _image) = layered(guest, &["srv/page=text"]);
        config.mounts =
            vec![Mount::new(outer.path(), "/srv/outer", true), Mount::new(inner.path(), "/srv/outer/x/inner", false)];
        let steps = [
            ("list:/srv", "outer/ page"),
            ("list:/srv/outer", "a x/"),
            ("list:/srv/outer/x", "inner/"),
            ("read:/tmp/../srv/outer/x/inner/b", "inner"),
            ("write:/srv/outer/a", "ReadOnlyFilesystem"),
            ("rename:/srv:/other", "ResourceBusy"),
        ];
        check(&config, &steps).await;
    }
}

#[tokio::test]
async fn read_only_volume_gives_erofs() {
    for guest in PATH_TOOLS {
        let (volume, mut config) = (tree(&["a=x", "dir/"]), config(guest));
        config.mounts = vec![Mount::new(volume.path(), "/data", true)];
        let steps = ["write:/data/a", "write:/data/b", "remove:/data/a", "rename:/data/a:/b"]
            .map(|step| (step, "ReadOnlyFilesystem"));
        check(&config, &steps).await;
        check(&config, &[("mkdir:/data/dir", "AlreadyExists"), ("remove:/data/b", "ReadOnlyFilesystem")]).await;
    }
}

#[tokio::test]
async fn mount_follows_the_symlinks_of_the_image() {
    let volume = tree(&[]);
    let (mut config, _image) = layered("path-tool", &["run/", "var/run->/run"]);
    config.mounts = vec![Mount::new(volume.path(), "/var/run/app", false)];
    check(&config, &[("write:/var/run/app/a", "ok"), ("write:/run/app/b", "ok")]).await;
    assert_eq!([read(&volume, "a"), read(&volume, "b")], ["new"; 2]);
}

#[tokio::test]
async fn tmp_may_be_a_symlink() {
    let volume = tree(&[]);
    let (mut config, _image) = layered("path-tool", &["tmp->/var/tmp"]);
    check(&config, &[("write:/tmp/a", "ok"), ("read:/var/tmp/a", "new")]).await;
    config.mounts = vec![Mount::new(volume.path(), "/tmp", false)];
    check(&config, &[("write:/tmp/a", "ok")]).await;
    assert_eq!(read(&volume, "a"), "new");
}

/// Runs `path-tool` with a termination message file at `path`.
async fn terminated(config: ContainerConfig, path: &str, args: &[&str]) -> Container {
    let container = start(ContainerConfig { last_words: Some(path.into()), args: words(args), ..config }).await;
    assert_eq!(container.wait().await, Outcome::Code(0));
    container
}

#[tokio::test]
async fn termination_message_follows_the_symlinks_of_the_image() {
    let (config, _image) = layered("path-tool", &["run/pid=1", "var/run->/run"]);
    let container = terminated(config, "/var/run/msg", &["write:/var/run/msg", "read:/var/run/pid"]).await;
    assert_eq!((container.termination_message(), &*container.lines()[1].text), (&b"new"[..], "1"));
}

#[tokio::test]
async fn files_next_to_the_termination_message_reach_the_volume() {
    for entries in [&["out/"][..], &[]] {
        let (volume, mut config) = (tree(entries), config("path-tool"));
        config.mounts = vec![Mount::new(volume.path(), "/data", false)];
        let container = terminated(config, "/data/out/msg", &["write:/data/out/msg", "write:/data/out/result"]).await;
        assert_eq!((container.termination_message(), &*read(&volume, "out/result")), (&b"new"[..], "new"));
    }
}

#[tokio::test]
async fn move_between_file_systems_gives_exdev() {
    for guest in PATH_TOOLS {
        let (disk, memory) = (tree(&["dir/a=x"]), tempfile::tempdir_in("/dev/shm").expect("a directory"));
        let mut config = config(guest);
        config.mounts = vec![Mount::new(disk.path(), "/disk", false), Mount::new(memory.path(), "/memory", false)];
        check(
            &config,
            &["rename:/disk/dir/a:/memory/a", "link:/disk/dir/a:/memory/a"].map(|step| (step, "CrossesDevices")),
        )
        .await;
    }
}

#[tokio::test]
async fn swapped_symlink_does_not_bypass_a_read_only_mount() {
    let (volume, mut config) = (tree(&["locked/file=kept", "swapped="]), config("path-tool"));
    let (dir, is_done) = (volume.path().to_owned(), Arc::new(AtomicBool::new(false)));
    config.mounts = vec![Mount::new(&dir, "/data", false), Mount::new(dir.join("locked"), "/data/locked", true)];
    symlink("locked/file", dir.join("other")).expect("linked");
    let (handle, stop) = (fs::File::open(&dir).expect("opened"), is_done.clone());
    let swapper = std::thread::spawn(move || {
        for _ in (0..1_000_000).take_while(|_| !stop.load(Ordering::Relaxed)) {
            let exchange = rustix::fs::RenameFlags::EXCHANGE;
            rustix::fs::renameat_with(&handle, "swapped", &handle, "other", exchange).expect("exchanged");
            std::thread::sleep(std::time::Duration::from_micros(20));
        }
    });
    output(&config, &["write:/data/swapped"; 500]).await;
    is_done.store(true, Ordering::Relaxed);
    swapper.join().expect("no panic");
    assert_eq!(read(&volume, "locked/file"), "kept");
}

#[tokio::test]
async fn swapped_symlink_does_not_reach_the_host() {
    let outside = tree(&["file=kept"]);
    let link = |name: &str, target: &str| format!("{name}->{}/{target}", outside.path().display());
    let volume = tree(&["dir/file=", "file=", &link("dir-link", ""), &link("file-link", "file")]);
    let is_done = Arc::new(AtomicBool::new(false));

    let handle = fs::File::open(volume.path()).expect("opened");
    let stop = is_done.clone();
    let swapper = std::thread::spawn(move || {
        for _ in (0..1_000_000).take_while(|_| !stop.load(Ordering::Relaxed)) {
            for (name, link) in [("dir", "dir-link"), ("file", "file-link")] {
                let exchange = rustix::fs::RenameFlags::EXCHANGE;
                rustix::fs::renameat_with(&handle, name, &handle, link, exchange).expect("exchanged");
            }
            std::thread::sleep(std::time::Duration::from_micros(20));
        }
    });

    let config = ContainerConfig { mounts: vec![Mount::new(volume.path(), "/data", false)], ..config("path-tool") };
    let lines = output(&config, &["write:/data/dir/file", "write:/data/file", "read:/data/file"].repeat(200)).await;
    is_done.store(true, Ordering::Relaxed);
    swapper.join().expect("no panic");

    assert!(!lines.contains(&"kept".into()));
    assert_eq!(read(&outside, "file"), "kept");
}

#[tokio::test]
async fn symlinks_stay_out_of_the_rest_of_a_sub_path() {
    for guest in ["fs-player", "fs-player.p1"] {
        let volume =
            tree(&["secret=x", "sub/own=y", "sub/up->../secret", "sub/dir/secret->../secret", "sub/dir/own->../own"]);
        let mut config = config(guest);
        config.mounts =
            vec![Mount::new(volume.path().join("sub"), "/sub", false), Mount::new(volume.path(), "/all", false)];

        let steps = [
            ("read /sub/up", "ENOENT"),
            ("read /all/sub/up", "[x]"),
            ("hold /sub/dir", "ok"),
            ("read-at own", "[y]"),
            ("read-at ../own", "EPERM"),
            // Another container could do the same to the directory that is open.
            ("rename /all/sub/dir /all/dir", "ok"),
            ("read-at secret", "ENOENT"),
        ];
        check(&config, &steps).await;
    }
}

#[tokio::test]
async fn links_do_not_make_a_read_only_file_writable() {
    let (locked, open) = (tree(&["file=kept"]), tree(&[]));
    let mut config = config("fs-player");
    config.mounts = vec![Mount::new(locked.path(), "/locked", true), Mount::new(open.path(), "/open", false)];

    let steps = [
        ("link /locked/file /open/hard", "EXDEV"),
        ("symlink /open/soft /locked/file", "ok"),
        ("read /open/soft", "[kept]"),
        ("write /open/soft x", "EROFS"),
        ("touch /open/soft", "EROFS"),
    ];
    check(&config, &steps).await;
}
