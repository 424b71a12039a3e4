//! Compilation of a module to native code, either in an agent's worker process or on a workstation.

use std::fs;
use std::hash::{Hash as _, Hasher};
use std::io::{self, Read as _, Write as _};
use std::process::ExitCode;

use rustix::process::{Resource, Rlimit, Signal};
use sha2::{Digest as _, Sha256};

use crate::compiler::{CodeConfig, FAILED, INVALID, Job, MAX_CODE, NO_MEMORY, UNSUPPORTED};
use crate::features::{self, UnsupportedFeature};
use crate::image::{ImageError, ModuleFile, hex};
use crate::metering::Preemption;
#[cfg(feature = "cross")]
use crate::metering::{FuelCounter, Metering};
use crate::split;
use crate::target::Target;
use crate::threads::NICE;
use crate::working_dir::patch;

/// Entry point of a [`Compiler`](crate::Compiler) worker process. Compiles the module on stdin with the settings and
/// limits encoded in the argument.
#[must_use = "this is the exit code of the process"]
pub fn run_compile_worker(job_arg: &str) -> ExitCode {
    let (code, message) = match Job::from_arg(job_arg) {
        None => (
            FAILED,
            "this is an internal command that the agent runs to compile a module; use `husk run` or `husk check`"
                .to_owned(),
        ),
        Some(job) => match compile(&job) {
            Ok(()) => return ExitCode::SUCCESS,
            Err((code, message)) => (code, message),
        },
    };
    let _ = io::stderr().write_all(message.as_bytes());
    ExitCode::from(code)
}

fn compile(job: &Job) -> Result<(), (u8, String)> {
    let failed = |error: io::Error| (FAILED, error.to_string());
    limit_this_process(job).map_err(failed)?;
    let mut module = Vec::new();
    io::stdin().lock().read_to_end(&mut module).map_err(|error| match error.kind() {
        io::ErrorKind::OutOfMemory => (NO_MEMORY, error.to_string()),
        _ => failed(error),
    })?;
    let code = compile_for_this_node(job.code, &module).map_err(|error| {
        let exit_code = match error {
            _ if error.is::<wasmtime::OutOfMemory>() => NO_MEMORY,
            _ if error.is::<UnsupportedFeature>() => UNSUPPORTED,
            _ => INVALID,
        };
        (exit_code, error.root_cause().to_string())
    })?;
    let mut out = io::stdout().lock();
    out.write_all(&code).and_then(|()| out.flush()).map_err(failed)
}

/// Compiles a module or component for this machine. One that cannot be rewritten to count its own fuel gets wasmtime's
/// counter instead.
pub(crate) fn compile_for_this_node(code: CodeConfig, binary: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let compiled = precompiled(for_this_node(code.to_wasmtime(), binary), Target::here(), binary);
    match (compiled, code.fallback()) {
        (Err(error), Some(fallback)) if error.is::<CannotMeter>() => compile_for_this_node(fallback, binary),
        (compiled, _) => compiled,
    }
}

/// Returns the configuration with which this build runs a binary, given that of its ordinary engine.
#[cfg_attr(not(feature = "wasi-p3"), expect(unused_variables))]
pub(crate) fn for_this_node(config: wasmtime::Config, binary: &[u8]) -> wasmtime::Config {
    #[cfg(feature = "wasi-p3")]
    if crate::p3::is_needed(binary) {
        return crate::p3::with_async(config);
    }
    config
}

/// Error returned when a binary could not be compiled with Husk's fuel counter. Compiling it with wasmtime's counter
/// either succeeds or reports what is wrong with the binary.
#[derive(Debug, thiserror::Error)]
#[error("the module cannot count its own fuel")]
struct CannotMeter;

/// Compiles a module or component to the format of [`wasmtime::Engine::precompile_module`].
fn precompiled(config: wasmtime::Config, target: Target, binary: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let engine = features::engine_for(config, binary)?;
    let precompile = |binary: &[u8]| match split::is_component(binary) {
        true => engine.precompile_component(binary),
        false => engine.precompile_module(binary),
    };
    let patched = patch::apply(binary);
    let rewritten = split::split(patched.as_deref().unwrap_or(binary), target).map(|split| split.or(patched));
    if Preemption::from_engine(&engine) == Preemption::HuskFuel {
        // Metering comes last, so that it covers the code that the other rewrites add.
        let metered = rewritten
            .ok()
            .and_then(|binary_after| husk_meter::instrument(binary_after.as_deref().unwrap_or(binary)).ok());
        return precompile(&metered.ok_or(CannotMeter)?)
            .map_err(|error| if error.is::<wasmtime::OutOfMemory>() { error } else { CannotMeter.into() });
    }
    // Report errors against the original binary, not the rewritten one.
    let prefer_original_error = |error| precompile(binary).err().unwrap_or(error);
    match rewritten {
        Ok(None) => precompile(binary),
        Ok(Some(rewritten)) => precompile(&rewritten).map_err(prefer_original_error),
        Err(error) => Err(prefer_original_error(error.into())),
    }
}

/// Converts an error of [`compile_for_this_node`].
pub(crate) fn compile_error(module: &ModuleFile, error: &wasmtime::Error) -> ImageError {
    let (path, detail) = (module.path.clone(), error.root_cause().to_string());
    match error.is::<UnsupportedFeature>() {
        true => ImageError::Unsupported { path, detail },
        false => ImageError::Invalid { path, detail },
    }
}

/// Reason why [`cross_compile`] failed. A retry cannot help.
#[cfg(feature = "cross")]
#[derive(Debug, thiserror::Error)]
pub enum CrossCompileError {
    /// wasmtime cannot generate code for the target.
    #[error("{0:#}")]
    Target(wasmtime::Error),
    /// The module is invalid, or uses a feature that the target lacks.
    #[error("{}", .0.root_cause())]
    Module(wasmtime::Error),
}

/// Compiles a module or component for a baseline CPU of `target`, which may differ from this machine. Code for
/// [`Metering::Fuel`] uses [wasmtime's counter](FuelCounter::Wasmtime), which every agent runs.
#[cfg(feature = "cross")]
pub fn cross_compile(target: Target, metering: Metering, module: &[u8]) -> Result<Vec<u8>, CrossCompileError> {
    compile_for_target(target, Preemption::new(metering, FuelCounter::Wasmtime), module)
}

/// Like [`cross_compile`], with [Husk's fuel counter](FuelCounter::Husk). Returns `None` if the module cannot be
/// rewritten, in which case `cross_compile` succeeds or explains why the module is invalid.
#[cfg(feature = "cross")]
pub fn cross_compile_with_husk_fuel(target: Target, module: &[u8]) -> Result<Option<Vec<u8>>, CrossCompileError> {
    match compile_for_target(target, Preemption::HuskFuel, module) {
        Err(CrossCompileError::Module(error)) if error.is::<CannotMeter>() => Ok(None),
        compiled => compiled.map(Some),
    }
}

#[cfg(feature = "cross")]
fn compile_for_target(target: Target, preemption: Preemption, module: &[u8]) -> Result<Vec<u8>, CrossCompileError> {
    let memory_reservation = crate::address_space::reservation(target, u64::MAX);
    let stack = crate::EngineConfig::default().stack;
    let mut config = CodeConfig { preemption, stack, memory_reservation }.to_wasmtime();
    if target == Target::Riscv64 {
        // RV64GC has no vector instructions. Reject modules that use SIMD, on which Cranelift would panic.
        config.wasm_relaxed_simd(false).wasm_simd(false);
    }
    config.target(target.triple()).map_err(CrossCompileError::Target)?;
    wasmtime::Engine::new(&config).map_err(CrossCompileError::Target)?;
    precompiled(config, target, module).map_err(CrossCompileError::Module)
}

/// Returns a hexadecimal hash that is equal for engines that generate the same code.
pub(crate) fn compatibility(engine: &wasmtime::Engine) -> String {
    let mut hasher = Sha256Hasher(Sha256::new());
    engine.precompile_compatibility_hash().hash(&mut hasher);
    (split::VERSION, patch::VERSION, husk_meter::VERSION).hash(&mut hasher);
    hex(&hasher.0.finalize()[..16])
}

/// Applies the job's resource limits to this process, lowers its priority, and makes it die with its parent.
fn limit_this_process(job: &Job) -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    // Use the same niceness as guests, which the compiler would otherwise starve.
    let _ = rustix::process::nice(NICE);
    // Make this process the OOM killer's first choice, ahead of pods and the agent.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    let bounds = [
        (Resource::Data, job.memory, job.memory),
        (Resource::Fsize, MAX_CODE, MAX_CODE),
        // The soft limit raises SIGXCPU, which identifies the cause, one second before the hard limit.
        (Resource::Cpu, job.seconds, job.seconds + 1),
        (Resource::Core, 0, 0),
    ];
    for (resource, current, maximum) in bounds {
        let before = rustix::process::getrlimit(resource);
        let lower = |bound: u64, before: Option<u64>| Some(before.map_or(bound, |before| before.min(bound)));
        let limit = Rlimit { current: lower(current, before.maximum), maximum: lower(maximum, before.maximum) };
        rustix::process::setrlimit(resource, limit)?;
    }
    Ok(())
}

/// SHA-256 as a [`Hasher`]. wasmtime exposes its compatibility only as a `Hash` value, and file names need a hash that
/// is stable across runs.
struct Sha256Hasher(Sha256);

impl Hasher for Sha256Hasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let digest = self.0.clone().finalize();
        u64::from_le_bytes(std::array::from_fn(|i| digest[i]))
    }
}
