//! Both fuel counters stop every guest, and code without metering never runs.

use std::fs;

use husk_core::io::{Outcome, Trap};
use husk_engine::{
    Container, ContainerConfig, CrossCompiler, Engine, EngineConfig, FuelCounter, Image, ImageConfig, Log, Metering,
    PrecompiledCode, Target,
};
use husk_test_support::async_wait::until_true;
use sha2::{Digest as _, Sha256};

use crate::it::support::{File, file};

const COUNTERS: [FuelCounter; 2] = [FuelCounter::Husk, FuelCounter::Wasmtime];
const BUDGET: u64 = 3_000_000;

fn engine(counter: FuelCounter) -> Engine {
    let config = EngineConfig { scratch_dir: Some(env!("CARGO_TARGET_TMPDIR").into()), ..EngineConfig::default() };
    Engine::new(EngineConfig { fuel_counter: counter, ..config }).expect("an engine")
}

fn module(items: &str, body: &str) -> String {
    format!(r#"(module {items} (func (export "_start") {body}))"#)
}

/// Returns guests that never end and never call the host.
fn endless_guests() -> Vec<(&'static str, String)> {
    let twice = "(call $f (i32.sub (local.get 0) (i32.const 1)))".repeat(2);
    let tree = format!("(func $f (param i32) (if (local.get 0) (then {twice})))");
    let indirect = "(table funcref (elem $f)) (func $f (return_call_indirect (i32.const 0)))";
    let throws = "(loop $again (try_table (catch $e $again) (throw $e)))";
    let nested = r#"(component
        (component $inner
            (core module $m (func (export "spin") (loop (br 0))))
            (core instance $i (instantiate $m))
            (func (export "spin") (canon lift (core func $i "spin"))))
        (instance $inner (instantiate $inner))
        (component $outer
            (import "spin" (func $imported))
            (core func $spin (canon lower (func $imported)))
            (core module $m (import "" "spin" (func $spin)) (func (export "run") (result i32) (call $spin) (i32.const 0)))
            (core instance $i (instantiate $m (with "" (instance (export "spin" (func $spin))))))
            (func (export "run") (result (result)) (canon lift (core func $i "run"))))
        (instance $outer (instantiate $outer (with "spin" (func $inner "spin"))))
        (export "wasi:cli/run@0.2.0" (instance $outer)))"#;
    vec![
        ("loop", module("", "(loop (br 0))")),
        ("start function", module("(func $s (loop (br 0))) (start $s)", "")),
        ("recursion", module(&tree, "(call $f (i32.const 80))")),
        ("tail call", module("(func $f (return_call $f))", "(call $f)")),
        ("indirect tail call", module(indirect, "(call $f)")),
        ("exception", module("(tag $e)", throws)),
        (
            "bulk memory",
            module("(memory 32)", "(loop (memory.fill (i32.const 0) (i32.const 1) (i32.const 99)) (br 0))"),
        ),
        (
            "forged report",
            module("(table 0 0 funcref)", "(loop (drop (table.grow (ref.null func) (i32.const 1))) (br 0))"),
        ),
        ("no room for a table", module(&"(table 0 funcref)".repeat(100), "(loop (br 0))")),
        ("nested component", nested.into()),
    ]
}

pub(crate) async fn start(engine: &Engine, image: Image, fuel_budget: Option<u64>) -> Container {
    engine.start(ContainerConfig { fuel_budget, ..ContainerConfig::new(image) }, Log::default()).await.expect("started")
}

// spec: RES-05, TERM-04
#[tokio::test]
async fn budgets_and_kill_stop_every_endless_guest() {
    for counter in COUNTERS {
        let engine = engine(counter);
        for (name, text) in endless_guests() {
            let file = file("guest.wasm", wat::parse_str(&text).expect(name));
            let image = Image::open(&file.path).expect(name);
            let limited = start(&engine, image.clone(), Some(BUDGET)).await;
            assert_eq!(limited.wait().await, Outcome::Trap(Trap::OutOfFuel), "{name}, {counter:?}");
            assert!(limited.fuel().abs_diff(BUDGET) < BUDGET / 10, "{name}, {counter:?}: {}", limited.fuel());

            let unlimited = start(&engine, image, None).await;
            until_true("the guest exceeds the budget", async || unlimited.fuel() >= BUDGET).await;
            unlimited.kill();
            assert_eq!(unlimited.wait().await, Outcome::Signal(9), "{name}, {counter:?}");
        }
    }
}

// spec: RES-05
#[tokio::test]
async fn counters_agree_on_budgets() {
    // Each iteration costs five units.
    let body = "(local i32) (local.set 0 (i32.const 200000)) (loop (br_if 0 (local.tee 0 (i32.sub (local.get 0) (i32.const 1)))))";
    let file = file("guest.wat", module("", body));
    for counter in COUNTERS {
        for (budget, outcome) in [(1_000_100, Outcome::Code(0)), (950_000, Outcome::Trap(Trap::OutOfFuel))] {
            let container = start(&engine(counter), Image::open(&file.path).expect("an image"), Some(budget)).await;
            assert_eq!(container.wait().await, outcome, "{counter:?}");
        }
    }
}

/// Returns an image with precompiled code, in order of preference.
pub(crate) fn precompiled(binary: &[u8], kinds: &[&Vec<u8>]) -> (Image, File) {
    let file = file("guest.wasm", binary);
    let code = kinds.iter().enumerate().map(|(index, code)| {
        let path = file.path.with_extension(format!("{index}.cwasm"));
        fs::write(&path, code).expect("written");
        PrecompiledCode { module: Sha256::digest(binary).into(), path, digest: Sha256::digest(code).into() }
    });
    let config = ImageConfig { code: code.collect(), ..ImageConfig::default() };
    (Image::open_with(&file.path, config).expect("an image"), file)
}

#[tokio::test]
async fn only_metered_code_is_loaded() {
    let binary = wat::parse_str(module("", "(loop (br 0))")).expect("valid");
    let own =
        CrossCompiler::default().compile_with_husk_fuel(Target::here(), &binary).expect("valid").expect("rewritten");
    let wasmtimes = CrossCompiler::default().compile(Target::here(), Metering::Fuel, &binary).expect("valid");
    let mut settings = wasmtime::Config::new();
    settings.generate_address_map(false).concurrency_support(false);
    let version = wasmtime::ModuleVersionStrategy::Custom(husk_engine::ENGINE_VERSION.into());
    settings.module_version(version).expect("a version");
    let unmetered = wasmtime::Engine::new(&settings).and_then(|it| it.precompile_module(&binary)).expect("valid");
    for (counter, kinds, compilations) in [
        (FuelCounter::Husk, &[&own][..], 0),
        (FuelCounter::Husk, &[&wasmtimes], 0),
        (FuelCounter::Husk, &[&unmetered], 1),
        (FuelCounter::Wasmtime, &[&own], 1),
        (FuelCounter::Wasmtime, &[&own, &wasmtimes], 0),
    ] {
        let (engine, (image, _file)) = (engine(counter), precompiled(&binary, kinds));
        engine.prepare(&image).await.expect("usable");
        assert_eq!(engine.compiled(), compilations, "{counter:?}");
        assert_eq!(start(&engine, image, Some(BUDGET)).await.wait().await, Outcome::Trap(Trap::OutOfFuel));
    }
}

// spec: RES-05
#[tokio::test]
async fn long_arrays_in_initializers_are_charged() {
    for length in ["(i32.const 1000000)", "(i32.mul (i32.const 1000000) (i32.const 1))"] {
        let element = format!("(elem (table 0) (i32.const 0) anyref (array.new_default $bytes {length}))");
        let items = format!("(type $bytes (array i8)) (table 1 anyref) {}", element.repeat(20));
        let file = file("guest.wat", module(&items, ""));
        for counter in COUNTERS {
            let container = start(&engine(counter), Image::open(&file.path).expect("an image"), Some(BUDGET)).await;
            assert_eq!(container.wait().await, Outcome::Trap(Trap::OutOfFuel), "{length}, {counter:?}");
        }
    }
}

#[test]
fn module_without_room_is_not_precompiled_unmetered() {
    let binary = wat::parse_str(module(&"(table 0 funcref)".repeat(100), "")).expect("valid");
    assert_eq!(CrossCompiler::default().compile_with_husk_fuel(Target::here(), &binary).expect("valid"), None);
}
