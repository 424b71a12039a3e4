//! Mounts nest as in a mount namespace.

use husk_engine::Mount;

use crate::support::{PATH_TOOLS, check, config, layered, read, tree};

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
        check(&config, &[("mkdir:/data/dir", "AlreadyExists"), ("remove:/data/b", "NotFound")]).await;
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
