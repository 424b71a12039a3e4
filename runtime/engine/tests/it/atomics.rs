//! Atomic instructions in containers. The compiler's tests cover the result of each instruction.

use husk_core::io::{Outcome, Trap};
use husk_engine::{ContainerConfig, Engine, EngineConfig, FuelCounter, Image, Log, check_support};

use crate::it::support::{file, image, module, run, start};

/// Traps unless two atomic additions and an exchange have the right results.
const CHECK: &str = "(drop (i32.atomic.rmw.add (i32.const 8) (i32.const 40)))
    (drop (i32.atomic.rmw8.add_u offset=8 (i32.const 0) (i32.const 2)))
    (atomic.fence)
    (if (i64.ne (i64.atomic.rmw.xchg (i32.const 8) (i64.const 0)) (i64.const 42)) (then unreachable))";

#[tokio::test]
async fn modules_and_components_run_with_both_counters() {
    let module = format!(r#"(module (memory (export "memory") 1) (func (export "_start") {CHECK}))"#);
    let component = format!(
        r#"(component
            (component $inner
                (core module $m (memory 1) (func (export "run") (result i32) {CHECK} (i32.const 0)))
                (core instance $i (instantiate $m))
                (func (export "run") (result (result)) (canon lift (core func $i "run"))))
            (instance $inner (instantiate $inner))
            (export "wasi:cli/run@0.2.0" (instance $inner)))"#
    );

    for counter in [FuelCounter::Husk, FuelCounter::Wasmtime] {
        let config = EngineConfig { scratch_dir: Some(env!("CARGO_TARGET_TMPDIR").into()), ..EngineConfig::default() };
        let engine = Engine::new(EngineConfig { fuel_counter: counter, ..config }).expect("an engine");
        for text in [&module, &component] {
            let file = file("app.wat", text);
            let image = Image::open(&file.path).expect("image");
            check_support(&image).expect("supported");

            let container = engine.start(ContainerConfig::new(image), Log::default()).await.expect("started");
            assert_eq!(container.wait().await, Outcome::Code(0), "{:?}", container.detail());
        }
    }
}

#[tokio::test]
async fn traps_have_the_usual_outcomes() {
    assert_eq!(run("(drop (i32.atomic.load (i32.const 2)))").await, Outcome::Trap(Trap::Fault));
    assert_eq!(run("(drop (i32.atomic.load (i32.const 65536)))").await, Outcome::Trap(Trap::Fault));

    let wait = "(drop (memory.atomic.wait32 (i32.const 0) (i32.const 0) (i64.const -1)))";
    assert_eq!(run(wait).await, Outcome::Trap(Trap::Unreachable));
}

#[tokio::test]
async fn trap_message_distinguishes_alignment_from_bounds() {
    for (address, message) in [(2, "wasm trap: unaligned atomic"), (65536, "out of bounds memory access")] {
        let text = module(&format!("(drop (i32.atomic.load (i32.const {address})))"));
        let (container, _) = start(ContainerConfig::new(image(&text).await)).await;
        container.wait().await;

        let detail = container.detail().expect("a description");
        assert!(detail.contains(message), "{detail}");
    }
}
