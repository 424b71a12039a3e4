//! Compares lowered atomic instructions with those of Node.js.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use husk_compiler::{
    CodeConfig, DEFAULT_STACK, Preemption, Target, compile_for_target, compile_for_this_node, lower_atomics,
};
use husk_prerequisites::{NODE, find_program};
use wasmparser::{Parser, Payload};
use wasmtime::{Engine, Instance, Module, Store, Trap, WasmBacktrace};

const PAGE: i64 = 65536;
/// Static offsets: none, one that changes the alignment, and one that overflows a 32-bit address.
const OFFSETS: [u32; 3] = [0, 3, 0xffff_fff8];
/// The initial content of the last 8 bytes of the memory, in which every byte has its sign bit set.
const CONTENT: i64 = 0xf1e2_d3c4_b5a6_9788_u64.cast_signed();

/// An export with its arguments: an address and two operands.
type Call = (String, [i64; 3]);

/// Returns the name, the operand types and the result type of every instruction that takes an address.
fn instructions() -> Vec<(String, Vec<&'static str>, Option<&'static str>)> {
    let mut all = vec![
        ("memory.atomic.notify".to_owned(), vec!["i32"], Some("i32")),
        ("memory.atomic.wait32".to_owned(), vec!["i32", "i64"], Some("i32")),
        ("memory.atomic.wait64".to_owned(), vec!["i64", "i64"], Some("i32")),
    ];
    for (ty, bits) in
        [("i32", ""), ("i32", "8"), ("i32", "16"), ("i64", ""), ("i64", "8"), ("i64", "16"), ("i64", "32")]
    {
        let unsigned = if bits.is_empty() { "" } else { "_u" };
        all.push((format!("{ty}.atomic.load{bits}{unsigned}"), vec![], Some(ty)));
        all.push((format!("{ty}.atomic.store{bits}"), vec![ty], None));
        all.push((format!("{ty}.atomic.rmw{bits}.cmpxchg{unsigned}"), vec![ty, ty], Some(ty)));
        for operation in ["add", "sub", "and", "or", "xor", "xchg"] {
            all.push((format!("{ty}.atomic.rmw{bits}.{operation}{unsigned}"), vec![ty], Some(ty)));
        }
    }
    assert_eq!(all.len(), 66);
    all
}

/// Returns a module that exports each instruction with each offset, for the memory `$m` with this address type. `before`
/// precedes the memory.
fn module(address: &str, before: &str) -> Vec<u8> {
    let argument = |ty: &str, index: usize| match ty {
        "i32" => format!("(i32.wrap_i64 (local.get {index}))"),
        _ => format!("(local.get {index})"),
    };
    let signature = "(param i64 i64 i64) (result i64)";
    let at = argument(address, 0);

    let mut text = format!(
        r#"(module {before} (memory $m {address} 1)
            (func (export "get") {signature} (i64.load $m {at}))
            (func (export "set") {signature} (i64.store $m {at} (local.get 1)) (atomic.fence) (i64.const 0))"#
    );
    for (name, operands, result) in instructions() {
        let operands: String = operands.iter().zip(1..).map(|(ty, index)| argument(ty, index)).collect();
        let widen = match result {
            Some("i32") => "i64.extend_i32_u",
            Some(_) => "",
            None => "i64.const 0",
        };
        for offset in OFFSETS {
            let body = format!("({name} $m offset={offset} {at} {operands}) {widen}");
            write!(text, r#"(func (export "{name}+{offset}") {signature} {body})"#).expect("written");
        }
    }
    wat::parse_str(text + ")").expect("valid text")
}

/// Returns calls of every instruction at each alignment and at the end of the memory, with operands that match the
/// content in all, some or none of their bytes. Each is followed by a read of the bytes that it can change.
fn calls() -> Vec<Call> {
    let last = PAGE - 8;
    let operands = [CONTENT, CONTENT ^ 0x100, CONTENT ^ 0x1_0000, CONTENT ^ 0x1_0000_0000, !CONTENT, 0, 1, -1];

    let mut cases: Vec<(u32, i64, i64)> = operands.iter().map(|operand| (0, last, *operand)).collect();
    cases.extend((1..=8).map(|step| (0, last + step, CONTENT >> (8 * step.min(7)))));
    cases.extend((1..=7).map(|step| (0, last - step, CONTENT)));
    cases.extend((-3..=5).map(|step| (3, last + step, 0x0123_4567_89ab_cdef)));
    cases.extend([(0, 0xffff_fff8, 1), (OFFSETS[2], 0, 1), (OFFSETS[2], 8, 1), (OFFSETS[2], PAGE, 1)]);

    let mut calls = Vec::new();
    for (name, ..) in instructions() {
        let size = size(&name);
        for (offset, address, operand) in &cases {
            // An access that is both misaligned and out of bounds traps, and engines differ in the cause that they report.
            let start = address + i64::from(*offset);
            if start % size != 0 && start + size > PAGE {
                continue;
            }

            calls.push(("set".to_owned(), [last, CONTENT, 0]));
            calls.push((format!("{name}+{offset}"), [*address, *operand, 0x1122_3344_5566_7799]));
            calls.push(("get".to_owned(), [last, 0, 0]));
        }
    }
    calls
}

/// Returns the number of bytes that an instruction accesses, which the last number in its name specifies.
fn size(name: &str) -> i64 {
    name.rsplit(|character: char| !character.is_ascii_digit()).find_map(|bits| bits.parse().ok()).unwrap_or(32) / 8
}

fn outcomes_in_node(node: &Path, calls: &[Call]) -> Vec<String> {
    let dir = tempfile::tempdir().expect("a directory");
    let lines: Vec<String> = calls.iter().map(|(name, [a, b, c])| format!("{name} {a} {b} {c}")).collect();
    fs::write(dir.path().join("module"), module("i32", "")).expect("written");
    fs::write(dir.path().join("calls"), lines.join("\n")).expect("written");

    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/atomics/oracle.mjs");
    let output = Command::new(node).arg(script).args(["module", "calls"]).current_dir(&dir).output().expect("started");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(String::from).collect()
}

fn config(preemption: Preemption) -> CodeConfig {
    CodeConfig { preemption, stack: DEFAULT_STACK, memory_reservation: None }
}

/// Compiles a module as a node or a workstation does, and performs the calls.
fn outcomes_in_husk(target: Target, preemption: Preemption, binary: &[u8], calls: &[Call]) -> Vec<String> {
    let mut settings = config(preemption).to_wasmtime();
    let code = if target == Target::Pulley64 {
        settings.target("pulley64").expect("a known target");
        compile_for_target(target, preemption, binary).expect("compiled")
    } else {
        compile_for_this_node(config(preemption), binary).expect("compiled")
    };

    let engine = Engine::new(&settings).expect("an engine");
    // SAFETY: the code is the compiler's output.
    let module = unsafe { Module::deserialize(&engine, code) }.expect("code with the requested fuel counter");
    let mut store = Store::new(&engine, ());
    if preemption == Preemption::WasmtimeFuel {
        store.set_fuel(u64::MAX).expect("fuel is enabled");
    }

    let instance = Instance::new(&mut store, &module, &[]).expect("an instance");
    let perform = |(name, [a, b, c]): &Call| {
        let function = instance.get_typed_func::<(i64, i64, i64), i64>(&mut store, name).expect(name);
        function.call(&mut store, (*a, *b, *c)).map_or_else(|error| describe(name, &error), |result| result.to_string())
    };
    calls.iter().map(perform).collect()
}

/// Classifies a trap as the oracle does, and checks that the backtrace names the instruction.
fn describe(export: &str, error: &wasmtime::Error) -> String {
    let backtrace = error.downcast_ref::<WasmBacktrace>().expect("a backtrace");
    let frames: Vec<&str> = backtrace.frames().iter().filter_map(|frame| frame.func_name()).collect();
    assert_eq!(frames.last().copied(), export.split('+').next());

    match (error.downcast_ref::<Trap>(), frames[0]) {
        (Some(Trap::MemoryOutOfBounds), "misaligned atomic access") => "misaligned".into(),
        (Some(Trap::MemoryOutOfBounds), _) => "out of bounds".into(),
        (Some(Trap::UnreachableCodeReached), _) => "cannot wait".into(),
        _ => panic!("{export}: {error:?}"),
    }
}

fn compare_with_node(target: Target, preemption: Preemption, binary: &[u8]) {
    let Some(node) = NODE.check_some(find_program("node")) else { return };
    let calls = calls();
    let expected = outcomes_in_node(&node, &calls);
    let actual = outcomes_in_husk(target, preemption, binary, &calls);

    assert_eq!(expected.len(), calls.len());
    for trap in ["misaligned", "out of bounds", "cannot wait"] {
        assert!(expected.iter().any(|outcome| outcome == trap), "no call ends with `{trap}`");
    }
    for (index, (actual, expected)) in actual.iter().zip(&expected).enumerate() {
        let call = &calls[index / 3 * 3 + 1];
        assert_eq!(actual, expected, "{} in the case {call:x?}", calls[index].0);
    }
}

#[test]
fn results_match_node_with_husk_fuel() {
    compare_with_node(Target::here(), Preemption::HuskFuel, &module("i32", ""));
}

#[test]
fn results_match_node_with_wasmtime_fuel() {
    compare_with_node(Target::here(), Preemption::WasmtimeFuel, &module("i32", ""));
}

#[test]
fn results_match_node_on_pulley() {
    compare_with_node(Target::Pulley64, Preemption::HuskFuel, &module("i32", ""));
}

#[test]
fn results_match_node_in_second_64_bit_memory() {
    compare_with_node(Target::here(), Preemption::HuskFuel, &module("i64", "(memory 2)"));
}

#[test]
fn atomics_compile_for_boards() {
    let binary =
        wat::parse_str("(module (memory 1) (func (drop (i64.atomic.rmw8.add_u (i32.const 0) (i64.const 1)))))");
    for target in [Target::Aarch64, Target::Riscv64, Target::Pulley32] {
        compile_for_target(target, Preemption::HuskFuel, binary.as_ref().expect("valid text")).expect("compiled");
    }
}

#[test]
fn module_without_atomics_is_unchanged() {
    // The constant contains the prefix of atomic instructions.
    let binary = wat::parse_str("(component (core module (func (drop (i32.const 0x7fe)))))").expect("valid text");
    assert!(binary.contains(&0xfe));
    assert!(matches!(lower_atomics(&binary), Ok(Cow::Borrowed(same)) if same == binary));
}

#[test]
fn helpers_are_named_whatever_names_the_module_has() {
    let engine = Engine::default();
    for (module, memory, function) in [("", "", ""), ("$m", "", ""), ("$m", "$memory", ""), ("$m", "$memory", "$f")] {
        let body = "(drop (i32.atomic.load (i32.const 1)))";
        let text = format!("(module {module} (memory {memory} 1) (func {function} {body}) (start 0))");
        let binary = wat::parse_str(&text).expect("valid text");
        let module = Module::new(&engine, lower_atomics(&binary).expect("lowered")).expect("valid");

        let error = Instance::new(&mut Store::new(&engine, ()), &module, &[]).expect_err("a trap");
        let frames = error.downcast_ref::<WasmBacktrace>().expect("a backtrace").frames();
        let names: Vec<_> = frames.iter().take(3).map(|frame| frame.func_name()).collect();
        assert_eq!(names, [Some("misaligned atomic access"), Some("i32.atomic.load"), function.strip_prefix('$')]);
    }
}

#[test]
fn functions_keep_their_lengths() {
    let lengths = |binary: &[u8]| -> Vec<usize> {
        let length = |payload| if let Ok(Payload::CodeSectionEntry(body)) = payload { body.range().len() } else { 0 };
        Parser::new(0).parse_all(binary).map(length).filter(|length| *length > 0).collect()
    };

    let original = module("i32", "");
    assert!(lengths(&lower_atomics(&original).expect("lowered")).starts_with(&lengths(&original)));
}

#[test]
fn invalid_module_stays_invalid() {
    let cases = [
        ("(call 1) (drop (i32.atomic.load (i32.const 0)))", "unknown function 1"),
        ("(drop (i32.atomic.load align=1 (i32.const 0)))", "alignment"),
        ("(drop (i32.atomic.load 1 (i32.const 0)))", "unknown memory 1"),
    ];
    for (body, expected) in cases {
        let binary = wat::parse_str(format!("(module (memory 1) (func {body}))")).expect("valid text");
        let error = compile_for_this_node(config(Preemption::HuskFuel), &binary).expect_err(body);
        assert!(error.to_string().contains(expected), "{error}");
    }
}
