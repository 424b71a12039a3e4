//! The debugging aids: backtraces, profiles, `husk run --watch`, and `husk apply` after a module has changed.

mod apply;
mod backtraces;
mod bundle_inputs;
mod inputs;
mod packing;
mod profile;
mod undo;
mod watch;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use husk_test_support::installation::succeed;
use serde_json::{Value, json};
use tempfile::TempDir;

/// A directory with modules and manifests.
struct Project(TempDir);

impl Project {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        fs::write(self.path(name), content).expect("written");
        self.path(name)
    }

    /// Writes `pod.yaml`.
    fn manifest(&self, objects: &[Value]) -> PathBuf {
        self.write("pod.yaml", json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string())
    }

    /// Compiles `main.rs` to `app.wasm`.
    fn rustc(&self, target: &str, flags: &[&str]) {
        let mut rustc = Command::new("rustc");
        rustc.current_dir(&self.0).args(["main.rs", "--edition=2024", "-o", "app.wasm", "--target", target]);
        succeed(rustc.args(flags));
    }
}

/// Returns a pod that is not restarted. Its container has the same name.
fn pod(name: &str, image: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {"restartPolicy": "Never", "containers": [{"name": name, "image": image}]},
    })
}

/// The end of a [`module`] that sleeps until it is stopped.
const SLEEP: &str = "(i32.store (i32.const 80) (i32.const 1)) (i64.store (i32.const 88) (i64.const 3600000000000))
    (drop (call $poll (i32.const 64) (i32.const 128) (i32.const 1) (i32.const 8)))";

/// Returns a module that prints `text` and then runs `end`. It has the additional `functions`.
fn module(text: &str, end: &str, functions: &str) -> Vec<u8> {
    let length = text.len();
    let text = text.escape_default();
    let source = format!(
        r#"(module
          (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
          (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
          (memory (export "memory") 1)
          (data (i32.const 256) "{text}")
          {functions}
          (func $start (export "_start")
            (i32.store (i32.const 0) (i32.const 256)) (i32.store (i32.const 4) (i32.const {length}))
            (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))
            {end}))"#
    );
    wat::parse_str(source).expect("a module")
}

/// Returns a module that prints a line and sleeps.
fn service(line: &str) -> Vec<u8> {
    module(&format!("{line}\n"), SLEEP, "")
}

/// Returns a module that prints a line and exits.
fn job(line: &str) -> Vec<u8> {
    module(&format!("{line}\n"), "", "")
}
