//! Tests of exceptions, GC and reference types, and of the rejection of unsupported proposals and imports.

use husk_core::io::{Outcome, Trap};
use husk_engine::{ContainerConfig, Engine, EngineConfig, Image, check_support};

use crate::it::support::{engine, file, image, run_text, start};

/// Returns a module with these fields, whose `_start` exits with the value of `result`.
fn exits_with(fields: &str, result: &str) -> String {
    format!(
        r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32))) (memory (export "memory") 1)
            {fields} (func (export "_start") (call $exit {result})))"#
    )
}

#[tokio::test]
async fn exception_is_caught_across_frames() {
    let fields = "(tag $e (param i32)) (func $inner (throw $e (i32.const 42)))";
    let caught = "(block $h (result i32) (try_table (catch $e $h) (call $inner)) (i32.const 1))";
    assert_eq!(run_text(&exits_with(fields, caught)).await, Outcome::Code(42));
}

#[tokio::test]
async fn uncaught_exception_aborts() {
    assert_eq!(run_text(&exits_with("(tag $e)", "(throw $e)")).await, Outcome::Trap(Trap::Unreachable));
}

#[tokio::test]
async fn catch_all_does_not_catch_exit() {
    let exits = "(block $h (try_table (catch_all $h) (call $exit (i32.const 3)))) (i32.const 1)";
    assert_eq!(run_text(&exits_with("", exits)).await, Outcome::Code(3));
}

#[tokio::test]
async fn structs_and_reference_tables_work() {
    let fields = "(type $s (struct (field i32))) (table $any 200000 anyref) (table $host 2 externref)";
    let read = "(table.fill $any (i32.const 0) (struct.new $s (i32.const 7)) (table.size $any))
        (table.set $host (i32.const 1) (extern.convert_any (table.get $any (i32.const 199999))))
        (struct.get $s 0 (ref.cast (ref $s) (any.convert_extern (table.get $host (i32.const 1)))))";
    assert_eq!(run_text(&exits_with(fields, read)).await, Outcome::Code(7));
}

/// Allocates 64 MB in cyclic objects under a limit of 8 MiB. Each object refers to `$kept` before it replaces it.
async fn allocate(kept: &str) -> Outcome {
    let fields = "(type $bytes (array i8))
        (type $node (struct (field (mut (ref null $node))) (field (ref null $node)) (field (ref $bytes))))
        (global $last (mut (ref null $node)) (ref.null $node)) (global $count (mut i32) (i32.const 0))";
    let body = format!(
        "(loop $more
            (global.set $last (struct.new $node (ref.null $node) {kept} (array.new_default $bytes (i32.const 1000))))
            (struct.set $node 0 (global.get $last) (global.get $last))
            (global.set $count (i32.add (global.get $count) (i32.const 1)))
            (br_if $more (i32.lt_u (global.get $count) (i32.const 64000))))
        (i32.const 0)"
    );
    let mut config = ContainerConfig::new(image(&exits_with(fields, &body)).await);
    config.memory_limit = Some(8 << 20);
    start(config).await.0.wait().await
}

#[tokio::test]
async fn cyclic_garbage_is_collected() {
    assert_eq!(allocate("(ref.null $node)").await, Outcome::Code(0));
}

#[tokio::test]
async fn live_objects_count_against_memory_limit() {
    assert_eq!(allocate("(global.get $last)").await, Outcome::Trap(Trap::OutOfMemory));
}

#[tokio::test]
async fn unsupported_proposals_and_imports_are_named() {
    let cases = [
        ("(memory 1 1 shared)", "threads (a shared memory); build it for wasm32-wasip2"),
        ("(memory 1 1 shared) (func (drop (i32.atomic.load (i32.const 0))))", "threads (a shared memory)"),
        (r#"(import "env" "memory" (memory 1 1 shared))"#, "unsupported feature: threads"),
        (r#"(import "wasi" "thread-spawn" (func (param i32) (result i32)))"#, "threads are not supported"),
        ("(func try catch_all end)", "legacy exception handling; build it with"),
        ("(type $f (func)) (type (cont $f))", "stack switching"),
        (r#"(import "gojs" "runtime.wasmExit" (func (param i32)))"#, "GOOS=wasip1"),
        (r#"(import "wasi_unstable" "sched_yield" (func (result i32)))"#, "preview 0"),
    ];
    for (fields, expected) in cases {
        let file = file("app.wat", format!(r#"(module {fields} (func (export "_start")))"#));
        let image = Image::open(&file.path).expect("image");
        for error in [engine().prepare(&image).await.expect_err(fields), check_support(&image).expect_err(fields)] {
            assert!(error.is_unsupported() && error.to_string().contains(expected), "{fields}: {error}");
        }
    }
}

#[tokio::test]
async fn imports_of_large_modules_are_checked_before_compiling() {
    let data = format!(r#"(memory 16) (data (i32.const 0) "{}")"#, "x".repeat(600_000));
    let cases = [
        (format!(r#"(module (import "env" "lift" (func)) {data})"#), "`env::lift`"),
        (
            format!(r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func (param f32))) {data})"#),
            "a different type",
        ),
        (
            format!(r#"(component (core module {data}) (import "acme:robot/arm" (instance (export "lift" (func)))))"#),
            "`acme:robot/arm`",
        ),
    ];
    let scratch_dir = Some(env!("CARGO_TARGET_TMPDIR").into());
    let engine = Engine::new(EngineConfig { scratch_dir, ..EngineConfig::default() }).expect("engine");
    for (text, expected) in cases {
        let file = file("app.wat", text);
        let error = engine.prepare(&Image::open(&file.path).expect("image")).await.expect_err(expected);
        assert!(error.to_string().contains(expected), "{error}");
    }
    assert_eq!(engine.compiled(), 0);
}

#[test]
fn supported_guests_pass_the_check() {
    for name in ["toolbox", "toolbox.p1", "hello-http", "device-tool"] {
        check_support(&crate::it::support::guest(name)).expect(name);
    }
}
