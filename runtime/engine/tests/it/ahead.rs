//! The separate compiler, and compilation for another system before it boots.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use husk_engine::{AheadCompiler, Compiler, Engine, EngineConfig, Image, ImageError};

use crate::it::support::{file, module};

fn installed() -> Compiler {
    let program = husk_prerequisites::built::binary("husk-compiler");
    Compiler { program, arguments: Vec::new(), memory: 1 << 30, time: Duration::from_secs(300) }
}

/// Returns the real compiler behind a script that prints another cache key.
fn with_key(key: &str) -> Compiler {
    let script = format!(r#"if [ "$1" = --cache-key ]; then echo '{key}'; else exec "$0" "$1"; fi"#);
    let arguments = vec!["-c".into(), script.into(), installed().program.into()];
    Compiler { program: "/bin/sh".into(), arguments, ..installed() }
}

fn config(cache: &Path) -> EngineConfig {
    EngineConfig { cache_dir: Some(cache.into()), compiler: Some(installed()), workers: 1, ..EngineConfig::default() }
}

async fn ahead(compiler: Compiler, cache: &Path) -> std::io::Result<AheadCompiler> {
    AheadCompiler::new(compiler, cache, &config(cache)).await
}

fn cache_dir() -> tempfile::TempDir {
    tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir().expect("a directory")
}

#[tokio::test]
async fn same_version_has_nothing_to_compile() {
    let cache = cache_dir();
    let file = file("app.wat", module(""));
    let image = Image::open(&file.path).expect("an image");
    Engine::new(config(cache.path())).expect("an engine").prepare(&image).await.expect("compiled");

    assert_eq!(ahead(installed(), cache.path()).await.expect("a compiler").pending(&image), []);
}

#[tokio::test]
async fn other_version_compiles_what_the_running_one_has() {
    let cache = cache_dir();
    let files = [file("used.wat", module("")), file("unused.wat", module("unreachable"))];
    let [used, unused] = files.each_ref().map(|file| Image::open(&file.path).expect("an image"));
    Engine::new(config(cache.path())).expect("an engine").prepare(&used).await.expect("compiled");

    let next = ahead(with_key("abc123"), cache.path()).await.expect("a compiler");
    assert_eq!(next.pending(&unused), []);
    let [pending] = next.pending(&used).try_into().expect("one module");
    next.store(&pending, &next.compile(&pending).await.expect("compiled")).expect("stored");
    assert_eq!(next.pending(&used), []);

    // Reclaiming disk space keeps the code of a used module for both systems.
    let engine = Engine::new(config(cache.path())).expect("an engine");
    let container = engine.create(husk_engine::ContainerConfig::new(used.clone()), husk_engine::Log::default()).await;
    assert_eq!((container.is_ok(), engine.compiled(), engine.forget_unused_code()), (true, 0, 0));
    assert_eq!(next.pending(&used), []);
}

#[tokio::test]
async fn cache_key_cannot_name_another_directory() {
    let cache = cache_dir();
    for key in ["", "../x", "a-b"] {
        let error = ahead(with_key(key), cache.path()).await.expect_err(key);
        assert!(error.to_string().contains("no cache key"), "{error}");
    }
}

#[tokio::test]
async fn missing_compiler_is_named() {
    let cache = cache_dir();
    let compiler = Compiler { program: cache.path().join("absent"), ..installed() };
    let engine = Engine::new(EngineConfig { compiler: Some(compiler), ..config(cache.path()) }).expect("an engine");

    let file = file("app.wat", module(""));
    let error = engine.prepare(&Image::open(&file.path).expect("an image")).await.expect_err("no compiler");
    assert!(matches!(&error, ImageError::Compiler { detail, .. } if detail.contains("absent")), "{error}");
}
