//! WebAssembly proposals with `husk run`, `husk check` and `husk compile`.

use std::fs;
use std::path::Path;

use husk_test_support::husk::command;

use crate::cli::agent::CommandOutput;

const POD: &str = "apiVersion: v1
kind: Pod
metadata: {name: app}
spec:
  restartPolicy: Never
  containers:
  - {name: app, image: ./app.wat}
";

/// Writes a module with these fields and this body, and a pod that runs it.
fn pod_with(fields: &str, body: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let module = format!(r#"(module {fields} (func (export "_start") {body}))"#);
    fs::write(directory.path().join("app.wat"), module).expect("written");
    fs::write(directory.path().join("pod.yaml"), POD).expect("written");
    directory
}

fn husk(directory: &Path, args: &str) -> CommandOutput {
    CommandOutput::new(command().current_dir(directory).args(args.split(' ')).output().expect("husk starts"))
}

#[test]
fn exceptions_gc_and_atomics_run_and_cross_compile() {
    for (fields, body) in [
        (r#"(memory (export "memory") 1) (tag $e)"#, "(block $h (try_table (catch $e $h) (throw $e)))"),
        (r#"(memory (export "memory") 1) (type $s (struct (field i32)))"#, "(drop (struct.new $s (i32.const 1)))"),
        (r#"(memory (export "memory") 1)"#, "(drop (i32.atomic.rmw.add (i32.const 0) (i32.const 1)))"),
    ] {
        let directory = pod_with(fields, body);
        husk(directory.path(), "check pod.yaml").ok();
        husk(directory.path(), "run pod.yaml --cache-dir cache").ok();
        for target in ["aarch64", "riscv64", "armv7"] {
            husk(directory.path(), &format!("compile app.wat --target {target}")).ok();
        }
    }
}

#[test]
fn atomics_are_bundled_for_microcontrollers() {
    let body = "(drop (i64.atomic.rmw16.cmpxchg_u (i32.const 0) (i64.const 0) (i64.const 1)))";
    let directory = pod_with("(memory 64 (pagesize 1))", body);
    fs::write(directory.path().join("named.yaml"), POD.replace("./app.wat", "app")).expect("written");
    husk(directory.path(), "bundle build named.yaml --image app=app.wat -t mcu:mps2-an500 -o app.husk").ok();
}

#[test]
fn every_subcommand_names_threads() {
    let directory = pod_with("(memory 1 1 shared)", "");
    for args in ["check pod.yaml", "run pod.yaml --cache-dir cache", "compile app.wat --target aarch64"] {
        let output = husk(directory.path(), args);
        let is_named = output.err.contains("app.wat: uses an unsupported feature: threads");
        assert!(output.code == 2 && is_named && output.err.contains("without -pthread"), "{args}: {output:?}");
    }
}

#[test]
fn library_is_neither_valid_nor_bundled() {
    let directory = pod_with("", "");
    fs::write(directory.path().join("app.wat"), r#"(module (func (export "_initialize")))"#).expect("written");
    fs::write(directory.path().join("named.yaml"), POD.replace("./app.wat", "app")).expect("written");
    for args in ["check pod.yaml", "bundle build named.yaml --image app=app.wat -o app.tar"] {
        let output = husk(directory.path(), args);
        assert!(output.code == 2 && output.err.contains("has no entry point"), "{args}: {output:?}");
    }
}

#[test]
fn check_reports_unknown_import_at_its_line() {
    let directory = pod_with(r#"(import "env" "lift" (func))"#, "");
    let output = husk(directory.path(), "check pod.yaml");
    assert_eq!(output.code, 2, "{output:?}");
    assert!(output.err.contains("pod.yaml:7: error: spec.containers[0].image: "), "{output:?}");
    assert!(output.err.contains("imports `env::lift`"), "{output:?}");
    fs::remove_file(directory.path().join("app.wat")).expect("removed");
    husk(directory.path(), "check pod.yaml").ok();
}
