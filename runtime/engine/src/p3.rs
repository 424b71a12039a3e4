//! WASI 0.3 and the component model's asynchronous calls. wasmtime considers both experimental.
//!
//! Support for concurrent calls slows every host call and changes the format of compiled code, so components that need
//! it run on a second wasmtime engine. The file system and the sockets of WASI 0.3 are adapters over this crate's 0.2
//! implementation (`vfs::p3` and `sockets::p3`), so that one set of checks serves both versions.

mod body_result;
mod detect;
pub(crate) mod http;
mod instance;
mod stdio;
pub(crate) mod streams;

use std::sync::{Arc, OnceLock};

use wasmtime::Store;
use wasmtime::component::Linker;
use wasmtime_wasi::p3::bindings::CommandPre;

pub(crate) use self::detect::is_needed;
pub(crate) use self::instance::{Held, State, limit_store, on_call};
use crate::engine::component_linker;
use crate::guest::Guest;

/// The second engine and its linker, which are created on first use.
pub(crate) struct Runtime {
    config: wasmtime::Config,
    /// The engine, which the epoch timer shares.
    engine: Arc<OnceLock<wasmtime::Engine>>,
    linker: OnceLock<Linker<Guest>>,
}

impl Runtime {
    /// Creates the runtime for a node whose ordinary engine has this configuration.
    pub(crate) fn new(config: wasmtime::Config) -> Self {
        Self { config: with_async(config), engine: Arc::default(), linker: OnceLock::new() }
    }

    /// Returns the cell that holds the engine once it exists.
    pub(crate) fn engine_cell(&self) -> Arc<OnceLock<wasmtime::Engine>> {
        self.engine.clone()
    }

    pub(crate) fn engine(&self) -> wasmtime::Result<&wasmtime::Engine> {
        if let Some(engine) = self.engine.get() {
            return Ok(engine);
        }
        let engine = wasmtime::Engine::new(&self.config)?;
        Ok(self.engine.get_or_init(|| engine))
    }

    /// Returns the linker, which provides WASI 0.3 in addition to the imports of ordinary components.
    pub(crate) fn linker(&self) -> wasmtime::Result<&Linker<Guest>> {
        if let Some(linker) = self.linker.get() {
            return Ok(linker);
        }
        let mut linker = component_linker(self.engine()?)?;
        wasmtime_wasi::p3::cli::add_to_linker(&mut linker)?;
        wasmtime_wasi::p3::clocks::add_to_linker(&mut linker)?;
        wasmtime_wasi::p3::random::add_to_linker(&mut linker)?;
        wasmtime_wasi_http::p3::add_to_linker(&mut linker)?;
        body_result::add_to_linker(&mut linker)?;
        stdio::add_to_linker(&mut linker)?;
        crate::vfs::p3::add_to_linker(&mut linker)?;
        crate::sockets::p3::add_to_linker(&mut linker)?;
        Ok(self.linker.get_or_init(|| linker))
    }
}

/// Turns the configuration of the ordinary engine into that of the second one.
pub(crate) fn with_async(mut config: wasmtime::Config) -> wasmtime::Config {
    config.concurrency_support(true).wasm_component_model_async(true);
    config
}

/// Instantiates a command and runs it until `run` returns. Returns its exit code.
pub(crate) async fn run(command: &CommandPre<Guest>, store: &mut Store<Guest>) -> wasmtime::Result<i32> {
    let command = command.instantiate_async(&mut *store).await?;
    let result = store.run_concurrent(async |accessor| command.wasi_cli_run().call_run(accessor).await).await??;
    Ok(i32::from(result.is_err()))
}
