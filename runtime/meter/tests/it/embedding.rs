//! Rewritten modules on engines without fuel or epochs, as an embedder runs them.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use husk_meter::{Meter, OutOfFuel, Step, reported_fuel};
use wasmtime::{
    Config, Engine, Instance, Module, PoolingAllocationConfig, ResourceLimiterAsync, Result, Store, WasmBacktrace,
};

use crate::support::{ENGINE, rewritten, store};

struct Limiter(Meter);

#[async_trait::async_trait]
impl ResourceLimiterAsync for Limiter {
    async fn memory_growing(&mut self, _: usize, _: usize, _: Option<usize>) -> Result<bool> {
        Ok(true)
    }

    async fn table_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        let Some(fuel) = reported_fuel(current, desired, maximum) else { return Ok(true) };
        let mut must_yield = self.0.charge(fuel)? == Step::Yield;
        std::future::poll_fn(|_| if std::mem::take(&mut must_yield) { Poll::Pending } else { Poll::Ready(()) }).await;
        Ok(false)
    }
}

/// Sums the numbers up to 100,000 as floats, at 11 units each. Returns the result and the number of yields.
fn sum(config: &Config, budget: Option<u64>) -> (Result<f64>, usize) {
    let binary = rewritten(
        r#"(module (func (export "run") (result f64) (local $n f64) (local $sum f64)
            (loop
                (local.set $sum (f64.add (local.get $sum) (local.tee $n (f64.add (local.get $n) (f64.const 1)))))
                (br_if 0 (f64.lt (local.get $n) (f64.const 100000))))
            (local.get $sum)))"#,
    );
    let engine = Engine::new(config).expect("the settings are compatible");
    let module = Module::new(&engine, binary).expect("the result is valid");
    let mut store = Store::new(&engine, Limiter(Meter::new(budget, 100_000)));
    store.limiter_async(|limiter| limiter);
    let mut guest = pin!(async {
        let instance = Instance::new_async(&mut store, &module, &[]).await?;
        instance.get_typed_func::<(), f64>(&mut store, "run")?.call_async(&mut store, ()).await
    });
    let mut yields = 0;
    loop {
        match guest.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => return (result, yields),
            Poll::Pending => yields += 1,
        }
    }
}

fn assert_yields_and_traps(config: &Config) {
    let (result, yields) = sum(config, Some(1_100_100));
    assert_eq!(result.expect("the budget suffices"), 5_000_050_000.0);
    assert!((8..=11).contains(&yields), "{yields}");
    assert!(sum(config, Some(1_050_000)).0.expect_err("the budget is too small").is::<OutOfFuel>());
}

#[test]
fn native_code_yields_and_traps() {
    assert_yields_and_traps(&Config::new());
}

#[test]
fn pooled_instance_yields_and_traps() {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_memories(1).total_tables(1).total_stacks(1).total_gc_heaps(1);
    assert_yields_and_traps(Config::new().allocation_strategy(pool));
}

#[test]
fn pulley_yields_and_traps() {
    let target = if cfg!(target_pointer_width = "64") { "pulley64" } else { "pulley32" };
    assert_yields_and_traps(Config::new().target(target).expect("Pulley is enabled"));
}

#[test]
fn backtrace_keeps_names_and_indices() {
    let binary = rewritten(r#"(module (func $inner (unreachable)) (func $outer (export "run") (call $inner)))"#);
    let (module, mut store) = (Module::new(&ENGINE, binary).expect("the result is valid"), store(None, u64::MAX));
    let instance = Instance::new(&mut store, &module, &[]).expect("there are no imports");
    let run = instance.get_typed_func::<(), ()>(&mut store, "run").expect("it is exported");
    let error = run.call(&mut store, ()).expect_err("it traps");
    let frames = error.downcast_ref::<WasmBacktrace>().expect("a trap has a backtrace").frames();
    let frames: Vec<_> = frames.iter().map(|frame| (frame.func_index(), frame.func_name())).collect();
    assert_eq!(frames, [(0, Some("inner")), (1, Some("outer"))]);
}

#[test]
fn only_sections_with_code_offsets_are_removed() {
    let binary = rewritten(
        r#"(module (@custom "first" (before first) "") (func) (@custom ".debug_line" "") (@custom "last" ""))"#,
    );
    let payloads = wasmparser::Parser::new(0).parse_all(&binary).map(|payload| payload.expect("it is well-formed"));
    let name = |payload| match payload {
        wasmparser::Payload::CustomSection(section) => Some(section.name()),
        _ => None,
    };
    assert_eq!(payloads.filter_map(name).collect::<Vec<_>>(), ["first", "last"]);
}
