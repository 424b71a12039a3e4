//! Tests of invalid images and their error messages.

use std::ffi::CString;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use husk_engine::{Image, ImageError};

use crate::it::support::{engine, file};

/// Returns the message with which a file is rejected, and asserts that it names the file.
async fn rejection_message(name: &str, content: impl AsRef<[u8]>) -> String {
    let file = file(name, content);
    let error = match Image::open(&file.path) {
        Ok(image) => engine().prepare(&image).await.expect_err("refused"),
        Err(error) => error,
    };
    let message = error.to_string();
    assert!(message.contains(name), "names the file: {message}");
    message
}

fn assert_contains(message: &str, parts: &[&str]) {
    for part in parts {
        assert!(message.contains(part), "`{part}` in: {message}");
    }
}

#[tokio::test]
async fn missing_file_is_rejected() {
    let error = Image::open("/nowhere/app.wasm").expect_err("refused");
    assert!(matches!(error, ImageError::NotFound { .. }));
    assert_contains(&error.to_string(), &["/nowhere/app.wasm", "not found"]);
}

#[tokio::test]
async fn non_wasm_file_is_described() {
    let cases: [(&[u8], &str); 5] = [
        (b"", "it is empty"),
        (b"\x7fELF\x02\x01\x01", "ELF"),
        (b"#!/bin/sh\nexit 0\n", "script"),
        (b"apiVersion: v1\n", "61 70 69 56"),
        (b"\0as", "magic number"),
    ];
    for (content, part) in cases {
        assert_contains(&rejection_message("app.wasm", content).await, &["not a Wasm file", part, "wasm32-wasip2"]);
    }
    assert_contains(&rejection_message("app.wat", "(module\n (func (result i33)))").await, &["line 2, column 16: "]);
}

/// Creates a FIFO without a writer, on which a blocking open would hang.
fn pipe(path: &Path) {
    let path = CString::new(path.as_os_str().as_bytes()).expect("no zero byte");
    // SAFETY: the path is a valid C string that outlives the call.
    let made = unsafe { libc::mkfifo(path.as_ptr(), 0o600) };
    assert_eq!(made, 0, "{}", std::io::Error::last_os_error());
}

#[test]
fn special_and_oversized_files_are_not_read() {
    assert_contains(
        &Image::open("/dev/zero").expect_err("refused").to_string(),
        &["/dev/zero", "a device, not a file"],
    );

    let directory = tempfile::tempdir().expect("directory");
    let big = directory.path().join("big.wasm");
    fs::File::create(&big).and_then(|file| file.set_len((256 << 20) + 1)).expect("made");
    assert_contains(
        &Image::open(&big).expect_err("refused").to_string(),
        &["big.wasm", "exceeds this node's size limit"],
    );
    fs::remove_file(&big).expect("removed");

    pipe(&directory.path().join("app.wasm"));
    assert_contains(
        &Image::open(directory.path().join("app.wasm")).expect_err("refused").to_string(),
        &["app.wasm", "a pipe"],
    );
    pipe(&directory.path().join("data"));
    fs::write(directory.path().join("one.wat"), r#"(module (func (export "_start")))"#).expect("written");
    assert_eq!(Image::open(directory.path()).expect("image").entry_name(), "one");
    pipe(&directory.path().join("entrypoint"));
    assert_contains(&Image::open(directory.path()).expect_err("refused").to_string(), &["entrypoint", "a pipe"]);
}

#[tokio::test]
async fn truncated_module_is_rejected() {
    let whole = wat::parse_str(crate::it::support::module("(call $exit (i32.const 1))")).expect("valid");
    // The name section comes last and is optional, so a module cut off just before it is complete.
    let names = whole.windows(5).position(|bytes| bytes == b"\x04name").expect("a section of names");
    let names = whole[..names].iter().rposition(|byte| *byte == 0).expect("kind of the section");
    for length in 5..names {
        let message = rejection_message("app.wasm", &whole[..length]).await;
        assert!(
            ["truncated", "not valid", "has no entry"].iter().any(|part| message.contains(part)),
            "{length}: {message}"
        );
    }
    assert_contains(&rejection_message("app.wasm", &whole[..whole.len() - 1]).await, &["truncated", "again"]);
}

#[tokio::test]
async fn invalid_module_is_rejected() {
    let invalid = wat::parse_str(r#"(module (func (export "_start") (result i32) (i64.const 0)))"#).expect("encodes");
    assert_contains(&rejection_message("app.wasm", invalid).await, &["not valid", "type mismatch"]);
}

#[tokio::test]
async fn unknown_import_is_named() {
    let module = r#"(module (import "env" "host_call" (func)) (func (export "_start")))"#;
    assert_contains(&rejection_message("app.wat", module).await, &["`env::host_call`", "does not provide"]);

    let component = r#"(component
        (import "acme:robot/arm@1.2.0" (instance (export "lift" (func))))
        (core module $m (func (export "run") (result i32) (i32.const 0)))
        (core instance $i (instantiate $m))
        (func $run (result (result)) (canon lift (core func $i "run")))
        (instance (export "wasi:cli/run@0.2.0") (export "run" (func $run))))"#;
    assert_contains(&rejection_message("app.wat", component).await, &["`acme:robot/arm@1.2.0`", "does not provide"]);

    let wrong = component.replace("acme:robot/arm@1.2.0", "wasi:cli/exit@0.2.0");
    assert_contains(&rejection_message("app.wat", wrong).await, &["`wasi:cli/exit@0.2.0`", "lift"]);

    let wrong = r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func (param i64))) (func (export "_start")))"#;
    assert_contains(&rejection_message("app.wat", wrong).await, &["`wasi_snapshot_preview1::proc_exit`"]);
}

#[tokio::test]
async fn module_without_entry_point_is_rejected() {
    assert_contains(
        &rejection_message("lib.wat", r#"(module (func (export "add")))"#).await,
        &["no entry", "`_start`", "not as a library"],
    );
    assert_contains(
        &rejection_message("lib.wat", r#"(module (func (export "_start") (param i32)))"#).await,
        &["no entry", "`_start`"],
    );
    assert_contains(&rejection_message("lib.wat", "(component)").await, &["no entry", "`wasi:cli/run`"]);
}

#[tokio::test]
async fn file_changed_after_open_is_rejected() {
    let file = file("app.wat", r#"(module (func (export "_start")) (global i32 (i32.const 77)))"#);
    let image = Image::open(&file.path).expect("image");
    fs::write(&file.path, r#"(module (func (export "_start") unreachable))"#).expect("changed");
    let error = engine().prepare(&image).await.expect_err("refused");
    assert!(matches!(error, ImageError::Changed { .. }), "{error}");
}

#[tokio::test]
async fn directory_image_resolves_entry_module() {
    let start = r#"(module (func (export "_start")))"#;
    let directory = tempfile::tempdir().expect("directory");
    let root = directory.path();
    let message = |error: ImageError| error.to_string();
    assert_contains(&message(Image::open(root).expect_err("empty")), &["no Wasm module"]);

    fs::write(root.join("one.wat"), start).expect("written");
    assert_eq!(Image::open(root).expect("image").entry_name(), "one");

    fs::write(root.join("two.wat"), r#"(module (func (export "_start") unreachable))"#).expect("written");
    assert_contains(&message(Image::open(root).expect_err("which one?")), &["2 modules", "entrypoint", "one.wat"]);

    fs::write(root.join("entrypoint"), "three.wat\n").expect("written");
    assert_contains(&message(Image::open(root).expect_err("no such module")), &["entrypoint", "`three.wat`"]);

    fs::write(root.join("entrypoint"), "./two.wat --flag\n").expect("written");
    assert_eq!(Image::open(root).expect("image").entry_name(), "two");
}
