//! Limits on random data. wasmtime-wasi generates a whole request in one host allocation, without yielding.

use wasmtime::Caller;
use wasmtime_wasi::p2::bindings::random::random::Host as _;

use crate::host::abi::{WasiState, memory_of};
use crate::limits::scheduler;

/// Maximum number of bytes that a component may request in one call. A larger request traps.
pub(crate) const MAX_REQUEST: u64 = 1 << 20;
/// Chunk size for core modules, whose requests may have any size.
const CHUNK: usize = 16 << 10;

/// Overrides wasmtime-wasi's `random_get` (TERM-04).
pub(crate) fn add_to_modules<G: WasiState>(linker: &mut wasmtime::Linker<G>) -> wasmtime::Result<()> {
    linker.func_wrap_async(
        "wasi_snapshot_preview1",
        "random_get",
        |mut caller: Caller<'_, G>, (pointer, length): (u32, u32)| {
            Box::new(async move {
                let (memory, guest) = memory_of(&mut caller)?.data_and_store_mut(&mut caller);
                let buffer = memory.get_mut(pointer as usize..).and_then(|rest| rest.get_mut(..length as usize));
                let buffer = buffer.ok_or_else(|| wasmtime::Error::msg("random_get: buffer is out of bounds"))?;
                for chunk in buffer.chunks_mut(CHUNK) {
                    chunk.copy_from_slice(&guest.ctx().ctx.random().get_random_bytes(chunk.len() as u64)?);
                    scheduler::yield_if_quantum_expired().await;
                }
                Ok(0_i32)
            })
        },
    )?;
    Ok(())
}
