//! The wasmtime engine and its modules, which are loaded in place in flash.

mod failure;
#[cfg_attr(feature = "unmetered-benchmark", path = "engine/fuel_benchmark.rs")]
mod fuel;
pub(crate) mod instance;

use alloc::boxed::Box;
use alloc::string::ToString as _;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::NonZeroUsize;

use husk_mcu_wire::Board;
use husk_mcu_wire::bundle::Bundle;
use husk_mcu_wire::node::Extension;
use wasmtime::{Config, Engine, ExternType, InstancePre, Linker, Module, WasmFeatures};

use self::failure::{CAN_TRACE, MAX_FRAMES};
use self::instance::{Import, RegionProvider};
use crate::Processor;
use crate::heap::Heap;

/// A module with its imports resolved.
pub(crate) type Program = InstancePre<RegionProvider>;

/// The programs of a bundle, or the reason why they could not be loaded.
pub(crate) type Programs = Result<&'static [Program], &'static str>;

/// Loads the modules of a bundle.
///
/// # Safety
/// The bundle must be trusted, because its code is not validated.
pub(crate) unsafe fn load(
    board: &Board,
    bundle: &Bundle<'static>,
    processor: &dyn Processor,
    heap: &'static Heap,
) -> Programs {
    let mut loaded = Err("not enough engine memory to load the bundle's modules");
    // SAFETY: guaranteed by the caller. Nothing points into the heap unless the work completed.
    let _ = unsafe {
        let mut work = || {
            let modules = bundle.manifest.modules.iter().map(|module| bundle.code(module).unwrap_or_default());
            let extension = |index| Extension::for_module(bundle.manifest.pods, index);
            let count = modules.clone().count();
            let linked = link(board, fuel::is_required(&bundle.manifest), count, &mut { modules }, &extension);
            loaded = linked.map(|all| &*all.leak()).map_err(|error| &*error.root_cause().to_string().leak());
        };
        heap.within(|| processor.attempt(None, &mut work))
    };
    loaded
}

/// Loads the code of `count` modules. Consecutive ones share an engine if `extension` returns the same for their indices.
///
/// # Safety
/// The code must be trusted, and must not change until the result is dropped.
pub(crate) unsafe fn link(
    board: &Board,
    consume_fuel: bool,
    count: usize,
    modules: &mut dyn Iterator<Item = &'static [u8]>,
    extension: &dyn Fn(usize) -> Extension,
) -> wasmtime::Result<Vec<Program>> {
    let mut programs: Vec<Program> = Vec::with_capacity(count);
    let mut previous = Extension::default();
    for code in modules {
        let wanted = extension(programs.len());
        let engine = match programs.last() {
            Some(last) if wanted == previous => last.module().engine().clone(),
            _ => engine(board, consume_fuel, wanted)?,
        };
        previous = wanted;

        // SAFETY: guaranteed by the caller.
        let module = unsafe { Module::deserialize_raw(&engine, code.into())? };
        // Use one linker per module, so that the next module can reuse its memory.
        let mut linker = Linker::new(&engine);
        linker.allow_shadowing(true);
        for import in module.imports() {
            let Some(call) = Import::named(import.module(), import.name()) else { continue };
            if let ExternType::Func(ty) = import.ty() {
                linker.func_new_async(import.module(), import.name(), ty, move |caller, arguments, results| {
                    Box::new(instance::host_call(call, caller, arguments, results))
                })?;
            }
        }
        programs.push(linker.instantiate_pre(&module)?);
    }
    Ok(programs)
}

/// Creates an engine with the settings that `husk-mcu-host` compiles for. Code compiled with other settings is
/// rejected.
#[inline(never)]
fn engine(board: &Board, consume_fuel: bool, extension: Extension) -> wasmtime::Result<Engine> {
    let mut config = Config::new();
    config.consume_fuel(consume_fuel).wasm_custom_page_sizes(true);
    config.wasm_features(WasmFeatures::SIMD | WasmFeatures::RELAXED_SIMD, false);
    config.signals_based_traps(false).memory_init_cow(false);
    config.memory_reservation(0).memory_guard_size(0).memory_reservation_for_growth(0);
    config.debug_symbols(false).max_wasm_stack(board.wasm_stack.saturating_add(extension.stack as usize));
    config.wasm_backtrace_max_frames(NonZeroUsize::new(MAX_FRAMES).filter(|_| CAN_TRACE && extension.is_traced));
    config.with_host_memory(Arc::new(RegionProvider)).with_host_stack(Arc::new(RegionProvider));
    Engine::new(&config)
}
