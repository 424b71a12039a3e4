//! Guests from the precompiled bundles of release 1 keep their behaviour.

use std::fs;
use std::sync::Arc;

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Image, ImageConfig, Mount, PrecompiledCode};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use crate::file_system::commands::{Toolbox, exec};
use crate::file_system::support::{READS_NAMES, from_text, read, start, tree, with_path};

/// Creates an image of a module that release 1 has precompiled. The engine compiles it without a patch or a marker.
pub(crate) fn released(text: &str) -> (ContainerConfig, TempDir) {
    let module = wat::parse_str(text).expect("valid");
    let dir = tree(&[]);
    fs::write(dir.path().join("app.wasm"), &module).expect("written");

    let image = Image::open(dir.path().join("app.wasm")).expect("an image");
    (ContainerConfig::new(image.with_release_1_modules(&[Sha256::digest(module).into()])), dir)
}

/// Creates an image with precompiled code.
pub(crate) fn with_code(module: Vec<u8>, code: Vec<u8>) -> (ContainerConfig, TempDir) {
    let dir = tree(&[]);
    let [module_path, path] = ["app.wasm", "app.cwasm"].map(|name| dir.path().join(name));
    fs::write(&module_path, &module).and_then(|()| fs::write(&path, &code)).expect("written");
    let code = PrecompiledCode { module: Sha256::digest(module).into(), path, digest: Sha256::digest(code).into() };
    let image = Image::open_with(module_path, ImageConfig { code: vec![code], ..ImageConfig::default() });
    (ContainerConfig::new(image.expect("an image")), dir)
}

#[tokio::test]
async fn absolute_paths_are_not_redirected() {
    // Descriptor 4 is the root, which follows the volume.
    let truncate = "(call $exit (call $open (i32.const 4) (i32.const 0) (i32.const 5) (i32.const 9) (i32.const 0)))";
    let ((mut config, _image), data) = (released(&with_path(READS_NAMES, "cache", truncate)), tree(&["cache=kept"]));
    (config.mounts, config.working_dir) = (vec![Mount::new(data.path(), "/data", false)], Some("/data".into()));
    let container = start(config).await;
    assert_eq!((container.wait().await, read(&data, "cache")), (Outcome::Code(0), "kept".into()));
    assert!(container.working_dir_warning().is_some_and(|warning| warning.contains("release 1")));
}

#[tokio::test]
async fn descriptor_3_is_the_first_volume() {
    let create = "(call $exit (call $open (i32.const 3) (i32.const 0) (i32.const 3) (i32.const 1) (i32.const 0)))";
    let ((mut config, _image), data) = (released(&with_path("", "out", create)), tree(&[]));
    config.mounts = vec![Mount::new(data.path(), "/data", false)];
    assert_eq!((start(config).await.wait().await, read(&data, "out")), (Outcome::Code(0), String::new()));
}

#[tokio::test]
async fn entry_module_replaces_an_unusable_toolbox() {
    // The main process has one argument and spins. An exec has more, and exits with `code`.
    let application = |code: i32| {
        format!(
            r#"(module (import "wasi_snapshot_preview1" "args_sizes_get" (func $sizes (param i32 i32) (result i32)))
                (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32))) (memory (export "memory") 1)
                (func (export "_start") (drop (call $sizes (i32.const 0) (i32.const 4)))
                    (loop (br_if 0 (i32.eq (i32.load (i32.const 0)) (i32.const 1)))) (call $exit (i32.const {code}))))"#
        )
    };
    let (unusable, _file) = from_text(r#"(module (import "env" "missing" (func)) (@custom "husk-commands" "test"))"#);
    for toolbox in [None, Some(unusable.image)] {
        for ((config, _image), expected) in [(released(&application(7)), 7), (from_text(&application(8)), -1)] {
            let container = start(config).await;
            container.set_toolbox(Arc::new(Toolbox(toolbox.clone())));
            let (code, message) = exec(&container, &["test", "-f", "ready"]).await;
            assert_eq!(code, expected, "{message}");
        }
    }
}
