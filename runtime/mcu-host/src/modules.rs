//! Prepares modules for a board: validates them against its features, compiles them for Pulley, and estimates their
//! heap usage.

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow, ensure};
use husk_engine::lower_atomics;
use husk_mcu_node::encode::{Module, Program, saturated};
use husk_mcu_wire::bundle::ALIGNMENT;
use husk_mcu_wire::call::{Call, RANDOM_GET};
use husk_mcu_wire::node::Extension;
use husk_mcu_wire::node::net::Function;
use husk_mcu_wire::pins::BusCall;
use husk_mcu_wire::{Board, List, manifest};
use husk_native::{Cpu, Translation};
use wasmparser::types::{EntityType, TypesRef};
use wasmparser::{ElementItems, FuncType, Parser, Payload, ValType, Validator, WasmFeatures};
use wasmtime::{Config, Engine, OptLevel};

use crate::firmware_format;

/// WebAssembly 2.0 without SIMD and host references, plus custom page sizes.
const FEATURES: WasmFeatures = WasmFeatures::WASM2
    .difference(WasmFeatures::SIMD.union(WasmFeatures::GC_TYPES))
    .union(WasmFeatures::CUSTOM_PAGE_SIZES)
    .union(WasmFeatures::EXTENDED_CONST)
    .union(WasmFeatures::TAIL_CALL);

/// Heap usage of wasmtime 48 on 32-bit targets in bytes, measured and rounded up. If a value is too small, the board
/// rejects a pod or terminates a container, and reports the reason.
mod weight {
    pub(super) const ENGINE: usize = 2048;
    /// Cost of each import while its module is being linked.
    pub(super) const CALL: usize = 400;
    /// Cost of each distinct type across all modules, and of each of its parameters and results.
    pub(super) const TYPE: usize = 380;
    pub(super) const VALUE: usize = 40;
    /// Cost of each item of a module, as `[per module, per instance]`. Stacks are not included.
    pub(super) const MODULE: [usize; 2] = [1280, 5560];
    pub(super) const FUNCTION: [usize; 2] = [24, 0];
    pub(super) const IMPORT: [usize; 2] = [200, 40];
    pub(super) const EXPORT: [usize; 2] = [80, 16];
    pub(super) const GLOBAL: [usize; 2] = [52, 16];
    pub(super) const TABLE: [usize; 2] = [128, 64];
    pub(super) const ELEMENT: [usize; 2] = [20, 18];
    pub(super) const SEGMENT: [usize; 2] = [24, 16];
    pub(super) const DECLARED_TYPE: [usize; 2] = [32, 0];
}

/// The modules of a bundle, without duplicates.
#[derive(Clone, Default)]
pub(crate) struct Modules {
    /// Each module's Wasm binary and its metadata.
    pub(crate) all: Vec<(Vec<u8>, Module)>,
    /// The location of each module's code.
    places: Vec<manifest::Module>,
    /// The compiled code of all modules, concatenated.
    pub(crate) code: Vec<u8>,
    types: Vec<FuncType>,
    /// Heap bytes that the loaded modules retain, and the peak usage during loading.
    heap: usize,
    peak: usize,
}

impl Modules {
    /// Returns the heap bytes that the engine needs to load all modules.
    pub(crate) fn heap(&self) -> u32 {
        saturated(weight::ENGINE + self.peak)
    }

    /// Like [`heap`](Self::heap), with the further engines that the call stacks of these pods need.
    pub(crate) fn heap_for<'a>(&self, pods: List<'a, manifest::Pod<'a>>) -> u32 {
        let extension = |index| Extension::for_module(pods, index);
        let engines = (1..self.all.len()).filter(|index| extension(*index) != extension(index - 1)).count();
        let each = weight::ENGINE + self.types.iter().map(type_weight).sum::<usize>();
        self.heap().saturating_add(saturated(engines * each))
    }

    /// Returns the encoded list of the locations of the modules' code, for a manifest.
    pub(crate) fn places(&self) -> Vec<u8> {
        self.places.iter().flat_map(List::bytes_of).collect()
    }

    /// Adds the busy loop with which a board measures its speed.
    pub(crate) fn add_calibration(&mut self) -> Result<Program> {
        Program::new(self.add(wat::parse_str(include_str!("calibration.wat"))?)?, &[])
    }

    /// Validates and compiles a module and returns its metadata. A binary that was already added is reused.
    pub(crate) fn add(&mut self, binary: Vec<u8>) -> Result<Module> {
        if let Some((_, known)) = self.all.iter().find(|(known, _)| *known == binary) {
            return Ok(known.clone());
        }
        ensure!(
            !Parser::is_component(&binary),
            "it is a component, but a board runs only core modules: build it for wasm32v1-none"
        );
        let lowered = lower_atomics(&binary).map_err(|error| anyhow!("{error}")).context("not valid for a board")?;
        let types = Validator::new_with_features(FEATURES).validate_all(&lowered).context("not valid for a board")?;
        let types = types.as_ref();
        let signature_of =
            |entity| if let EntityType::Func(id) = entity { signature(types[id].unwrap_func()) } else { String::new() };
        let (mut calls, mut functions) = (Vec::new(), BTreeSet::new());
        let mut has_network = false;
        for (module, name, entity) in types.core_imports().into_iter().flatten() {
            ensure!(
                provided(module, name).is_some_and(|expected| expected == signature_of(entity)),
                "it imports {module}::{name}, which boards lack with that type: build it without `std` or a C library"
            );
            calls.push(Call::named(module, name).map(|(call, _)| call));
            has_network |= Function::named(module, name).is_some();
        }
        for (name, entity) in types.core_exports().into_iter().flatten() {
            functions.extend([":", ":i"].contains(&&*signature_of(entity)).then(|| name.to_owned()));
            self.heap += name.len();
        }
        let module_types = (0..types.core_type_count_in_module()).map(|index| types.core_type_at_in_module(index));
        for func_type in module_types.map(|id| types[id].unwrap_func()) {
            if !self.types.contains(func_type) {
                self.heap += type_weight(func_type);
                self.types.push(func_type.clone());
            }
        }
        let [module_heap, instance_heap] = estimate_heap(&lowered, types)?;
        self.heap += module_heap;
        self.peak = self.peak.max(self.heap + calls.len() * weight::CALL);
        let memories = (0..types.memory_count()).map(|index| types.memory_at(index));

        let mut code = compile(&lowered).map_err(|error| anyhow!("{}", error.root_cause()))?;
        firmware_format::convert(&mut code)?;

        let module = Module {
            number: self.all.len().try_into().context("a bundle has 256 modules at most")?,
            memory: memories.map(|memory| memory.initial << memory.page_size_log2.unwrap_or(16)).sum(),
            heap: saturated(instance_heap),
            handles_signals: calls.iter().flatten().any(|call| matches!(call, Call::SignalNext | Call::SignalWait)),
            has_mailbox: calls.contains(&Some(Call::Receive)),
            has_network,
            functions,
        };
        self.append(&code);
        self.all.push((binary, module.clone()));
        Ok(module)
    }

    fn append(&mut self, code: &[u8]) {
        self.places.push(manifest::Module { offset: saturated(self.code.len()), length: saturated(code.len()) });
        self.code.extend(code);
        self.code.resize(self.code.len().next_multiple_of(ALIGNMENT), 0);
    }

    /// Adds at most `room` bytes of native code to the module at this index.
    pub(crate) fn translate(&mut self, index: usize, cpu: Cpu, room: usize) -> Result<Translation> {
        let lowered = lower_atomics(&self.all[index].0).map_err(|error| anyhow!("{error}"))?;
        let code = compile(&lowered).map_err(|error| anyhow!("{}", error.root_cause()))?;
        let mut translation = husk_native::translate(&code, cpu, room)?;
        firmware_format::convert(&mut translation.code)?;

        let old = std::mem::take(&mut self.code);
        for (at, place) in std::mem::take(&mut self.places).into_iter().enumerate() {
            self.append(if at == index {
                &translation.code
            } else {
                &old[place.offset as usize..][..place.length as usize]
            });
        }
        Ok(translation)
    }
}

fn type_weight(function: &FuncType) -> usize {
    weight::TYPE + (function.params().len() + function.results().len()) * weight::VALUE
}

/// Returns the type of a function that boards provide.
fn provided(module: &str, name: &str) -> Option<&'static str> {
    let own = Call::named(module, name).map(|(_, signature)| signature);
    own.or_else(|| BusCall::named(module, name).map(|(_, signature)| signature))
        .or_else(|| Function::named(module, name).map(|(_, signature)| signature))
        .or_else(|| ((module, name) == RANDOM_GET.0).then_some(RANDOM_GET.1))
}

/// Estimates the heap usage in bytes of a module and of each of its instances.
fn estimate_heap(binary: &[u8], types: TypesRef<'_>) -> Result<[usize; 2]> {
    let mut parts = vec![(weight::MODULE, 1)];
    // A table takes one word per slot, regardless of its contents.
    parts.extend((0..types.table_count()).map(|index| ([4, 4], saturated(types.table_at(index).initial))));
    for payload in Parser::new(0).parse_all(binary) {
        match payload? {
            Payload::TypeSection(all) => parts.push((weight::DECLARED_TYPE, all.count())),
            Payload::ImportSection(all) => parts.push((weight::IMPORT, all.count())),
            Payload::FunctionSection(all) => parts.push((weight::FUNCTION, all.count())),
            Payload::TableSection(all) => parts.push((weight::TABLE, all.count())),
            Payload::GlobalSection(all) => parts.push((weight::GLOBAL, all.count())),
            Payload::ExportSection(all) => parts.push((weight::EXPORT, all.count())),
            Payload::DataSection(all) => parts.push((weight::SEGMENT, all.count())),
            Payload::ElementSection(all) => {
                parts.extend(all.into_iter().flatten().map(|segment| match segment.items {
                    ElementItems::Functions(items) => (weight::ELEMENT, items.count() + 2),
                    ElementItems::Expressions(_, items) => (weight::GLOBAL, 2 * items.count() + 1),
                }));
            }
            _ => {}
        }
    }
    Ok([0, 1].map(|index| parts.iter().map(|(weight, count)| weight[index] * *count as usize).sum()))
}

/// Returns the processor for which a board's native code is translated.
pub(crate) fn cpu(board: &Board) -> Cpu {
    if board.architecture == "riscv32" { Cpu::Riscv32 } else { Cpu::CortexM }
}

/// Compiles with the settings of the engine in `husk-mcu`, which rejects code compiled with other settings.
fn compile(binary: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let binary = &crate::copies::hide_lengths(binary).map_err(|error| wasmtime::Error::msg(error.to_string()))?;

    let mut config = Config::new();
    // The feature `wasi-p3` of husk-engine makes this the default.
    config.concurrency_support(false);
    config.target("pulley32")?.cranelift_opt_level(OptLevel::SpeedAndSize);
    config.generate_address_map(false).debug_symbols(false);
    config.wasm_features(WasmFeatures::all(), false).wasm_features(FEATURES, true);
    config.consume_fuel(true).signals_based_traps(false).memory_init_cow(false);
    config.memory_reservation(0).memory_guard_size(0).memory_reservation_for_growth(0);
    Engine::new(&config)?.precompile_module(binary)
}

/// Formats a function type in the notation of [`CALLS`](husk_mcu_wire::call::CALLS).
fn signature(function: &FuncType) -> String {
    let letter = |value: &ValType| match value {
        ValType::I32 => 'i',
        ValType::I64 => 'I',
        _ => '?',
    };
    function.params().iter().map(letter).chain([':']).chain(function.results().iter().map(letter)).collect()
}
