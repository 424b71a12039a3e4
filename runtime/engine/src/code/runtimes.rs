//! The node's wasmtime engines and their linkers.
//!
//! Compiled code loads only into an engine with the settings that it was compiled for. A node runs several kinds of code:
//! with either fuel counter, with or without concurrent calls, and for two sizes of memory reservation. Each kind has an
//! engine, which is created when the first such code is loaded.

use std::sync::OnceLock;

use husk_compiler::CodeConfig;
use wasmtime::component;

type CreateLinker<L> = fn(&wasmtime::Engine) -> wasmtime::Result<L>;

/// Whether a node can compile a module that has no usable code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compilation {
    Available,
    Unavailable,
}

/// All engines of a node. `G` is the data of their stores.
pub(crate) struct Runtimes<G: 'static> {
    /// The engines that the node's settings select. The first is for the code that its compiler usually produces.
    selected: Vec<Runtime<G>>,
    /// The engines for modules that have no code for a selected engine, on a node without a compiler.
    last_resort: Vec<Runtime<G>>,
    compilation: Compilation,
}

/// An engine and the linkers that provide imports to its guests.
pub(crate) struct Runtime<G: 'static> {
    config: wasmtime::Config,
    engine: OnceLock<wasmtime::Engine>,
    core: OnceLock<wasmtime::Linker<G>>,
    component: OnceLock<component::Linker<G>>,
}

impl<G> Runtimes<G> {
    /// Describes the engines of a node that compiles with `code`. With `accepts_default_reservation`, it also runs code
    /// that was precompiled for wasmtime's default memory reservation.
    pub(crate) fn new(code: CodeConfig, accepts_default_reservation: bool, compilation: Compilation) -> Self {
        let variants = |code: CodeConfig| {
            let default_reservation = CodeConfig { memory_reservation: None, ..code };
            let mut configs = Vec::new();
            for code in [code].into_iter().chain(accepts_default_reservation.then_some(default_reservation)) {
                configs.push(code.to_wasmtime());
                #[cfg(feature = "wasi-p3-runtime")]
                configs.push(husk_compiler::p3::with_async(code.to_wasmtime()));
            }
            configs.into_iter().map(Runtime::new)
        };
        let last_resort = code.last_resort().filter(|_| compilation == Compilation::Unavailable);
        Self {
            selected: [code].into_iter().chain(code.fallback()).flat_map(variants).collect(),
            last_resort: last_resort.into_iter().flat_map(variants).collect(),
            compilation,
        }
    }

    /// Returns whether the node compiles modules that have no usable code.
    pub(crate) fn can_compile(&self) -> bool {
        self.compilation == Compilation::Available
    }

    /// Returns the first engine.
    pub(crate) fn main_engine(&self) -> wasmtime::Result<&wasmtime::Engine> {
        self.selected[0].engine()
    }

    /// Returns the engines that have been created.
    pub(crate) fn engines(&self) -> impl Iterator<Item = &wasmtime::Engine> {
        self.selected.iter().chain(&self.last_resort).filter_map(|runtime| runtime.engine.get())
    }

    /// Loads code into the selected engine for which it was compiled. If all reject it, returns the error of the first
    /// engine that has the code's fuel counter.
    pub(crate) fn load<T>(
        &self,
        load: impl Fn(&wasmtime::Engine) -> wasmtime::Result<T>,
    ) -> wasmtime::Result<(T, &Runtime<G>)> {
        // wasmtime has no type for this error. Its text only selects the error that is reported.
        let is_other_counter = |error: &wasmtime::Error| format!("{error:#}").contains("incompatible version");
        let mut errors = Vec::new();
        for runtime in &self.selected {
            match runtime.engine().and_then(&load) {
                Ok(code) => return Ok((code, runtime)),
                Err(error) => errors.push(error),
            }
        }
        Err(errors.swap_remove(errors.iter().position(|error| !is_other_counter(error)).unwrap_or(0)))
    }

    /// Loads code that the selected engines have rejected. Returns `None` if the node cannot run it at all.
    pub(crate) fn load_as_last_resort<T>(
        &self,
        load: impl Fn(&wasmtime::Engine) -> wasmtime::Result<T>,
    ) -> Option<(T, &Runtime<G>)> {
        self.last_resort.iter().find_map(|runtime| Some((runtime.engine().and_then(&load).ok()?, runtime)))
    }
}

impl<G> Runtime<G> {
    fn new(config: wasmtime::Config) -> Self {
        Self { config, engine: OnceLock::new(), core: OnceLock::new(), component: OnceLock::new() }
    }

    fn engine(&self) -> wasmtime::Result<&wasmtime::Engine> {
        get_or_try_init(&self.engine, || wasmtime::Engine::new(&self.config))
    }

    /// Returns the linker for core modules, which the first call creates.
    pub(crate) fn core_linker(
        &self,
        create: CreateLinker<wasmtime::Linker<G>>,
    ) -> wasmtime::Result<&wasmtime::Linker<G>> {
        get_or_try_init(&self.core, || create(self.engine()?))
    }

    /// Returns the linker for components, which the first call creates.
    pub(crate) fn component_linker(
        &self,
        create: CreateLinker<component::Linker<G>>,
    ) -> wasmtime::Result<&component::Linker<G>> {
        get_or_try_init(&self.component, || create(self.engine()?))
    }
}

/// Returns the value of a cell, creating it if needed. Concurrent callers may each create one, and all get the same.
fn get_or_try_init<T>(cell: &OnceLock<T>, create: impl FnOnce() -> wasmtime::Result<T>) -> wasmtime::Result<&T> {
    match cell.get() {
        Some(value) => Ok(value),
        None => create().map(|value| cell.get_or_init(|| value)),
    }
}
