//! Runs guests with both counters: wasmtime's fuel is the reference for the rewrite, and a backstop if it fails.

use std::sync::LazyLock;

use husk_meter::{MAX_REPORT_INTERVAL, Meter, OutOfFuel, instrument, reported_fuel};
use wasm_encoder::{Encode, ExportKind, RawSection, SectionId};
use wasmparser::{Parser, Payload, Validator, WasmFeatures};
use wasmtime::{Config, Engine, Instance, Module, OptLevel, ResourceLimiter, Result, Store};

/// The budget of a guest that tries to escape.
pub(crate) const BUDGET: u64 = 300_000;
/// Maximum size of a memory or a garbage-collected heap, in bytes.
const MAX_MEMORY: usize = 16 << 20;

pub(crate) static ENGINE: LazyLock<Engine> = LazyLock::new(|| {
    let mut config = Config::new();
    config.consume_fuel(true).cranelift_opt_level(OptLevel::None);
    config.wasm_gc(true).wasm_function_references(true).wasm_exceptions(true);
    Engine::new(&config).expect("the settings are compatible")
});

/// A resource limiter that receives reports.
pub(crate) struct Host {
    pub(crate) meter: Meter,
    pub(crate) largest_report: u64,
}

impl ResourceLimiter for Host {
    fn memory_growing(&mut self, _: usize, desired: usize, _: Option<usize>) -> Result<bool> {
        Ok(desired <= MAX_MEMORY)
    }

    fn table_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        let Some(fuel) = reported_fuel(current, desired, maximum) else { return Ok(true) };
        self.largest_report = self.largest_report.max(fuel);
        let _ = self.meter.charge(fuel)?;
        Ok(false)
    }
}

/// Returns a store with a budget for the rewrite, and with an amount of wasmtime's fuel.
pub(crate) fn store(budget: Option<u64>, backstop: u64) -> Store<Host> {
    let mut store = Store::new(&ENGINE, Host { meter: Meter::new(budget, u64::MAX), largest_report: 0 });
    store.limiter(|host| host);
    store.set_fuel(backstop).expect("fuel is enabled");
    store
}

pub(crate) fn parse(text: &str) -> Vec<u8> {
    wat::parse_str(text).unwrap_or_else(|error| panic!("{error}"))
}

pub(crate) fn rewritten(text: &str) -> Vec<u8> {
    instrument(&parse(text)).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Asserts that the budget stops a guest, before it has done much more work than the budget allows.
#[track_caller]
pub(crate) fn assert_stopped(run: impl FnOnce(&mut Store<Host>) -> Result<()>) -> Host {
    // wasmtime also counts the added instructions, which outnumber the others in a loop that does nothing.
    let mut store = store(Some(BUDGET), 20 * BUDGET);
    let error = run(&mut store).expect_err("the guest exceeds its budget");
    assert!(error.is::<OutOfFuel>(), "{error:?}");
    store.into_data()
}

/// Asserts that the budget stops the start function or the export `run` of a module with the given fields.
#[track_caller]
pub(crate) fn assert_module_stopped(fields: &str) -> Host {
    let module = Module::new(&ENGINE, rewritten(&format!("(module {fields})"))).expect("the result is valid");
    assert_stopped(|store| {
        Instance::new(&mut *store, &module, &[])?.get_typed_func::<(), ()>(&mut *store, "run")?.call(store, ())
    })
}

/// Like [`assert_module_stopped`], and also asserts that no report is overdue.
#[track_caller]
pub(crate) fn assert_stopped_promptly(fields: &str) {
    let largest = assert_module_stopped(fields).largest_report;
    assert!(largest < u64::from(MAX_REPORT_INTERVAL) / 5, "{largest} units in one report");
}

/// Rewrites a module that has an export section, and exports the globals `counter` and `interval` that it gains.
pub(crate) fn rewritten_with_counter(binary: &[u8]) -> Vec<u8> {
    let types = Validator::new_with_features(WasmFeatures::all()).validate_all(binary).expect("the module is valid");
    let rewritten = instrument(binary).expect("the module can be rewritten");
    let mut module = wasm_encoder::Module::new();
    for payload in Parser::new(0).parse_all(&rewritten) {
        let payload = payload.expect("the result is well-formed");
        if let Payload::ExportSection(exports) = payload {
            let mut data = Vec::new();
            (exports.count() + 2).encode(&mut data);
            data.extend(&rewritten[exports.original_position()..exports.range().end]);
            for (name, index) in ["counter", "interval"].into_iter().zip(types.as_ref().global_count()..) {
                name.encode(&mut data);
                ExportKind::Global.encode(&mut data);
                index.encode(&mut data);
            }
            module.section(&RawSection { id: SectionId::Export as u8, data: &data });
        } else if let Some((id, range)) = payload.as_section() {
            module.section(&RawSection { id, data: &rewritten[range] });
        }
    }
    module.finish()
}

/// Returns the fuel that an instance of [`rewritten_with_counter`] has counted, including the unreported part.
pub(crate) fn counted(store: &mut Store<Host>, instance: Instance) -> u64 {
    let [counter, interval] = ["counter", "interval"]
        .map(|name| instance.get_global(&mut *store, name).expect("it is exported").get(&mut *store).unwrap_i64());
    store.data().meter.consumed().saturating_add_signed(interval - counter)
}
