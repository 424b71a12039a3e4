//! Binaries that are invalid, or close to a limit of the validator.

use husk_meter::{Error, Limit, instrument};
use wasm_encoder::{ComponentSectionId, Encode, RawSection, SectionId};
use wasmparser::{Validator, WasmFeatures};

use crate::support::{parse, rewritten};

fn assert_valid(binary: &[u8]) {
    Validator::new_with_features(WasmFeatures::all()).validate_all(binary).map(drop).expect("the binary is valid");
}

#[track_caller]
fn assert_exceeds(binary: &[u8], limit: Limit) {
    let error = instrument(binary).err();
    assert!(matches!(error, Some(Error::TooLarge(exceeded)) if exceeded == limit), "{error:?}");
}

/// Returns a module with the given numbers of types, functions and globals. The items of each kind are equal.
fn module([types, functions, globals]: [usize; 3], body: &[u8]) -> Vec<u8> {
    let mut code = Vec::new();
    body.encode(&mut code);
    let mut module = wasm_encoder::Module::new();
    for (id, count, item) in [
        (SectionId::Type, types, &[0x60, 0, 0][..]),
        (SectionId::Function, functions, &[0]),
        (SectionId::Global, globals, &[0x7f, 0, 0x41, 0, 0x0b]),
        (SectionId::Code, functions, &code),
    ] {
        let mut data = Vec::new();
        count.encode(&mut data);
        data.extend(item.repeat(count));
        module.section(&RawSection { id: id as u8, data: &data });
    }
    module.finish()
}

#[test]
fn indices_of_added_items_are_invalid() {
    for fields in [
        "(func (global.set 0 (i64.const 1000000)))",
        "(func (loop (local.set 0 (i64.const 1000000)) (br 0)))",
        "(func (call 1))",
        "(func (drop (table.size 0)))",
        "(func (block (type 1)))",
        "(func (loop (br 2)))",
        "(func (unreachable) (call 1))",
        r#"(func) (export "counter" (global 0))"#,
        r#"(func) (export "report" (func 1))"#,
        "(func) (start 1)",
    ] {
        for text in [format!("(module {fields})"), format!("(component (component (core module {fields})))")] {
            assert!(matches!(instrument(&parse(&text)), Err(Error::Invalid(_))), "{text}");
        }
    }
}

#[test]
fn unknown_control_flow_is_rejected() {
    for text in ["(module (func try catch_all end))", "(module (type (func)) (type (cont 0)))"] {
        assert_valid(&parse(text));
        assert!(matches!(instrument(&parse(text)), Err(Error::Invalid(_))), "{text}");
    }
}

#[test]
fn damaged_binary_is_rejected_or_stays_valid() {
    let binary = parse("(component (component (core module (func (loop (br_if 0 (i32.const 1)))))) (core module))");
    for index in 0..binary.len() {
        let changed = [0, 1, 4, 0xff].map(|byte| [&binary[..index], &[byte], &binary[index + 1..]].concat());
        for damaged in changed.iter().map(Vec::as_slice).chain([&binary[..index]]) {
            if let Ok(result) = instrument(damaged) {
                assert_valid(damaged);
                assert_valid(&result);
            }
        }
    }
}

#[test]
fn locals_need_room() {
    let text = |count| format!("(module (func (local {}) (loop (br 0))))", "f64 ".repeat(count));
    assert_valid(&rewritten(&text(Limit::Locals.maximum() - 1)));
    assert_exceeds(&parse(&text(Limit::Locals.maximum())), Limit::Locals);
}

#[test]
fn tables_need_room() {
    let text = |count| format!("(module (func) {})", "(table 0 funcref)".repeat(count));
    assert_valid(&rewritten(&text(Limit::Tables.maximum() - 1)));
    let full = parse(&text(Limit::Tables.maximum()));
    assert_exceeds(&full, Limit::Tables);
    assert_eq!(
        instrument(&full).expect_err("there is no room").to_string(),
        "the module has no room for fuel metering: it would exceed the limit of 100 tables; make it smaller"
    );
}

#[test]
fn globals_need_room() {
    assert_exceeds(&module([1, 1, Limit::Globals.maximum() - 1], &[0, 0x0b]), Limit::Globals);
}

#[test]
fn types_need_room() {
    assert_exceeds(&module([Limit::Types.maximum(), 1, 0], &[0, 0x0b]), Limit::Types);
}

#[test]
fn functions_need_room() {
    assert_exceeds(&module([1, Limit::Functions.maximum(), 0], &[0, 0x0b]), Limit::Functions);
}

#[test]
fn function_size_needs_room() {
    // `v128.const` and `drop`, so that few instructions fill the function.
    let filler = [&[0xfd, 0x0c][..], &[0; 16], &[0x1a]].concat();
    let endless_loop = [0x03, 0x40, 0x0c, 0, 0x0b];
    let count = (Limit::FunctionSize.maximum() - 7) / filler.len();
    let body = [&[0][..], &filler.repeat(count), &endless_loop, &[0x0b]].concat();
    assert_exceeds(&module([1, 1, 0], &body), Limit::FunctionSize);
}

#[test]
fn deeply_nested_loops_are_rewritten() {
    let depth = 20_000;
    let body = [&[0][..], &[0x03, 0x40].repeat(depth), &[0x41, 0, 0x0d, 0, 0x0b].repeat(depth), &[0x0b]].concat();
    assert_valid(&instrument(&module([1, 1, 0], &body)).expect("the module is valid"));
}

#[test]
fn nesting_of_components_is_limited() {
    let nested = |depth| {
        (0..depth).fold(parse("(component)"), |inner, _| {
            let mut outer = wasm_encoder::Component::new();
            outer.section(&RawSection { id: ComponentSectionId::Component as u8, data: &inner });
            outer.finish()
        })
    };
    assert_eq!(instrument(&nested(900)).expect("the component is valid"), nested(900));
    let error = instrument(&nested(Limit::Nesting.maximum() + 1)).err();
    assert!(matches!(error, Some(Error::TooLarge(Limit::Nesting))), "{error:?}");
}
