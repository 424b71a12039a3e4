//! The root is a private, writable layer over the image.

use husk_engine::{ContainerConfig, Mount};

use crate::support::{PATH_TOOLS, check, config, layered, output, read, tree};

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
        let steps =
            [("read:/absolute", "NotFound"), ("read:/up", "PermissionDenied"), ("read:/loop", "FilesystemLoop")];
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
    for topic in ["descriptors", "links", "listings", "offsets", "paths", "renames", "streams", "times"] {
        // A mount below the volume makes the engine resolve the volume's paths itself.
        for nested in [None, Some("given/zz/nested")] {
            let (given, other) = (tree(&["digits=0123456789\n"]), tree(&[]));
            let mut config = config("inspector.p1");
            config.mounts.push(Mount::new(given.path(), "given", false));
            config.mounts.extend(nested.map(|path| Mount::new(other.path(), path, false)));
            output(&config, &[topic]).await;
        }
    }
}
