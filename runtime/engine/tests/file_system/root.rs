//! The root is a private, writable layer over the image.

use std::fs;
use std::os::fd::AsRawFd as _;

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Mount};

use crate::file_system::support::{
    PATH_TOOLS, check, config, from_text, layered, output, read, start, tree, with_path,
};

const FILES: [&str; 7] =
    ["etc/a=old", "etc/b=old", "etc/c=old", "etc/deep/d=old", "empty/", "absolute->/etc/a", "etc/relative->deep"];

#[tokio::test]
async fn changes_are_private() {
    for guest in PATH_TOOLS {
        let (config, image) = layered(guest, &FILES);
        let steps = [
            ("write:/etc/a", "ok"),
            ("read:/absolute", "new"),
            ("append:/etc/relative/d", "ok"),
            ("read:/etc/deep/d", "old+"),
            ("remove:/etc/b", "ok"),
            ("read:/etc/b", "NotFound"),
            ("rename:/etc/c:/empty/c", "ok"),
            ("read:/empty/c", "old"),
            ("link:/empty/c:/etc/linked", "ok"),
            ("mkdir:/etc/b", "ok"),
            ("write:/top", "ok"),
            ("list:/etc", "a b/ deep/ linked relative"),
            ("list:/", "absolute app.wasm dev/ empty/ etc/ proc/ tmp/ top"),
        ];
        // The second container starts from the unchanged image.
        for _ in 0..2 {
            check(&config, &steps).await;
        }
        assert_eq!(["etc/a", "etc/b", "etc/c", "etc/deep/d"].map(|name| read(&image, name)), ["old"; 4]);
    }
}

#[tokio::test]
async fn image_directories_behave_as_in_overlayfs() {
    for guest in PATH_TOOLS {
        let (config, _image) = layered(guest, &FILES);
        let steps = [
            ("create:/etc/a", "AlreadyExists"),
            ("mkdir:/etc", "AlreadyExists"),
            ("rmdir:/etc", "DirectoryNotEmpty"),
            ("rmdir:/etc/a", "NotADirectory"),
            ("read:/etc/a/x", "NotADirectory"),
            ("rename:/etc:/other", "CrossesDevices"),
            ("mkdir:/own", "ok"),
            ("rename:/own:/etc", "DirectoryNotEmpty"),
            ("rename:/own:/etc/a", "NotADirectory"),
            ("read:/etc/a", "old"),
            ("rename:/own:/empty", "ok"),
            ("write:/new", "ok"),
            ("rename:/new:/etc/a", "ok"),
            ("remove:/etc/a", "ok"),
            ("read:/etc/a", "NotFound"),
            ("remove-all:/etc", "ok"),
            ("mkdir:/etc", "ok"),
            ("write:/etc/only", "ok"),
            ("list:/etc", "only"),
        ];
        check(&config, &steps).await;
    }
}

#[tokio::test]
async fn read_only_root_gives_erofs() {
    const EROFS: &str = "ReadOnlyFilesystem";
    for guest in PATH_TOOLS {
        let (layers, _image) = layered(guest, &FILES);
        let [layers, single] = [layers, config(guest)].map(|config| ContainerConfig {
            read_only_root: true,
            last_words: Some("/dev/termination-log".into()),
            ..config
        });
        let steps = [
            ("write:/x", EROFS),
            ("mkdir:/tmp/x", EROFS),
            ("mkdir:/tmp", "AlreadyExists"),
            ("write:/dev/null", "ok"),
            ("write:/dev/termination-log", "ok"),
        ];
        check(&single, &steps).await;
        check(&layers, &steps).await;
        let steps =
            [("append:/etc/a", EROFS), ("remove:/etc/a", EROFS), ("rename:/etc/a:/b", EROFS), ("read:/etc/a", "old")];
        check(&layers, &steps).await;
    }
}

#[tokio::test]
async fn symlinks_stay_in_the_container() {
    for guest in PATH_TOOLS {
        let (config, _image) = layered(guest, &["absolute->/etc/passwd", "up->../../../../etc/passwd", "loop->loop"]);
        let steps = [("read:/absolute", "NotFound"), ("read:/up", "NotFound"), ("read:/loop", "FilesystemLoop")];
        check(&config, &steps).await;
    }
}

#[tokio::test]
async fn devices_work() {
    for guest in PATH_TOOLS {
        let steps = [
            ("write:/dev/null", "ok"),
            ("append:/dev/null", "ok"),
            ("sample:/dev/null", "0 bytes, all zero: true"),
            ("sample:/dev/zero", "64 bytes, all zero: true"),
            ("sample:/dev/urandom", "64 bytes, all zero: false"),
            ("sample:/dev/stdin", "0 bytes, all zero: true"),
            ("write:/dev/stdout", "newok"),
            ("append:/dev/fd/1", "+ok"),
            ("remove:/dev/null", "ResourceBusy"),
            ("list:/dev", "fd/ null random stderr stdin stdout urandom zero"),
        ];
        check(&config(guest), &steps).await;
        assert!(output(&config(guest), &["write:/dev/stderr"]).await.contains(&"new".into()));
    }
}

#[tokio::test]
async fn volume_with_a_nested_mount_conforms_to_wasi() {
    if !husk_prerequisites::built::has_c_guests() {
        return;
    }

    for topic in ["descriptors", "links", "listings", "offsets", "paths", "renames", "streams", "times"] {
        // A mount below the volume makes the engine resolve the volume's paths itself.
        let nested = if topic == "listings" { "given/digits" } else { "given/nested" };
        for nested in [None, Some(nested)] {
            let (given, other) = (tree(&["digits=0123456789\n"]), tree(&["file="]));
            let mut config = config("inspector.p1");
            config.mounts.push(Mount::new(given.path(), "given", false));
            config.mounts.extend(nested.map(|path| Mount::new(other.path().join("file"), path, false)));
            output(&config, &[topic]).await;
        }
    }
}

#[tokio::test]
async fn rename_target_is_not_copied() {
    let (mut config, image) = layered("path-tool", &["model=old"]);
    // A socket stands for a file that must not be read, because copying it fails.
    std::os::unix::net::UnixListener::bind(image.path().join("socket")).expect("bound");
    let other = tempfile::tempdir_in("/dev/shm").expect("a directory");
    config.mounts = vec![Mount::new(other.path(), "/other", false)];
    let steps = [
        ("write:/new", "ok"),
        ("rename:/new:/socket", "ok"),
        ("read:/socket", "new"),
        ("write:/other/new", "ok"),
        ("rename:/other/new:/model", "CrossesDevices"),
        ("read:/model", "old"),
    ];
    check(&config, &steps).await;
}

#[tokio::test]
async fn absolute_symlink_can_be_read() {
    let (config, _image) = layered("toolbox", &FILES);
    let args = ["-c", "readlink /absolute; realpath /absolute"];
    let config = ContainerConfig { command: vec!["sh".into()], ..config };
    assert_eq!(output(&config, &args).await, ["/etc/a"; 2]);
}

#[tokio::test]
async fn rejected_open_does_not_truncate() {
    // The module opens the file with `O_TRUNC | O_DIRECTORY`, and exits with the file's size.
    let stat = r#"(import "wasi_snapshot_preview1" "path_filestat_get" (func $stat (param i32 i32 i32 i32 i32) (result i32)))"#;
    let body = "(drop (call $open (i32.const 3) (i32.const 0) (i32.const 4) (i32.const 10) (i32.const 0)))
        (drop (call $stat (i32.const 3) (i32.const 0) (i32.const 0) (i32.const 4) (i32.const 64)))
        (call $exit (i32.load (i32.const 96)))";
    let image = tree(&["file=old"]);
    fs::write(image.path().join("app.wasm"), wat::parse_str(with_path(stat, "file", body)).expect("valid"))
        .expect("written");
    let config = ContainerConfig::new(husk_engine::Image::open(image.path()).expect("an image"));
    assert_eq!(start(config).await.wait().await, Outcome::Code(3));
}

/// The device is a pseudoterminal that the test creates, so that a failure does not change the host's `/dev/null`.
#[tokio::test]
async fn times_of_a_device_do_not_change() {
    let (master, mut number) = (fs::File::open("/dev/ptmx").expect("a terminal"), 0_u32);
    // SAFETY: the descriptor is open, and `TIOCGPTN` writes one `u32`.
    assert!(unsafe {
        libc::unlockpt(master.as_raw_fd()) == 0 && libc::ioctl(master.as_raw_fd(), libc::TIOCGPTN, &raw mut number) == 0
    });
    let name = number.to_string();
    let body = format!(
        "(if (call $open (i32.const 4) (i32.const 0) (i32.const {}) (i32.const 0) (i32.const 0)) (then unreachable))
        (call $exit (call $set_times (i32.load (i32.const 1024)) (i64.const 0) (i64.const 0) (i32.const 5)))",
        name.len()
    );
    let (mut config, _file) = from_text(&with_path("", &name, &body));
    config.mounts = vec![Mount::new("/dev/pts", "/pts", false)];
    assert_eq!(start(config).await.wait().await, Outcome::Code(0));
    let modified = fs::metadata(format!("/dev/pts/{name}")).and_then(|device| device.modified()).expect("a time");
    assert_ne!(modified, std::time::UNIX_EPOCH);
}
