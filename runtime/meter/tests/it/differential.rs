//! Compares rewritten modules with the originals: results, traps, memories, globals and fuel.

use husk_meter::{MAX_REPORT_INTERVAL, instrument, instrument_with_interval};
use wasmparser::{Parser, Payload, Validator, WasmFeatures};
use wasmtime::{Extern, Func, Instance, Module, Result, Store, Trap, Val};

use crate::programs;
use crate::support::{ENGINE, Host, counted, parse, rewritten_with_counter, store};

/// The calls that have been compared, and the fuel of those that returned.
#[derive(Debug, Default)]
struct Coverage {
    returned: usize,
    failed: usize,
    fuel: u64,
}

/// How the count of a call that returns relates to wasmtime's.
#[derive(Clone, Copy)]
enum Count {
    Equal,
    /// A caught exception forfeits advance payments, whereas wasmtime loses the fuel of the unwound frames.
    NotLess,
}

struct Guest {
    store: Store<Host>,
    instance: Result<Instance>,
}

impl Guest {
    fn new(binary: &[u8]) -> Self {
        let module = Module::new(&ENGINE, binary).expect("the module is valid");
        let mut store = store(None, u64::MAX);
        Self { instance: Instance::new(&mut store, &module, &[]), store }
    }

    fn instance(&self) -> Instance {
        *self.instance.as_ref().expect("the module was instantiated")
    }

    /// Calls a function with default arguments. Returns `None` if a parameter has no default.
    fn call(&mut self, function: Func) -> Option<Result<Vec<String>, String>> {
        let ty = function.ty(&self.store);
        let arguments = ty.params().map(|ty| Val::default_for_ty(&ty)).collect::<Option<Vec<_>>>()?;
        let mut results = vec![Val::I32(0); ty.results().len()];
        let outcome = function.call(&mut self.store, &arguments, &mut results);
        self.store.take_pending_exception();
        Some(outcome.map(|()| results.iter().map(describe).collect()).map_err(|error| describe_error(&error)))
    }

    fn export(&mut self, name: &str) -> Extern {
        self.instance().get_export(&mut self.store, name).expect("the exports are the same")
    }

    fn state(&mut self, name: &str) -> Vec<u8> {
        match self.export(name) {
            Extern::Global(global) => describe(&global.get(&mut self.store)).into_bytes(),
            Extern::Memory(memory) => memory.data(&self.store).to_vec(),
            Extern::Table(table) => table.size(&self.store).to_le_bytes().to_vec(),
            _ => Vec::new(),
        }
    }

    fn counted(&mut self) -> u64 {
        let instance = self.instance();
        counted(&mut self.store, instance)
    }

    fn counted_by_wasmtime(&self) -> u64 {
        u64::MAX - self.store.get_fuel().expect("fuel is enabled")
    }
}

fn describe(value: &Val) -> String {
    value.ref_().map_or_else(|| format!("{value:?}"), |reference| format!("null: {}", reference.is_null()))
}

fn describe_error(error: &wasmtime::Error) -> String {
    error.root_cause().to_string()
}

/// Calls every exported function of both versions of a module.
fn compare(name: &str, binary: &[u8], count: Count, coverage: &mut Coverage) {
    let (mut original, mut rewritten) = (Guest::new(binary), Guest::new(&rewritten_with_counter(binary)));
    let failure = |guest: &Guest| guest.instance.as_ref().err().map(describe_error);
    // The depth at which the stack overflows depends on the size of the frames.
    let overflow = Trap::StackOverflow.to_string();
    assert_eq!(failure(&original), failure(&rewritten), "{name}");
    let Ok(instance) = original.instance else { return };
    let exports: Vec<_> = instance.exports(&mut original.store).map(|export| export.name().to_owned()).collect();
    for export in &exports {
        let (Extern::Func(first), Extern::Func(second)) = (original.export(export), rewritten.export(export)) else {
            continue;
        };
        let before = (original.counted_by_wasmtime(), rewritten.counted());
        let (Some(expected), Some(actual)) = (original.call(first), rewritten.call(second)) else { continue };
        if [&expected, &actual].iter().any(|outcome| outcome.as_ref().err() == Some(&overflow)) {
            return;
        }
        assert_eq!(actual, expected, "{name}: {export}");
        if actual.is_err() {
            coverage.failed += 1;
            continue;
        }
        let (expected, actual) = (original.counted_by_wasmtime() - before.0, rewritten.counted() - before.1);
        match count {
            Count::Equal => assert_eq!(actual, expected, "{name}: fuel of {export}"),
            Count::NotLess => assert!(actual >= expected, "{name}: fuel of {export}: {actual} < {expected}"),
        }
        coverage.returned += 1;
        coverage.fuel += actual;
    }
    for export in &exports {
        assert!(original.state(export) == rewritten.state(export), "{name}: {export} differs");
    }
}

fn compare_corpus(count: Count, is_selected: impl Fn(bool) -> bool) {
    let mut coverage = Coverage::default();
    let without_exceptions = WasmFeatures::all().difference(WasmFeatures::EXCEPTIONS);
    for (seed, binary) in husk_wasm_corpus::modules().enumerate() {
        let has_exceptions = Validator::new_with_features(without_exceptions).validate_all(binary).is_err();
        let has_code =
            Parser::new(0).parse_all(binary).any(|payload| matches!(payload, Ok(Payload::CodeSectionEntry(_))));
        if has_code && is_selected(has_exceptions) {
            compare(&format!("seed {seed}"), binary, count, &mut coverage);
        }
    }
    assert!(coverage.returned > 50 && coverage.failed > 50, "{coverage:?}");
}

#[test]
fn smith_modules_behave_and_count_the_same() {
    compare_corpus(Count::Equal, |has_exceptions| !has_exceptions);
}

#[test]
fn smith_modules_with_exceptions_behave_the_same() {
    compare_corpus(Count::NotLess, |has_exceptions| has_exceptions);
}

#[test]
fn dense_control_flow_is_counted_exactly() {
    let mut coverage = Coverage::default();
    for seed in 0..80 {
        compare(&format!("seed {seed}"), &parse(&programs::generate(seed, false)), Count::Equal, &mut coverage);
    }
    assert!(coverage.returned == 80 && coverage.fuel > 80 * 10_000, "{coverage:?}");
}

#[test]
fn dense_exceptions_lose_no_fuel() {
    let mut coverage = Coverage::default();
    for seed in 100..140 {
        compare(&format!("seed {seed}"), &parse(&programs::generate(seed, true)), Count::NotLess, &mut coverage);
    }
    assert!(coverage.returned == 40 && coverage.fuel > 40 * 10_000, "{coverage:?}");
}

#[test]
fn bulk_instructions_cost_their_length() {
    let instructions = [
        "(memory.fill $m (i32.const 0) (i32.const 1) LENGTH)",
        "(memory.copy $m $wide (i32.const 0) (i64.const 1) LENGTH)",
        "(memory.copy $wide $wide (i64.const 0) (i64.const 1) (i64.extend_i32_u LENGTH))",
        "(memory.fill $wide (i64.const 0) (i32.const 1) (i64.extend_i32_u LENGTH))",
        "(memory.init $m $d (i32.const 0) (i32.const 0) LENGTH)",
        "(table.fill $t (i32.const 0) (ref.null func) LENGTH)",
        "(table.copy $t $t (i32.const 0) (i32.const 1) LENGTH)",
        "(table.init $t $e (i32.const 0) (i32.const 0) LENGTH)",
        "(drop (table.grow $t (ref.null func) LENGTH))",
        "(drop (array.new $bytes (i32.const 1) LENGTH))",
        "(drop (array.new_data $bytes $d (i32.const 0) LENGTH))",
        "(drop (array.new_elem $functions $e (i32.const 0) LENGTH))",
        "(array.fill $bytes (local.get $b) (i32.const 0) (i32.const 1) LENGTH)",
        "(array.copy $bytes $bytes (local.get $b) (i32.const 0) (local.get $b) (i32.const 1) LENGTH)",
        "(array.init_data $bytes $d (local.get $b) (i32.const 0) (i32.const 0) LENGTH)",
        "(array.init_elem $functions $e (array.new_default $functions LENGTH) (i32.const 0) (i32.const 0) LENGTH)",
    ];
    let mut functions = String::new();
    for (number, instruction) in instructions.into_iter().enumerate() {
        for length in ["(i32.const 5)", "(i32.const 200)", "(global.get $length)"] {
            functions += &format!(
                r#"(func (export "{number} {length}") (local $b (ref $bytes))
                    (local.set $b (array.new_default $bytes (i32.const 300))) {})"#,
                instruction.replace("LENGTH", length)
            );
        }
    }
    let text = format!(
        r#"(module (type $bytes (array (mut i8))) (type $functions (array (mut funcref)))
            (memory $m 1) (memory $wide i64 1) (table $t 300 funcref) (global $length (mut i32) (i32.const 150))
            (data $d "{}") (elem $e func {}) {functions})"#,
        "x".repeat(200),
        "0 ".repeat(200)
    );
    let mut coverage = Coverage::default();
    compare("bulk", &parse(&text), Count::Equal, &mut coverage);
    assert_eq!(coverage.returned, 3 * instructions.len());
}

#[test]
fn unreported_fuel_is_small_share() {
    let binary = parse(
        r#"(module (func (export "run") (param i32)
            (loop (br_if 0 (local.tee 0 (i32.sub (local.get 0) (i32.const 1)))))))"#,
    );
    let usual = (instrument(&binary), MAX_REPORT_INTERVAL);
    let others = [1000, 1_000_000].map(|limit| (instrument_with_interval(&binary, limit), limit));
    for (code, limit) in others.into_iter().chain([usual]) {
        let module = Module::new(&ENGINE, code.expect("the module is valid")).expect("the result is valid");
        assert_unreported_fuel_is_small(&module, limit);
    }
}

fn assert_unreported_fuel_is_small(module: &Module, max_interval: u32) {
    for iterations in [100, 10_000, 10_000_000_u32] {
        let mut store = store(None, u64::MAX);
        let instance = Instance::new(&mut store, module, &[]).expect("there are no imports");
        let run = instance.get_typed_func::<u32, ()>(&mut store, "run").expect("it is exported");
        run.call(&mut store, iterations).expect("there is no budget");
        let (exact, reported) = (1 + 5 * u64::from(iterations), store.data().meter.consumed());
        let interval = (256 + exact / 32).min(max_interval.into());
        assert!(exact.abs_diff(reported) <= interval, "{reported} of {exact}");
    }
}
