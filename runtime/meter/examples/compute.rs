//! Compares the run time of compiled programs without metering, with wasmtime's fuel, with this crate and natively.
//!
//! `cargo xtask bench compute` builds the programs and runs `compute MODULE NATIVE ROUNDS`. Every export of the module
//! with the type `() -> i64` is a program. `NATIVE NAME` prints the same program's result and time in nanoseconds.

use std::pin::pin;
use std::process::Command;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use husk_meter::{Meter, Step, reported_fuel};
use rustix::time::{ClockId, clock_gettime};
use wasmtime::{Config, Engine, Instance, Linker, Module, ResourceLimiterAsync, Result, Store, bail, ensure};

/// Fuel between two yields, as in the engine's default configuration.
const SLICE: u64 = 200_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Metering {
    None,
    Wasmtime,
    Rewritten,
}

const VARIANTS: [(&str, Metering); 3] =
    [("unmetered", Metering::None), ("wasmtime fuel", Metering::Wasmtime), ("husk-meter", Metering::Rewritten)];

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [module, native, rounds] = &arguments[..] else {
        bail!("usage: compute MODULE NATIVE ROUNDS; `cargo xtask bench compute` supplies the arguments");
    };
    let (binary, rounds) = (std::fs::read(module)?, rounds.parse::<usize>()?.max(1));
    println!("  {:<14} {:>10} {:>16} {:>12}", "", "Wasm, kB", "machine code, kB", "compile, ms");
    let mut guests = Vec::new();
    for (name, metering) in VARIANTS {
        guests.push(Guest::new(name, metering, &binary)?);
    }

    println!("\n  CPU time relative to unmetered wasmtime, minima of {rounds} interleaved rounds");
    println!(
        "  {:<14} {:>13} {:>14} {:>11} {:>8}",
        "program", "unmetered, ms", "wasmtime fuel", "husk-meter", "native"
    );
    let programs = guests[0].programs();
    let mut minima = vec![[Duration::MAX; 4]; programs.len()];
    for _ in 0..rounds {
        for (program, minima) in programs.iter().zip(&mut minima) {
            let mut runs = guests.iter_mut().map(|guest| guest.run(program)).collect::<Result<Vec<_>>>()?;
            runs.push(run_native(native, program)?);
            ensure!(runs.iter().all(|(result, _)| *result == runs[0].0), "{program}: the results differ: {runs:?}");
            minima.iter_mut().zip(runs).for_each(|(minimum, (_, time))| *minimum = time.min(*minimum));
        }
    }
    let ratios: Vec<_> = minima.iter().map(|times| [1, 2, 3].map(|n| times[n].div_duration_f64(times[0]))).collect();
    for ((program, times), ratios) in programs.iter().zip(&minima).zip(&ratios) {
        print_row(program, &format!("{:.2}", times[0].as_secs_f64() * 1e3), *ratios);
    }
    let column = |n: usize| ratios.iter().map(move |row| row[n]);
    let mean = |n| (column(n).map(f64::ln).sum::<f64>() / ratios.len() as f64).exp();
    print_row("geometric mean", "", [0, 1, 2].map(mean));
    print_row("worst", "", [0, 1, 2].map(|n| column(n).fold(0.0, f64::max)));

    let (by_wasmtime, reported) = (u64::MAX - guests[1].store.get_fuel()?, guests[2].store.data().0.consumed());
    println!("\n  fuel: {by_wasmtime} counted by wasmtime, {reported} reported by husk-meter");
    Ok(())
}

fn print_row(name: &str, time: &str, [fuel, rewritten, native]: [f64; 3]) {
    println!("  {name:<14} {time:>13} {fuel:>14.2} {rewritten:>11.2} {native:>8.2}");
}

fn run_native(executable: &str, program: &str) -> Result<(u64, Duration)> {
    let output = Command::new(executable).arg(program).output()?;
    let text = String::from_utf8(output.stdout)?;
    let Some((result, nanoseconds)) = text.trim().split_once(' ') else {
        bail!("{executable} {program} failed: {}", String::from_utf8_lossy(&output.stderr));
    };
    Ok((result.parse()?, Duration::from_nanos(nanoseconds.parse()?)))
}

struct Guest {
    module: Module,
    store: Store<Limiter>,
    instance: Instance,
}

impl Guest {
    /// Compiles and instantiates the module, and prints its size and the time to rewrite and compile it.
    fn new(name: &str, metering: Metering, binary: &[u8]) -> Result<Self> {
        let engine = Engine::new(Config::new().consume_fuel(metering == Metering::Wasmtime))?;
        let started = cpu_time();
        let binary = if metering == Metering::Rewritten { husk_meter::instrument(binary)? } else { binary.to_vec() };
        let module = Module::new(&engine, &binary)?;
        let milliseconds = (cpu_time() - started).as_millis();
        println!("  {name:<14} {:>10} {:>16} {milliseconds:>12}", binary.len() / 1000, module.text().len() / 1000);

        let mut store = Store::new(&engine, Limiter(Meter::new(None, SLICE)));
        store.limiter_async(|limiter| limiter);
        if metering == Metering::Wasmtime {
            store.set_fuel(u64::MAX)?;
            store.fuel_async_yield_interval(Some(SLICE))?;
        }
        // The standard library imports WASI functions, on whose results the programs do not depend.
        let mut linker = Linker::new(&engine);
        linker.define_unknown_imports_as_default_values(&mut store, &module)?;
        let instance = block_on(linker.instantiate_async(&mut store, &module))?;
        Ok(Self { module, store, instance })
    }

    fn programs(&mut self) -> Vec<String> {
        let names = self.module.exports().map(|export| export.name().to_owned());
        names.filter(|name| self.instance.get_typed_func::<(), u64>(&mut self.store, name).is_ok()).collect()
    }

    fn run(&mut self, program: &str) -> Result<(u64, Duration)> {
        let function = self.instance.get_typed_func::<(), u64>(&mut self.store, program)?;
        let started = cpu_time();
        let result = block_on(function.call_async(&mut self.store, ()))?;
        Ok((result, cpu_time() - started))
    }
}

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

/// Polls a future that yields but never waits.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return value;
        }
    }
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
