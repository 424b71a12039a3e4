//! Components, including nested ones and calls between them.

use husk_meter::{Error, instrument};
use wasmtime::component::{Component, Linker};
use wasmtime::{Result, Store};

use crate::support::{ENGINE, Host, assert_stopped, parse, rewritten, store};

fn run(store: &mut Store<Host>, text: &str) -> Result<u32> {
    let component = Component::new(&ENGINE, rewritten(text)).expect("the result is valid");
    let instance = Linker::new(&ENGINE).instantiate(&mut *store, &component)?;
    Ok(instance.get_typed_func::<(), (u32,)>(&mut *store, "run")?.call(store, ())?.0)
}

/// Returns a component whose export `run` is implemented `depth` levels further down.
fn nested(depth: usize, fields: &str) -> String {
    let innermost = format!(
        r#"(component (core module $m {fields}) (core instance $i (instantiate $m))
            (func (export "run") (result u32) (canon lift (core func $i "run"))))"#
    );
    let wrap =
        |inner, _| format!(r#"(component {inner} (instance $i (instantiate 0)) (export "run" (func $i "run")))"#);
    (0..depth).fold(innermost, wrap)
}

/// Returns a component in which a caller passes a list of 60,000 elements to a callee, at least once.
fn list_passing(repeats: bool) -> String {
    format!(
        r#"(component
            (component $callee
                (core module $m (memory (export "memory") 1)
                    (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 0))
                    (func (export "length") (param i32 i32) (result i32) (local.get 1)))
                (core instance $i (instantiate $m))
                (func (export "length") (param "list" (list bool)) (result u32)
                    (canon lift (core func $i "length") (memory (core memory $i "memory"))
                        (realloc (core func $i "realloc")))))
            (component $caller
                (import "length" (func $length (param "list" (list bool)) (result u32)))
                (core module $heap (memory (export "memory") 1))
                (core instance $heap (instantiate $heap))
                (core func $length (canon lower (func $length) (memory (core memory $heap "memory"))))
                (core module $m (import "" "length" (func $length (param i32 i32) (result i32)))
                    (func (export "run") (result i32)
                        (loop (result i32) (call $length (i32.const 0) (i32.const 60000)) (br_if 0 (i32.const {})))))
                (core instance $i (instantiate $m (with "" (instance (export "length" (func $length))))))
                (func (export "run") (result u32) (canon lift (core func $i "run"))))
            (instance $callee (instantiate $callee))
            (instance $caller (instantiate $caller (with "length" (func $callee "length"))))
            (export "run" (func $caller "run")))"#,
        u8::from(repeats)
    )
}

#[test]
fn nested_component_returns_its_result() {
    let text = nested(3, r#"(func (export "run") (result i32) (i32.const 7))"#);
    assert_eq!(run(&mut store(Some(100), u64::MAX), &text).expect("the budget suffices"), 7);
}

#[test]
fn loop_is_stopped_at_any_depth() {
    for depth in [0, 1, 20] {
        let text = nested(depth, r#"(func (export "run") (result i32) (loop (br 0)) (i32.const 0))"#);
        assert_stopped(|store| run(store, &text).map(drop));
    }
}

#[test]
fn nested_start_function_is_stopped() {
    let text = nested(2, r#"(func (export "run") (result i32) (i32.const 0)) (func (loop (br 0))) (start 1)"#);
    assert_stopped(|store| run(store, &text).map(drop));
}

#[test]
fn copying_between_components_is_charged() {
    let mut once = store(None, u64::MAX);
    assert_eq!(run(&mut once, &list_passing(false)).expect("there is no budget"), 60_000);
    assert!((60_000..60_100).contains(&once.data().meter.consumed()));

    // The adapter spends many instructions per element, so wasmtime's fuel is only a distant backstop.
    let mut repeated = store(Some(200_000), 20_000_000);
    let error = run(&mut repeated, &list_passing(true)).expect_err("the loop is endless");
    assert!(error.is::<husk_meter::OutOfFuel>(), "{error:?}");
}

#[test]
fn data_from_host_is_free_in_single_component() {
    let text = r#"(component
        (import "read" (func $read (result string)))
        (core module $m (memory (export "memory") 1)
            (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 0))
            (func (export "length") (param i32 i32) (result i32) (local.get 1)))
        (core instance $i (instantiate $m))
        (core func (canon lower (func $read) (memory (core memory $i "memory")) (realloc (core func $i "realloc"))))
        (func (export "length") (param "text" string) (result u32)
            (canon lift (core func $i "length") (memory (core memory $i "memory"))
                (realloc (core func $i "realloc")))))"#;
    let component = Component::new(&ENGINE, rewritten(text)).expect("the result is valid");
    let (mut linker, mut store) = (Linker::new(&ENGINE), store(Some(100), u64::MAX));
    linker.root().func_wrap("read", |_, (): ()| Ok((String::new(),))).expect("the name is new");
    let instance = linker.instantiate(&mut store, &component).expect("the import is defined");
    let length = instance.get_typed_func::<(&str,), (u32,)>(&mut store, "length").expect("it is exported");
    assert_eq!(length.call(&mut store, (&"x".repeat(60_000),)).expect("the budget suffices"), (60_000,));
}

#[test]
fn hidden_allocator_is_rejected() {
    let instance = "(core instance $i (instantiate $m))";
    for indirection in [
        r#"(core instance $j (export "realloc" (func $i "realloc")))"#,
        r#"(core module $n (func (export "realloc") (import "" "realloc") (param i32 i32 i32 i32) (result i32)))
        (core instance $j (instantiate $n (with "" (instance $i))))"#,
    ] {
        let text = list_passing(true)
            .replace(r#"(core func $i "realloc")"#, r#"(core func $j "realloc")"#)
            .replace(instance, &format!("{instance} {indirection}"));
        assert!(matches!(instrument(&parse(&text)), Err(Error::UnknownAllocator)), "{indirection}");
    }
}

#[test]
fn huge_result_between_components_is_rejected() {
    let text = list_passing(true).replace("(list bool)) (result u32)", "(list bool)) (result (tuple FIELDS))");
    let text = text.replace("FIELDS", &"u8 ".repeat(1000)).replace(
        "(func $length (param i32 i32) (result i32))",
        r#"(func (param i32 i32 i32))) (func $length (param i32 i32) (result i32) (unreachable)"#,
    );
    let result = instrument(&parse(&text));
    assert!(matches!(result, Err(Error::ResultTooLarge)), "{:?}", result.err());
}
