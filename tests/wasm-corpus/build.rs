//! Generates the modules, and writes each with its length to one file.

use std::error::Error;
use std::path::PathBuf;

use arbitrary::Unstructured;
use wasm_smith::{Config, InstructionKind, InstructionKinds, Module};

/// Number of seeds.
const SEEDS: u64 = 400;
/// Bytes of random input per module.
const INPUT_SIZE: usize = 6000;
/// Number of calls and iterations after which a module traps.
const STEPS: u32 = 2000;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let mut corpus = Vec::new();
    for seed in 0..SEEDS {
        let mut module = Module::new(config(seed), &mut Unstructured::new(&random_bytes(seed)))?;
        module.ensure_termination(STEPS)?;
        let bytes = module.to_bytes();
        corpus.extend(u32::try_from(bytes.len())?.to_le_bytes());
        corpus.extend(bytes);
    }
    Ok(std::fs::write(PathBuf::from(std::env::var("OUT_DIR")?).join("corpus"), corpus)?)
}

/// Returns the settings for a seed. Each bit of the seed selects one of them.
fn config(seed: u64) -> Config {
    use InstructionKind::{Control, NumericInt, Parametric, Variable};
    let bit = |index: u32| seed >> index & 1 == 1;
    let mostly_control = InstructionKinds::new(&[Control, NumericInt, Parametric, Variable]);
    Config {
        gc_enabled: bit(0),
        exceptions_enabled: bit(1),
        simd_enabled: bit(2),
        disallow_traps: bit(3) && !bit(0) && !bit(1),
        allowed_instructions: if bit(4) { mostly_control } else { InstructionKinds::all() },
        min_uleb_size: if bit(5) { 3 } else { 1 },
        canonicalize_nans: true,
        relaxed_simd_enabled: false,
        threads_enabled: false,
        export_everything: true,
        limit_arrays_in_const_exprs: true,
        max_imports: 0,
        min_types: 2,
        max_types: 10,
        min_funcs: 3,
        max_funcs: 8,
        max_globals: 8,
        max_tags: 3,
        max_instructions: 200,
        max_data_segments: 2,
        max_element_segments: 2,
        max_elements: 10,
        max_memories: 2,
        max_memory32_bytes: 2 << 16,
        max_memory64_bytes: 2 << 16,
        memory_max_size_required: true,
        max_tables: 2,
        max_table_elements: 100,
        table_max_size_required: true,
        ..Config::default()
    }
}

/// Returns the output of a linear congruential generator.
fn random_bytes(seed: u64) -> Vec<u8> {
    let next =
        |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407));
    std::iter::successors(Some(seed), next).skip(2).take(INPUT_SIZE).map(|state| (state >> 56) as u8).collect()
}
