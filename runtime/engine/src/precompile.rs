//! From a module to its code, in the process that does so: one that an agent has started for it, or a workstation's.

use std::fs;
use std::hash::{Hash as _, Hasher};
use std::io::{self, Read as _, Write as _};
use std::process::ExitCode;

use rustix::process::{Resource, Rlimit, Signal};
use sha2::{Digest as _, Sha256};

use crate::compiler::{FAILED, INVALID, Job, MAX_CODE, NO_MEMORY};
#[cfg(feature = "cross")]
use crate::engine::Metering;
use crate::engine::{EngineConfig, wasmtime_config};
use crate::image::hex;
use crate::split;
use crate::target::Target;
use crate::threads::NICE;

/// Compiles the module of standard input as this word says, within its bounds. What a program does that is started as a
/// [`Compiler`](crate::Compiler).
#[must_use = "it is how the process ends"]
pub fn compile_as_told(word: &str) -> ExitCode {
    let (code, words) = match Job::of_word(word) {
        None => (FAILED, "it is started by an agent, to compile a module; use `husk run` or `husk check`".to_owned()),
        Some(job) => match compile(&job) {
            Ok(()) => return ExitCode::SUCCESS,
            Err((code, words)) => (code, words),
        },
    };
    let _ = io::stderr().write_all(words.as_bytes());
    ExitCode::from(code)
}

fn compile(job: &Job) -> Result<(), (u8, String)> {
    let failed = |error: io::Error| (FAILED, error.to_string());
    bound_this_process(job).map_err(failed)?;
    let mut module = Vec::new();
    io::stdin().lock().read_to_end(&mut module).map_err(|error| match error.kind() {
        io::ErrorKind::OutOfMemory => (NO_MEMORY, error.to_string()),
        _ => failed(error),
    })?;
    let Job { metering, stack, memory_reservation, .. } = *job;
    let config = EngineConfig { metering, stack, memory_reservation, ..EngineConfig::default() };
    let engine = wasmtime::Engine::new(&wasmtime_config(&config)).map_err(|error| (FAILED, format!("{error:#}")))?;
    let code = precompiled(&engine, Target::here(), &module).map_err(|error| {
        (if error.is::<wasmtime::OutOfMemory>() { NO_MEMORY } else { INVALID }, error.root_cause().to_string())
    })?;
    let mut out = io::stdout().lock();
    out.write_all(&code).and_then(|()| out.flush()).map_err(failed)
}

/// The code of a module or component, as [`wasmtime::Engine::precompile_module`] gives it.
pub(crate) fn precompiled(engine: &wasmtime::Engine, target: Target, binary: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let of = |binary: &[u8]| match split::is_component(binary) {
        true => engine.precompile_component(binary),
        false => engine.precompile_module(binary),
    };
    // What is wrong is said of what is in the file.
    let or_its_own = |error| of(binary).err().unwrap_or(error);
    match split::split(binary, target) {
        Ok(None) => of(binary),
        Ok(Some(pieces)) => of(&pieces).map_err(or_its_own),
        Err(error) => Err(or_its_own(error.into())),
    }
}

/// The code of a module or component for another machine than this one, or for this one as it would be for any of its kind. What is
/// wrong with the module is said in the error.
#[cfg(feature = "cross")]
pub fn compile_for(target: Target, metering: Metering, module: &[u8]) -> Result<Vec<u8>, String> {
    let mut config = wasmtime_config(&EngineConfig { metering, ..EngineConfig::default() });
    if target == Target::Riscv64 {
        // RV64GC has no vectors: a module with them is refused, where Cranelift would panic.
        config.wasm_relaxed_simd(false).wasm_simd(false);
    }
    config.target(target.triple()).map_err(|error| format!("{error:#}"))?;
    let engine = wasmtime::Engine::new(&config).map_err(|error| format!("{error:#}"))?;
    precompiled(&engine, target, module).map_err(|error| error.root_cause().to_string())
}

/// What an engine compiles is the same where this is the same; in hexadecimal digits.
pub(crate) fn compatibility(engine: &wasmtime::Engine) -> String {
    let mut hasher = Sha256Hasher(Sha256::new());
    engine.precompile_compatibility_hash().hash(&mut hasher);
    split::VERSION.hash(&mut hasher);
    hex(&hasher.0.finalize()[..16])
}

/// What follows is bounded, less important than what else the node does, and ends with who ordered it.
fn bound_this_process(job: &Job) -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    // As guests, which it would starve beside otherwise.
    let _ = rustix::process::nice(NICE);
    // Where there is too little memory it is this that goes, before any pod and the agent.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    let bounds = [
        (Resource::Data, job.memory, job.memory),
        (Resource::Fsize, MAX_CODE, MAX_CODE),
        // First a signal that says what it is for.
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

/// SHA-256 as a [`Hasher`]: wasmtime gives its compatibility as something to be hashed, and a name on disk needs a hash that is
/// the same in every run.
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
