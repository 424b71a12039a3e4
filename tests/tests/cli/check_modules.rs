//! `husk check` and `husk run` agree about local modules and annotations.

use std::fs;
use std::path::Path;

use husk_test_support::husk::{BAD_INPUT, command};
use serde_json::json;

use crate::cli::agent::CommandOutput;

const VALID: &str = r#"(module (func (export "_start")))"#;

/// Runs a subcommand on a pod with this image.
fn husk(subcommand: &str, directory: &Path, image: &str) -> CommandOutput {
    let spec = json!({"restartPolicy": "Never", "containers": [{"name": "app", "image": image}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec});
    let manifest = directory.join("pod.json");
    fs::write(&manifest, pod.to_string()).expect("written");

    CommandOutput::new(command().arg(subcommand).arg(manifest).output().expect("husk starts"))
}

#[test]
fn check_rejects_what_run_rejects() {
    let directory = tempfile::tempdir().expect("a directory");
    for (file, content) in [
        ("program", "\x7fELF\x02\x01\x01\0\0\0"),
        ("MyProgram", "\x7fELF\x02\x01\x01\0\0\0"),
        ("empty.wasm", ""),
        ("cut.wasm", "\0asm\x01\0\0\0\x01\x20\x01"),
        ("syntax.wat", "(module (func"),
        ("body.wat", r#"(module (func (export "_start") (i32.add)))"#),
        ("parameter.wat", r#"(module (func (export "_start") (param i32)))"#),
        ("memory.wat", r#"(module (memory (export "_start") 1))"#),
        ("import.wat", r#"(module (import "wasi_snapshot_preview1" "fd_write" (func)) (func (export "_start")))"#),
        ("hollow.wat", r#"(component (instance $run) (export "wasi:cli/run@0.2.0" (instance $run)))"#),
        ("spin-go.wat", r#"(module (func (export "_start")) (func (export "handle-http-request")))"#),
        ("spin-redis.wat", r#"(module (import "sqlite" "open" (func)) (func (export "handle-redis-message")))"#),
        ("spin-1.wat", r#"(component (instance $http) (export "fermyon:spin/inbound-http" (instance $http)))"#),
        ("spin-2.wat", r#"(module (import "wasi:http/types@0.2.0" "[constructor]fields" (func)))"#),
        ("spin-store.wat", r#"(component (import "spin:key-value/key-value@3.0.0" (instance (export "f" (func)))))"#),
        ("none/notes.txt", ""),
        ("two/a.wasm", "\0asm\x01\0\0\0"),
        ("two/b.wasm", "\0asm\x01\0\0\0\x01\x01\0"),
        ("misnamed/a.wasm", "\0asm\x01\0\0\0"),
        ("misnamed/entrypoint", "b.wasm"),
    ] {
        let path = directory.path().join(file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        fs::write(path, content).expect("written");
    }

    for (image, message) in [
        ("./program", "not a Wasm file"),
        ("program", "not a Wasm file"),
        ("MyProgram", "not a Wasm file"),
        ("empty.wasm", "empty.wasm: "),
        ("cut.wasm", "truncated"),
        ("syntax.wat", "expected"),
        ("body.wat", "type mismatch"),
        ("parameter.wat", "no entry point"),
        ("memory.wat", "no entry point"),
        ("import.wat", "different type"),
        ("hollow.wat", "no entry point"),
        ("spin-go.wat", "`handle-http-request`; Spin's own interfaces"),
        ("spin-redis.wat", "`handle-redis-message`; Spin's own interfaces"),
        ("spin-1.wat", "`fermyon:spin/inbound-http`; Spin's own interfaces"),
        ("spin-2.wat", "unlike Spin"),
        ("spin-store.wat", "Spin's own interfaces"),
        ("./none", "no Wasm module"),
        ("./two", "no file `entrypoint`"),
        ("./misnamed", "names `b.wasm`"),
        ("/dev/null", "not a file"),
    ] {
        for subcommand in ["check", "run"] {
            let output = husk(subcommand, directory.path(), image);
            let is_reported = output.err.contains("error: spec.containers[0].image") && output.err.contains(message);
            assert!(output.code == BAD_INPUT && is_reported, "{subcommand} {image}: {output:?}");
        }
    }
}

#[test]
fn invalid_annotations_are_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("app.wat"), VALID).expect("written");
    let manifest = directory.path().join("job.json");

    for (key, value) in [
        ("husk.dev/tls", "[{host: broker.example.com, port: 8883, volume: absent}]"),
        ("husk.dev/udp", "5353"),
        ("husk.dev/http-concurrency", "0"),
        ("husk.dev/preopen-order.app", "root"),
    ] {
        let spec = json!({"restartPolicy": "Never", "containers": [{"name": "app", "image": "app.wat"}]});
        let spec = json!({"template": {"metadata": {"annotations": {key: value}}, "spec": spec}});
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "app"}, "spec": spec});
        fs::write(&manifest, job.to_string()).expect("written");

        for (subcommand, code) in [("check", 0), ("run", BAD_INPUT)] {
            let output = CommandOutput::new(command().arg(subcommand).arg(&manifest).output().expect("husk starts"));
            let is_reported = output.err.contains("spec.template.metadata.annotations") && output.err.contains(key);
            assert!(output.code == code && is_reported, "{subcommand} {key}: {output:?}");
        }
    }
}

#[test]
fn image_that_may_exist_elsewhere_is_no_error() {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("app.wat"), VALID).expect("written");
    for unrelated in ["sensor", "nginx"] {
        fs::create_dir(directory.path().join(unrelated)).expect("created");
    }

    for (image, warning) in [
        ("./unbuilt.wasm", "does not exist"),
        ("/on/the/node.wasm", "does not exist on this machine"),
        ("sensor", "no Wasm module"),
        ("MyApp", "must be lowercase"),
    ] {
        let output = husk("check", directory.path(), image);
        assert!(output.code == 0 && output.err.contains(warning), "{image}: {output:?}");
    }
    for image in ["./app.wat", "nginx", "registry.example.com/app:1"] {
        let output = husk("check", directory.path(), image);
        assert!(output.code == 0 && output.err.is_empty(), "{image}: {output:?}");
    }
}
