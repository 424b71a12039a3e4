//! Compilation on a workstation, for the nodes of any target.

use std::fs;
use std::path::{Path, PathBuf};

use husk_compiler::{CannotMeter, CrossCompileError, Preemption, Target, compile_for_target, cross_cache_key};

use crate::code::cache::Cache;
use crate::code::sha256::Sha256;
use crate::spec::metering::{FuelCounter, Metering, preemption};

/// Maximum size in bytes of the cached code for one target and one kind of metering.
const CACHE_BYTES: u64 = 256 << 20;

/// A compiler for other machines. The default has no cache.
#[derive(Debug, Default)]
pub struct CrossCompiler {
    cache_dir: Option<PathBuf>,
}

impl CrossCompiler {
    /// Returns a compiler that keeps its results below a directory. If that is unusable, it only compiles.
    pub fn with_cache(directory: &Path) -> Self {
        Self { cache_dir: Some(directory.to_owned()) }
    }

    /// Compiles a module or component for a baseline CPU of `target`, which may differ from this machine. Code for
    /// [`Metering::Fuel`] uses [wasmtime's counter](FuelCounter::Wasmtime), which every agent runs.
    pub fn compile(&self, target: Target, metering: Metering, module: &[u8]) -> Result<Vec<u8>, CrossCompileError> {
        self.load_or_compile(target, preemption(metering, FuelCounter::Wasmtime), module)
    }

    /// Like [`compile`](Self::compile), with [Husk's fuel counter](FuelCounter::Husk). Returns `None` if the module cannot
    /// be rewritten, in which case `compile` succeeds or explains why the module is invalid.
    pub fn compile_with_husk_fuel(&self, target: Target, module: &[u8]) -> Result<Option<Vec<u8>>, CrossCompileError> {
        match self.load_or_compile(target, Preemption::HuskFuel, module) {
            Err(CrossCompileError::Module(error)) if error.is::<CannotMeter>() => Ok(None),
            compiled => compiled.map(Some),
        }
    }

    fn load_or_compile(&self, target: Target, kind: Preemption, module: &[u8]) -> Result<Vec<u8>, CrossCompileError> {
        let Some(cache) = self.cache(target, kind) else { return compile_for_target(target, kind, module) };

        let digest = Sha256::digest(module);
        if let Some(code) = cache.load(&digest).and_then(|path| fs::read(path).ok()) {
            return Ok(code);
        }

        let code = compile_for_target(target, kind, module)?;
        // The next build compiles the module again.
        let _ = cache.store(&digest, &code);
        Ok(code)
    }

    /// Opens the cache for one kind of code. Each has a directory, because a cache keeps only two kinds per module.
    fn cache(&self, target: Target, kind: Preemption) -> Option<Cache> {
        let directory = self.cache_dir.as_ref()?.join(format!("{target}-{}", kind.name()));
        Cache::open(&directory, CACHE_BYTES, cross_cache_key(target, kind).ok()?).ok()
    }
}
