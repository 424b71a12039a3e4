//! Counts the CPU instructions that compute guests execute on an emulated board, under each kind of metering.
//!
//! Run it with `cargo xtask boards bench BOARD`. It writes its files to the working directory, including
//! `counts.json` with the results of the interpreter and of translated code.

mod emulator;
mod forms;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use husk_mcu_wire::Board;
use serde_json::{Value, json};
use wasmtime::{Config, Engine, Linker, Module, Store};

use crate::emulator::{Emulator, Measurement};
use crate::forms::Form;

/// The programs of the guest `mcu-compute`, in the order in which it runs them.
const PROGRAMS: [&str; 10] = ["crc", "fir", "iir", "queens", "sort", "chacha", "matrix", "tokens", "lzss", "energy"];
/// The guests whose compiled size is reported.
const SIZED_GUESTS: [&str; 2] = ["mcu-compute", "greenhouse"];
/// Fuel between two yields of the regular firmware: its `SLICE_FUEL`.
const SLICE_FUEL: f64 = 5000.0;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [board, regular, benchmark, guests, program, options @ ..] = &arguments[..] else {
        bail!("usage: metering BOARD FIRMWARE BENCHMARK_FIRMWARE GUEST_DIRECTORY QEMU [OPTION...]");
    };
    let board = Board::named(board).with_context(|| format!("unknown board {board}"))?;
    let (regular, benchmark) = (read(regular)?, read(benchmark)?);
    let read_guest = |name: &str| read(Path::new(guests).join(format!("{name}.wasm")));
    let guest = read_guest("mcu-compute")?;
    let boot = |firmware: &[u8], form: Form| Emulator::boot(program, options, &form.flash(board, firmware, &guest)?);

    boot(&regular, Form::Unmetered)?.expect_rejection().context("unmetered code on the regular firmware")?;
    let reference = run_on_host(&guest).map_err(|error| anyhow!("the guest failed on this machine: {error:#}"))?;
    let measure = |firmware: &[u8], form: Form| -> Result<Vec<f64>> {
        let results = boot(firmware, form)?.measurements(PROGRAMS.len()).with_context(|| format!("{form:?}"))?;
        for ((name, result), expected) in PROGRAMS.iter().zip(&results).zip(&reference) {
            ensure!(result.checksum == expected.checksum, "{name}: the checksum of {form:?} differs from the host's");
        }
        Ok(results.iter().map(|Measurement { instructions, .. }| *instructions as f64).collect())
    };
    let unmetered = measure(&benchmark, Form::Unmetered)?;
    let husk_meter = measure(&benchmark, Form::HuskMeter)?;
    let fuel = measure(&benchmark, Form::Fuel)?;
    let shipped = measure(&regular, Form::Fuel)?;

    println!("\n{}: millions of instructions, and their ratio to unmetered code", board.name);
    println!("{:<10}{:>10}{:>32}{:>32}", "", "", "never preempted", "regular firmware");
    println!(
        "{:<10}{:>10}{:>16}{:>16}{:>16}{:>10}{:>10}",
        "program", "unmetered", "husk-meter", "fuel", "fuel", "per unit", "per yield"
    );
    let metered = [&husk_meter, &fuel, &shipped];
    for (at, name) in PROGRAMS.iter().enumerate() {
        print!("{name:<10}{:>10.2}", unmetered[at] / 1e6);
        for counts in metered {
            print!("{:>9.2} ({:.2})", counts[at] / 1e6, counts[at] / unmetered[at]);
        }
        let units = reference[at].fuel as f64;
        println!("{:>10.1}{:>10.0}", shipped[at] / units, (shipped[at] - fuel[at]) / (units / SLICE_FUEL));
    }
    print!("{:<10}{:>10.2}", "geo. mean", geometric_mean(&unmetered) / 1e6);
    for counts in metered {
        let mean = geometric_mean(counts);
        print!("{:>9.2} ({:.2})", mean / 1e6, mean / geometric_mean(&unmetered));
    }

    let native = measure(&regular, Form::Native)?;
    let counts = |form: Form, instructions: &[f64]| -> Result<Value> {
        let results = reference.iter().zip(instructions).map(|(expected, count)| (expected.checksum, *count as u64));
        Ok(json!({"bytes": form.bundle(board, &guest)?.len(), "results": Vec::from_iter(results)}))
    };
    fs::write("counts.json", json!([counts(Form::Fuel, &shipped)?, counts(Form::Native, &native)?]).to_string())?;

    println!("\n\nbytes of bytecode, and of the whole compiled module");
    println!("{:<12}{:>18}{:>18}{:>18}", "guest", "unmetered", "husk-meter", "fuel");
    for name in SIZED_GUESTS {
        print!("{name:<12}");
        for form in [Form::Unmetered, Form::HuskMeter, Form::Fuel] {
            let (bytecode, module) = form.sizes(&read_guest(name)?)?;
            print!("{:>18}", format!("{bytecode} / {module}"));
        }
        println!();
    }
    Ok(())
}

/// The result of a program as native code on this machine.
struct Reference {
    checksum: u32,
    fuel: u64,
}

fn run_on_host(guest: &[u8]) -> wasmtime::Result<Vec<Reference>> {
    let engine = Engine::new(Config::new().consume_fuel(true).wasm_custom_page_sizes(true))?;
    let (module, mut linker, mut store) = (Module::new(&engine, guest)?, Linker::new(&engine), Store::new(&engine, ()));
    linker.define_unknown_imports_as_traps(&module)?;
    store.set_fuel(u64::MAX)?;
    let instance = linker.instantiate(&mut store, &module)?;
    let run = |name| {
        store.set_fuel(u64::MAX)?;
        let checksum = instance.get_typed_func(&mut store, name)?.call(&mut store, ())?;
        Ok(Reference { checksum, fuel: u64::MAX - store.get_fuel()? })
    };
    PROGRAMS.into_iter().map(run).collect()
}

fn geometric_mean(values: &[f64]) -> f64 {
    (values.iter().map(|value| value.ln()).sum::<f64>() / values.len() as f64).exp()
}

fn read(path: impl AsRef<Path>) -> Result<Vec<u8>> {
    fs::read(&path).with_context(|| format!("could not read {}", path.as_ref().display()))
}
