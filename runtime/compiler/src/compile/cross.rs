//! Compilation on a workstation, for a baseline CPU of any target.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use super::precompiled;
use crate::settings::{CodeConfig, DEFAULT_STACK, Preemption};
use crate::target::Target;

/// Reason why a module could not be compiled for a target. A retry cannot help.
#[derive(Debug, thiserror::Error)]
pub enum CrossCompileError {
    /// wasmtime cannot generate code for the target.
    #[error("{0:#}")]
    Target(wasmtime::Error),
    /// The module is invalid, or uses a feature that the target lacks.
    #[error("{}", .0.root_cause())]
    Module(wasmtime::Error),
}

/// Compiles a module or component for a baseline CPU of `target`.
pub fn compile_for_target(target: Target, preemption: Preemption, module: &[u8]) -> Result<Vec<u8>, CrossCompileError> {
    // This tells an unusable target from an invalid module.
    engine(target, preemption)?;
    precompiled(config(target, preemption)?, target, module).map_err(CrossCompileError::Module)
}

/// Returns a key that identifies the code which [`compile_for_target`] generates.
pub fn cross_cache_key(target: Target, preemption: Preemption) -> Result<String, CrossCompileError> {
    // Another Rust version may hash differently, which only causes a cache miss.
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let compiler_hash = hasher.hash_one(engine(target, preemption)?.precompile_compatibility_hash());
    Ok(settings(target, preemption).key_for(target, compiler_hash))
}

fn settings(target: Target, preemption: Preemption) -> CodeConfig {
    let memory_reservation = crate::address_space::reservation(target, u64::MAX);
    CodeConfig { preemption, stack: DEFAULT_STACK, memory_reservation }
}

fn engine(target: Target, preemption: Preemption) -> Result<wasmtime::Engine, CrossCompileError> {
    let config = config(target, preemption)?;
    wasmtime::Engine::new(&config).map_err(CrossCompileError::Target)
}

fn config(target: Target, preemption: Preemption) -> Result<wasmtime::Config, CrossCompileError> {
    let mut config = settings(target, preemption).to_wasmtime();
    if target == Target::Riscv64 {
        // RV64GC has no vector instructions. Reject modules that use SIMD, on which Cranelift would panic.
        config.wasm_relaxed_simd(false).wasm_simd(false);
    }
    config.target(target.triple()).map_err(CrossCompileError::Target)?;
    Ok(config)
}
