//! The plain `.wasm` file that every installation has to run.

use std::fs;

use husk_test_support::installation::{Installation, POD_TIMEOUT, log, succeed};

/// A WASI command that prints [`MODULE_LOG`]. No installation has native code for it.
const MODULE: &str = r#"(module
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "\10\00\00\00\0b\00\00\00")
    (data (i32.const 16) "plain wasm\n")
    (func (export "_start") (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"#;

const MODULE_LOG: &str = "plain wasm";

const MODULE_POD: &str = "\
apiVersion: v1
kind: Pod
metadata: {name: plain}
spec:
  restartPolicy: Never
  containers: [{name: app, image: ./plain.wasm}]
";

/// Checks that `husk run` compiles and runs the module.
pub(crate) fn assert_runs(installation: &Installation) {
    fs::write(installation.path("plain.wasm"), wat::parse_str(MODULE).expect("a valid module")).expect("written");
    fs::write(installation.path("plain.yaml"), MODULE_POD).expect("written");

    let events = succeed(&mut installation.husk(&["run", "plain.yaml", "-o", "json", "--timeout", POD_TIMEOUT]));
    assert_eq!(log(&events, "app"), [MODULE_LOG], "{events}");
}
