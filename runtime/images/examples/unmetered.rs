//! Builds a bundle whose code claims to count its own fuel and does not, as the baseline of `cargo xtask boards bench`.
//! **A node that trusts this bundle cannot stop its guests.**

use std::error::Error;
use std::path::{Path, PathBuf};

use husk_compiler::{CodeConfig, DEFAULT_STACK, Preemption, Target, address_space, features};
use husk_engine::Metering;
use husk_images::ImageTable;
use husk_images::bundle::{self, BuildOptions, Plan, PodFile};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [target, output, manifest, images @ ..] = &arguments[..] else {
        return Err("usage: unmetered TARGET BUNDLE MANIFEST --image=NAME=PATH...".into());
    };

    let images = images.iter().filter_map(|flag| flag.strip_prefix("--image=")?.split_once('='));
    let pods = PodFile { name: manifest.clone(), text: std::fs::read_to_string(manifest)? };
    let plan = Plan {
        name: "pods",
        pods: vec![(pods, PathBuf::from("."))],
        images: &ImageTable::new(images.map(|(name, path)| (name.into(), path.into()))),
        targets: &[target.parse()?],
        metering: Metering::Fuel,
        compile: &|_, _, _| Err("only one kind of code is needed".into()),
    };

    let husk_fuel = |target, module: &[u8]| compile(target, module).map(Some).map_err(|error| format!("{error:#}"));
    let options = BuildOptions { husk_fuel: Some(&husk_fuel), husk_fuel_only: true, ..BuildOptions::default() };
    bundle::build(plan, &options, Path::new(output))?;
    Ok(())
}

/// Compiles a core module with the settings of Husk's counter, but without its rewrite.
fn compile(target: Target, module: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let memory_reservation = address_space::reservation(target, u64::MAX);
    let mut config =
        CodeConfig { preemption: Preemption::HuskFuel, stack: DEFAULT_STACK, memory_reservation }.to_wasmtime();
    let triple = if target == Target::Riscv64 { "riscv64gc" } else { &target.to_string() };
    config.wasm_relaxed_simd(false).wasm_simd(false).target(&format!("{triple}-unknown-linux-gnu"))?;

    let module = if target == Target::Riscv64 { &hide_copy_lengths(module)? } else { module };
    features::engine_for(config, module)?.precompile_module(module)
}

/// Turns the length of every `memory.copy` into an expression, which the optimiser removes later. Cranelift panics on
/// short copies with a constant length for RV64GC, and Husk's own rewrite avoids them too.
fn hide_copy_lengths(module: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let text = wasmprinter::print_bytes(module).map_err(wasmtime::Error::msg)?;
    Ok(wat::parse_str(text.replace(" memory.copy\n", " i32.const 0 i32.or memory.copy\n"))?)
}
