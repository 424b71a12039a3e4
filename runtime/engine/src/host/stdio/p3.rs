//! The standard streams of WASI 0.3, which use the same buffers and rate limits as those of WASI 0.2.

use std::io;

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, StreamReader};
use wasmtime_wasi::cli::WasiCliView as _;
use wasmtime_wasi::p2::bindings::cli::{stderr::Host as _, stdin::Host as _, stdout::Host as _};
use wasmtime_wasi::p3::bindings::cli::types::ErrorCode;

use crate::host::abi::WasiState;
use crate::host::p3::P3View;
use crate::host::p3::streams::{self, Input, Output};

type Store<'a, G> = StoreContextMut<'a, G>;

/// Replaces wasmtime-wasi's standard streams.
pub(crate) fn add_to_linker<G: WasiState + P3View>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    linker.instance("wasi:cli/stdin@0.3.0")?.func_wrap("read-via-stream", |mut store: Store<'_, G>, (): ()| {
        let guest = store.data_mut();
        let stream = guest.cli().get_stdin()?;
        let input = Input::take(guest, stream)?;
        Ok((streams::read(store, Ok(input), error_code)?,))
    })?;
    for (interface, is_stderr) in [("wasi:cli/stdout@0.3.0", false), ("wasi:cli/stderr@0.3.0", true)] {
        let write = move |mut store: Store<'_, G>, (data,): (StreamReader<u8>,)| {
            let guest = store.data_mut();
            let stream = if is_stderr { guest.cli().get_stderr() } else { guest.cli().get_stdout() }?;
            let output = Output::take(guest, stream)?;
            Ok((streams::write(store, data, Ok(output), error_code)?,))
        };
        linker.instance(interface)?.func_wrap("write-via-stream", write)?;
    }
    Ok(())
}

fn error_code(error: io::Error) -> ErrorCode {
    if error.kind() == io::ErrorKind::BrokenPipe { ErrorCode::Pipe } else { ErrorCode::Io }
}
