//! Compilation of a module to native code, either in an agent's worker process or on a workstation.

#[cfg(feature = "cross")]
pub(crate) mod cross;

use husk_meter::instrument_with_interval;

use crate::binary::is_component;
use crate::settings::{CodeConfig, Preemption};
use crate::target::Target;
use crate::working_dir::{has_release_1_conventions, patch};
use crate::{features, split, udp_poll};

/// Compiles a module or component for this machine. One that cannot be rewritten to count its own fuel gets wasmtime's
/// counter instead.
pub fn compile_for_this_node(code: CodeConfig, binary: &[u8]) -> wasmtime::Result<Vec<u8>> {
    #[cfg_attr(not(feature = "source-lines"), expect(unused_mut))]
    let mut config = code.to_wasmtime();
    #[cfg(feature = "source-lines")]
    config.generate_address_map(crate::binary::has_line_numbers(binary));

    let compiled = precompiled(config, Target::here(), binary);
    match (compiled, code.fallback()) {
        (Err(error), Some(fallback)) if error.is::<CannotMeter>() => compile_for_this_node(fallback, binary),
        (compiled, _) => compiled,
    }
}

/// Returns the configuration with which this build runs a binary, given that of its ordinary engine.
#[cfg_attr(not(feature = "wasi-p3-runtime"), expect(unused_variables))]
pub fn for_this_node(config: wasmtime::Config, binary: &[u8]) -> wasmtime::Config {
    #[cfg(feature = "wasi-p3-runtime")]
    if crate::p3::is_needed(binary) {
        return crate::p3::with_async(config);
    }
    config
}

/// Error returned when a binary could not be compiled with Husk's fuel counter. Compiling it with wasmtime's counter
/// either succeeds or reports what is wrong with the binary.
#[derive(Debug, thiserror::Error)]
#[error("the module cannot count its own fuel")]
pub struct CannotMeter;

/// Applies the rewrites between the lowering of atomics and metering, and returns `None` if they change nothing.
/// `source_map` repeats them.
pub(crate) fn rewrite(binary: &[u8], target: Target) -> Result<Option<Vec<u8>>, split::SplitError> {
    let corrected = udp_poll::apply(binary);
    let binary = corrected.as_deref().unwrap_or(binary);
    let patched = if has_release_1_conventions(binary) { None } else { patch::apply(binary) };
    let split = split::split(patched.as_deref().unwrap_or(binary), target)?.or(patched);
    Ok(crate::names::section::rewrite(split.as_deref().unwrap_or(binary)).or(split).or(corrected))
}

/// Returns the fuel between two reports of a guest, which typical CPUs of the target consume in about 0.1 ms.
fn report_interval(target: Target) -> u32 {
    if target == Target::X86_64 { 1_000_000 } else { husk_meter::MAX_REPORT_INTERVAL }
}

/// Compiles a module or component to the format of [`wasmtime::Engine::precompile_module`].
fn precompiled(config: wasmtime::Config, target: Target, binary: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let binary = &*crate::lower_atomics(binary)?;
    let engine = features::engine_for(for_this_node(config, binary), binary)?;
    let precompile = |binary: &[u8]| match is_component(binary) {
        true => engine.precompile_component(binary),
        false => engine.precompile_module(binary),
    };
    let rewritten = rewrite(binary, target);
    if Preemption::from_engine(&engine) == Preemption::HuskFuel {
        // Metering comes last, so that it covers the code that the other rewrites add.
        let metered = rewritten.ok().and_then(|after| {
            instrument_with_interval(after.as_deref().unwrap_or(binary), report_interval(target)).ok()
        });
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
