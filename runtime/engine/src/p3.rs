//! WASI 0.3 and the component model's asynchronous calls. wasmtime considers both experimental.
//!
//! Support for concurrent calls slows every host call and changes the format of compiled code, so components that need
//! it run on a second wasmtime engine. The file system and the sockets of WASI 0.3 are adapters over this crate's 0.2
//! implementation (`vfs::p3` and `sockets::p3`), so that one set of checks serves both versions.

mod body_result;
pub(crate) mod http;
mod instance;
mod stdio;
pub(crate) mod streams;

use wasmtime::Store;
use wasmtime::component::Linker;
use wasmtime_wasi::p3::bindings::CommandPre;

pub(crate) use self::instance::{Held, State, limit_store, on_call};
use crate::guest::Guest;

/// Adds WASI 0.3 to a linker that has the imports of ordinary components.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    wasmtime_wasi::p3::cli::add_to_linker(linker)?;
    wasmtime_wasi::p3::clocks::add_to_linker(linker)?;
    wasmtime_wasi::p3::random::add_to_linker(linker)?;
    wasmtime_wasi_http::p3::add_to_linker(linker)?;
    body_result::add_to_linker(linker)?;
    stdio::add_to_linker(linker)?;
    crate::clocks::add_to_p3(linker)?;
    crate::vfs::p3::add_to_linker(linker)?;
    crate::sockets::p3::add_to_linker(linker)
}

/// Instantiates a command and runs it until `run` returns. Returns its exit code.
pub(crate) async fn run(command: &CommandPre<Guest>, store: &mut Store<Guest>) -> wasmtime::Result<i32> {
    let command = command.instantiate_async(&mut *store).await?;
    let result = store.run_concurrent(async |accessor| command.wasi_cli_run().call_run(accessor).await).await??;
    Ok(i32::from(result.is_err()))
}
