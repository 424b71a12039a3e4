//! Core modules that try to run without being charged or without reporting.

use husk_meter::OutOfFuel;
use wasmtime::{Instance, Module};

use crate::support::{
    BUDGET, ENGINE, assert_module_stopped, assert_stopped, assert_stopped_promptly, rewritten, store,
};

/// Asserts that a function body is stopped.
#[track_caller]
fn assert_body_stopped(fields: &str, body: &str) {
    assert_stopped_promptly(&format!(r#"{fields} (func (export "run") {body})"#));
}

/// Returns straight-line code that costs `fuel` units.
fn work(fuel: usize) -> String {
    "(drop (i32.const 0))".repeat(fuel)
}

#[test]
fn loops_are_stopped() {
    for body in [
        "(loop (br 0))",
        "(loop (br_if 0 (i32.const 1)))",
        "(loop (loop (br 1)))",
        "(loop (loop (br_if 0 (i32.const 0))) (br 0))",
        "(loop (br_if 0 (i32.const 0)) (br_if 0 (i32.const 1)) (br 0))",
        "(loop (if (i32.const 0) (then (return)) (else (br 1))))",
        "(loop (block (br_if 0 (i32.const 1)) (unreachable)) (br 0))",
        "(loop (br_table 0 (i32.const 0)))",
        "(loop (block (br_table 0 1 2 (i32.const 1))))",
        "(loop (loop (br_table 0 1 (i32.const 1))))",
        "(block (br 0) (loop (br 0))) (loop (br 0)) (unreachable)",
    ] {
        assert_body_stopped("", body);
    }
}

#[test]
fn refunds_do_not_exceed_charges() {
    let long = work(500);
    assert_body_stopped("", &format!("(loop (block (br_if 0 (i32.const 1)) {long}) (br 0))"));
    assert_body_stopped("", &format!("(loop (br_if 0 (i32.const 1)) {long} (br 0))"));
    assert_body_stopped(&format!("(func $f (br_if 0 (i32.const 1)) {long})"), "(loop (call $f) (br 0))");
}

#[test]
fn loop_that_bypasses_checked_call_is_stopped() {
    for iteration in [
        "(call $checked)",
        "(call $unchecked)",
        "(block (br_if 0 (i32.const 1)) (call $checked))",
        "(block (block (br_table 0 1 (i32.const 1))) (call $checked))",
        "(if (i32.const 0) (then (call $checked)))",
        "(if (i32.const 0) (then (call $checked)) (else (nop)))",
        "(if (i32.const 1) (then (nop)) (else (call $checked)))",
        "(block (loop (br_if 1 (i32.const 1)) (call $checked) (br_if 0 (i32.const 1))))",
        "(block (try_table (catch_all 0) (call $throw) (call $checked)))",
    ] {
        let throw = format!("(tag $e) (func $throw {} (throw $e))", work(100));
        let fields = format!(r#"(func $checked (export "checked")) (func $unchecked) {throw}"#);
        assert_body_stopped(&fields, &format!("(call $checked) (loop {iteration} (br 0))"));
    }
}

#[test]
fn loops_with_values_are_stopped() {
    for body in [
        "(i32.const 1) (loop (param i32) (br 0))",
        "(f64.const 1) (i64.const 2) (loop (param f64 i64) (result f64 i64) (br_if 0 (i32.const 1))) (drop) (drop)",
        "(loop (result i32 f32) (i32.const 1) (f32.const 2) (br_if 0 (i32.const 1))) (drop) (drop)",
        "(f32.const 1) (loop (br 0)) (drop)",
        "(local v128 f32) (loop (local.set 0 (f32x4.add (local.get 0) (f32x4.splat (local.get 1)))) (br 0))",
    ] {
        assert_body_stopped("", body);
    }
}

#[test]
fn reference_branches_are_stopped() {
    for body in [
        "(loop (br_on_null 0 (ref.null any)) (drop))",
        "(ref.i31 (i32.const 0)) (loop (param (ref i31)) (br_on_non_null 0))",
        "(ref.i31 (i32.const 0)) (loop (param anyref) (br_on_cast 0 anyref i31ref) (drop))",
        "(ref.i31 (i32.const 0)) (loop (param anyref) (br_on_cast_fail 0 anyref structref) (drop))",
        "(loop (drop (struct.new $s (i32.const 0))) (br 0))",
    ] {
        assert_body_stopped("(type $s (struct (field i32)))", body);
    }
}

#[test]
fn tail_calls_are_stopped() {
    for fields in [
        "(func $f (return_call $f))",
        "(func $f (return_call $g)) (func $g (return_call $h)) (func $h (return_call $g))",
        "(table funcref (elem $f)) (func $f (return_call_indirect (i32.const 0)))",
        "(table funcref (elem $f)) (func $f (return_call $g)) (func $g (return_call_indirect (i32.const 0)))",
        "(type $t (func)) (elem declare func $f) (func $f (return_call_ref $t (ref.func $f)))",
        "(type $t (func)) (global (ref $t) (ref.func $f)) (func $f (return_call_ref $t (global.get 0)))",
        "(table 1 funcref (ref.func $f)) (func $f (return_call_indirect (i32.const 0)))",
    ] {
        assert_body_stopped(fields, "(call $f)");
    }
}

#[test]
fn exponential_recursion_is_stopped() {
    for call in ["(call $f LESS)", "(call_indirect (type $t) LESS (i32.const 0))", "(call_ref $t LESS (ref.func $f))"] {
        let call = call.replace("LESS", "(i32.sub (local.get 0) (i32.const 1))");
        let fields = format!(
            "(type $t (func (param i32))) (table funcref (elem $f))
            (func $f (type $t) (if (local.get 0) (then {call} {call})))"
        );
        assert_body_stopped(&fields, "(call $f (i32.const 60))");
    }
}

#[test]
fn call_tree_without_cycles_is_stopped() {
    let functions: String = (0..60).map(|n| format!("(func (call {0}) (call {0}))", n + 1)).collect();
    assert_body_stopped(&format!("{functions} (func)"), "(call 0)");
}

#[test]
fn long_paths_are_divided() {
    let leaf = format!("(func $leaf {})", work(1500));
    assert_body_stopped(&leaf, &"(call $leaf)".repeat(300));
    assert_body_stopped(&leaf, &"(if (i32.const 1) (then (call $leaf)))".repeat(300));
    let caught = "(block (try_table (catch_all 0) (call $leaf) (throw $e)))";
    assert_body_stopped(&format!("{leaf} (tag $e)"), &caught.repeat(300));
    let table = format!("(func $leaf {}) (table funcref (elem $leaf))", work(190));
    assert_body_stopped(&table, &"(call_indirect (i32.const 0))".repeat(2000));
}

#[test]
fn exceptions_into_loops_are_stopped() {
    for body in [
        "(loop (try_table (catch_all 0) (throw $e)))",
        "(loop (try_table (catch $e 0) (call $throw)))",
        "(loop (block (try_table (catch_all 0) (call $throw))) (br 0))",
        "(loop (try_table (catch_all 0) (loop (call $throw) (br 0))))",
        "(block (result exnref) (try_table (catch_all_ref 0) (throw $e)) (unreachable))
        (loop (param exnref) (try_table (param exnref) (catch_ref $e 0) (throw_ref)))",
    ] {
        // Each exception is slow, so most of the budget is spent beforehand.
        let spend = "(memory.fill (i32.const 0) (i32.const 0) (i32.const 295000))";
        assert_module_stopped(&format!(
            r#"(memory 5) (tag $e) (func $throw (throw $e)) (func (export "run") {spend} {body})"#
        ));
    }
}

#[test]
fn unwinding_loses_no_fuel() {
    let count = "(loop (br_if 0 (i32.ne (local.tee 0 (i32.add (local.get 0) (i32.const 1))) (i32.const 500))))";
    for thrower in [
        format!("(local i32) {count} (throw $e)"),
        format!("(local i32) (loop {count} (call $throw) (br 0))"),
        format!("{} (call $throw) (unreachable)", work(900)),
        format!(
            "(if (i32.const 1) (then {} (call $throw) (if (i32.const 1) (then (return)) (else (return)))))",
            work(900)
        ),
    ] {
        let fields = format!("(tag $e) (func $throw (throw $e)) (func $f {thrower})");
        assert_body_stopped(&fields, "(loop (block (try_table (catch_all 0) (call $f))) (br 0))");
    }
}

#[test]
fn handler_cannot_catch_exhaustion() {
    assert_body_stopped("(func $spin (loop (br 0)))", "(loop (try_table (catch_all 0) (call $spin)))");
}

#[test]
fn start_function_is_stopped() {
    assert_stopped_promptly("(func $start (loop (br 0))) (start $start)");
}

#[test]
fn bulk_instructions_are_charged_before_they_run() {
    for body in [
        "(memory.fill $narrow (i32.const 0) (i32.const 0) (i32.const -1))",
        "(memory.fill $wide (i64.const 0) (i32.const 0) (i64.const -1))",
        "(memory.fill $wide (i64.const 0) (i32.const 0) (i64.const 0x8000000000000000))",
        "(memory.copy $narrow $wide (i32.const 0) (i64.const 0) (i32.const 1000000))",
        "(drop (table.grow $table (ref.null func) (i64.const -1)))",
        "(drop (array.new_default $bytes (i32.const 1000000)))",
    ] {
        let binary = rewritten(&format!(
            "(module (type $bytes (array i8)) (memory $narrow 1) (memory $wide i64 1) (table $table i64 1 1 funcref)
                (func {body}) (start 0))"
        ));
        let module = Module::new(&ENGINE, binary).expect("the result is valid");
        // wasmtime charges for the size of a report too, so its fuel cannot serve as a backstop here.
        let error = Instance::new(store(Some(BUDGET), u64::MAX), &module, &[]).expect_err("the budget is too small");
        assert!(error.is::<OutOfFuel>(), "{body}: {error:?}");
    }
}

#[test]
fn imitated_report_only_costs_fuel() {
    assert_body_stopped("(table 0 0 funcref)", "(loop (drop (table.grow (ref.null func) (i32.const 1))) (br 0))");
    assert_body_stopped("(table 0 0 funcref)", "(loop (drop (table.grow (ref.null func) (i32.const 0))) (br 0))");
}

#[test]
fn rewriting_twice_gives_no_access_to_new_counter() {
    let twice = husk_meter::instrument(&rewritten(r#"(module (func (export "run") (loop (br 0))))"#));
    let module = Module::new(&ENGINE, twice.expect("the first result is valid")).expect("the second one is valid");
    assert_stopped(|store| {
        Instance::new(&mut *store, &module, &[])?.get_typed_func::<(), ()>(&mut *store, "run")?.call(store, ())
    });
}

/// The callee's work goes to its own counter, which the caller never checks.
#[test]
fn leaf_of_another_module_reports() {
    for (export, import, call) in [
        (r#"(export "x" (func $leaf))"#, "(func $x)", "(call $x)"),
        (r#"(table (export "x") funcref (elem $leaf))"#, "(table 1 funcref)", "(call_indirect (i32.const 0))"),
        (r#"(global (export "x") (ref $t) (ref.func $leaf))"#, "(global (ref $t))", "(call_ref $t (global.get 0))"),
        (
            r#"(elem declare func $leaf) (func (export "x") (result (ref $t)) (ref.func $leaf))"#,
            "(func $x (result (ref $t)))",
            "(call_ref $t (call $x))",
        ),
    ] {
        let callee = format!("(module (type $t (func)) (func $leaf {}) {export})", work(190));
        let caller =
            format!(r#"(module (type $t (func)) (import "" "x" {import}) (func (export "run") (loop {call} (br 0))))"#);
        let [callee, caller] = [callee, caller].map(|text| Module::new(&ENGINE, rewritten(&text)).expect("valid"));
        assert_stopped(|store| {
            let import = Instance::new(&mut *store, &callee, &[])?.get_export(&mut *store, "x");
            let instance = Instance::new(&mut *store, &caller, import.as_slice())?;
            instance.get_typed_func::<(), ()>(&mut *store, "run")?.call(store, ())
        });
    }
}
