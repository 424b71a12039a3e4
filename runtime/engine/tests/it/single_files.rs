//! Tests of single-file mounts.

use std::fs::{self, File};
use std::path::Path;

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Image, Log, Mount};
use tempfile::TempDir;

use crate::it::support::{engine, guest, start, text};

fn temp_dir() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir")
}

async fn shell(image: Image, mounts: Vec<Mount>, script: &str) -> (Outcome, Vec<String>) {
    let mut config = ContainerConfig::new(image);
    config.command = ["sh", "-c", script].map(String::from).to_vec();
    config.mounts = mounts;
    let (container, log) = start(config).await;
    (container.wait().await, text(&log))
}

/// Creates a directory image with some files.
fn directory_image(dir: &Path) -> Image {
    let toolbox = husk_prerequisites::built::guest("toolbox.wasm");
    fs::create_dir_all(dir.join("etc/sub")).expect("made");
    fs::copy(toolbox, dir.join("toolbox.wasm")).expect("copied");
    fs::write(dir.join("etc/own"), "of the image\n").expect("written");
    fs::write(dir.join("etc/sub/deep"), "deep in it\n").expect("written");
    Image::open(dir).expect("an image")
}

#[tokio::test]
async fn writable_file_mount_writes_through() {
    let dir = temp_dir();
    let file = dir.path().join("settings");
    fs::write(&file, "of the host\n").expect("written");
    let script = "cat /etc/app/settings; echo of the guest > /etc/app/settings; echo x > /etc/app/other && echo made";
    let mounts = vec![Mount::new(&file, "/etc/app/settings", false)];
    let (outcome, output) = shell(guest("toolbox"), mounts, script).await;
    assert_eq!((outcome, output), (Outcome::Code(0), vec!["of the host".into(), "made".into()]));
    assert_eq!(fs::read_to_string(&file).expect("there"), "of the guest\n");
}

#[tokio::test]
async fn read_only_file_mount_protects_original() {
    let dir = temp_dir();
    let file = dir.path().join("settings");
    fs::write(&file, "of the host\n").expect("written");
    let script = "cat /settings; echo of the guest > /settings; rm /settings; mkdir /settings";
    let mounts = vec![Mount::new(&file, "/settings", true)];
    let (_, output) = shell(guest("toolbox"), mounts, script).await;
    assert_eq!(output[0], "of the host");
    assert_eq!(fs::read_to_string(&file).expect("there"), "of the host\n");
}

#[tokio::test]
async fn fd_mount_survives_rename() {
    let dir = temp_dir();
    let file = dir.path().join("settings");
    fs::write(&file, "of the host\n").expect("written");
    let held = Mount::from_fd(File::open(&file).expect("open").into(), "/settings", true);
    fs::rename(&file, dir.path().join("other")).expect("renamed");
    std::os::unix::fs::symlink("/etc/passwd", &file).expect("linked");
    let (outcome, output) = shell(guest("toolbox"), vec![held], "cat /settings").await;
    assert_eq!((outcome, output), (Outcome::Code(0), vec!["of the host".into()]));
}

#[tokio::test]
async fn file_mount_keeps_image_files_visible() {
    let dir = temp_dir();
    let image = directory_image(&dir.path().join("image"));
    let file = dir.path().join("settings");
    fs::write(&file, "of the host\n").expect("written");
    for read_only in [true, false] {
        let mounts = vec![Mount::new(&file, "/etc/settings", read_only)];
        let script = "cat /etc/settings /etc/own /etc/sub/deep; echo x > /etc/own; echo x > /etc/sub/deep";
        let (_, output) = shell(image.clone(), mounts, script).await;
        assert_eq!(output[..3], ["of the host", "of the image", "deep in it"], "{output:?}");
    }
    let mounts = vec![Mount::new(&file, "/settings", true)];
    let (_, output) = shell(image, mounts, "cat /settings /etc/own").await;
    assert_eq!(output, ["of the host", "of the image"], "mounted in the image's root");
    let own = |name: &str| fs::read_to_string(dir.path().join("image/etc").join(name)).expect("there");
    assert_eq!((own("own").as_str(), own("sub/deep").as_str()), ("of the image\n", "deep in it\n"));
}

#[tokio::test]
async fn device_mount_is_rejected() {
    let mut config = ContainerConfig::new(guest("toolbox"));
    config.mounts = vec![Mount::new("/dev/null", "/null", true)];
    let error = engine().start(config, Log::default()).await.expect_err("mount is rejected");
    assert_eq!(error.reason(), "CreateContainerError");
    assert!(error.to_string().contains("only directories and regular files"), "{error}");
}
