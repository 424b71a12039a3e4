//! Modules for a board: held to what it has, compiled for Pulley, and weighed.

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow, ensure};
use husk_mcu_wire::bundle::ALIGNMENT;
use husk_mcu_wire::call::Call;
use husk_mcu_wire::manifest;
use wasmparser::types::{EntityType, TypesRef};
use wasmparser::{ElementItems, FuncType, Parser, Payload, ValType, Validator, WasmFeatures};
use wasmtime::{Config, Engine, OptLevel};

/// WebAssembly 2.0 without vectors and references to the host's objects, with pages of any size.
const FEATURES: WasmFeatures = WasmFeatures::WASM2
    .difference(WasmFeatures::SIMD.union(WasmFeatures::GC_TYPES))
    .union(WasmFeatures::CUSTOM_PAGE_SIZES)
    .union(WasmFeatures::EXTENDED_CONST)
    .union(WasmFeatures::TAIL_CALL);

/// Bytes of heap that wasmtime 48 takes on 32 bits, measured and rounded up.
/// Where one is too small the board rejects a pod or ends a container, and says why.
mod weight {
    pub(super) const ENGINE: usize = 2048;
    /// Each import, while its module is linked.
    pub(super) const CALL: usize = 400;
    /// Each type that any module has, and each parameter and result of it.
    pub(super) const TYPE: usize = 380;
    pub(super) const VALUE: usize = 40;
    /// What a module has: once, and in each instance. Stacks are not among it.
    pub(super) const MODULE: [usize; 2] = [1280, 5560];
    pub(super) const FUNCTION: [usize; 2] = [24, 0];
    pub(super) const IMPORT: [usize; 2] = [200, 40];
    pub(super) const EXPORT: [usize; 2] = [80, 16];
    pub(super) const GLOBAL: [usize; 2] = [52, 16];
    pub(super) const TABLE: [usize; 2] = [128, 64];
    pub(super) const ELEMENT: [usize; 2] = [20, 18];
    pub(super) const SEGMENT: [usize; 2] = [24, 16];
    pub(super) const OWN_TYPE: [usize; 2] = [32, 0];
}

/// What is known of a module.
#[derive(Clone)]
pub(crate) struct Module {
    pub(crate) number: u8,
    pub(crate) place: manifest::Module,
    pub(crate) calls: Vec<Call>,
    /// Exports that take nothing, and give nothing or an exit code.
    pub(crate) functions: BTreeSet<String>,
    /// Bytes of its memory at the start.
    pub(crate) memory: u64,
    /// Bytes of heap for each instance.
    pub(crate) heap: u32,
}

/// Those of a bundle, each once.
#[derive(Default)]
pub(crate) struct Modules {
    pub(crate) all: Vec<(Vec<u8>, Module)>,
    pub(crate) code: Vec<u8>,
    types: Vec<FuncType>,
    /// Bytes of heap that they keep, and the most that they had while they were loaded.
    heap: usize,
    peak: usize,
}

impl Modules {
    /// Bytes of heap for the engine with all of them.
    pub(crate) fn heap(&self) -> u32 {
        saturated(weight::ENGINE + self.peak)
    }

    pub(crate) fn add(&mut self, binary: Vec<u8>) -> Result<Module> {
        if let Some((_, known)) = self.all.iter().find(|(known, _)| *known == binary) {
            return Ok(known.clone());
        }
        ensure!(
            !Parser::is_component(&binary),
            "it is a component, and a board runs core modules: build it for wasm32v1-none"
        );
        let types = Validator::new_with_features(FEATURES).validate_all(&binary).context("a board can't run it")?;
        let types = types.as_ref();
        let letters_of =
            |entity| if let EntityType::Func(id) = entity { letters(types[id].unwrap_func()) } else { String::new() };
        let (mut calls, mut functions) = (Vec::new(), BTreeSet::new());
        for (module, name, entity) in types.core_imports().into_iter().flatten() {
            let known = Call::named(module, name).filter(|(_, wanted)| *wanted == letters_of(entity));
            let missing = || {
                format!(
                    "it imports {module}::{name}, and a board has none of that type: build it without `std` or a C library"
                )
            };
            calls.push(known.with_context(missing)?.0);
        }
        for (name, entity) in types.core_exports().into_iter().flatten() {
            functions.extend([":", ":i"].contains(&&*letters_of(entity)).then(|| name.to_owned()));
            self.heap += name.len();
        }
        let own_types = (0..types.core_type_count_in_module()).map(|at| types.core_type_at_in_module(at));
        for own in own_types.map(|id| types[id].unwrap_func()) {
            if !self.types.contains(own) {
                self.heap += weight::TYPE + (own.params().len() + own.results().len()) * weight::VALUE;
                self.types.push(own.clone());
            }
        }
        let [once, each] = weigh(&binary, types)?;
        self.heap += once;
        self.peak = self.peak.max(self.heap + calls.len() * weight::CALL);
        let memories = (0..types.memory_count()).map(|at| types.memory_at(at));

        let code = compile(&binary).map_err(|error| anyhow!("{}", error.root_cause()))?;
        let module = Module {
            number: self.all.len().try_into().context("a bundle has 256 modules at most")?,
            place: manifest::Module { offset: saturated(self.code.len()), length: saturated(code.len()) },
            memory: memories.map(|memory| memory.initial << memory.page_size_log2.unwrap_or(16)).sum(),
            heap: saturated(each),
            calls,
            functions,
        };
        self.code.extend(code);
        self.code.resize(self.code.len().next_multiple_of(ALIGNMENT), 0);
        self.all.push((binary, module.clone()));
        Ok(module)
    }
}

/// Bytes of heap for a module, and for each instance of it.
fn weigh(binary: &[u8], types: TypesRef<'_>) -> Result<[usize; 2]> {
    let mut parts = vec![(weight::MODULE, 1)];
    // A table has a word for each place, whatever is put there.
    parts.extend((0..types.table_count()).map(|at| ([4, 4], saturated(types.table_at(at).initial))));
    for payload in Parser::new(0).parse_all(binary) {
        match payload? {
            Payload::TypeSection(all) => parts.push((weight::OWN_TYPE, all.count())),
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
    Ok([0, 1].map(|at| parts.iter().map(|(weight, count)| weight[at] * *count as usize).sum()))
}

/// As the engine of `husk-mcu` is set up, which refuses code that was compiled otherwise.
fn compile(binary: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let mut config = Config::new();
    config.target("pulley32")?.cranelift_opt_level(OptLevel::SpeedAndSize);
    config.generate_address_map(false).debug_symbols(false);
    config.wasm_features(WasmFeatures::all(), false).wasm_features(FEATURES, true);
    config.consume_fuel(true).signals_based_traps(false).memory_init_cow(false);
    config.memory_reservation(0).memory_guard_size(0).memory_reservation_for_growth(0);
    Engine::new(&config)?.precompile_module(binary)
}

/// A type as [`CALLS`](husk_mcu_wire::call::CALLS) writes it.
fn letters(function: &FuncType) -> String {
    let letter = |value: &ValType| match value {
        ValType::I32 => 'i',
        ValType::I64 => 'I',
        _ => '?',
    };
    function.params().iter().map(letter).chain([':']).chain(function.results().iter().map(letter)).collect()
}

/// What is more than that is more than any board has, which admission says.
pub(crate) fn saturated(number: impl TryInto<u32>) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}
