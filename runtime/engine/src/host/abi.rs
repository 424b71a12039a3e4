//! Helpers for all host functions.

use wasmtime::{AsContextMut as _, Caller, Extern, Memory};
use wasmtime_wasi::WasiView;
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::p1::wasi_snapshot_preview1::WasiSnapshotPreview1 as _;
use wiggle::GuestMemory;

/// Size of a wasmtime-wasi stream's read-ahead or write buffer, in bytes.
pub(crate) const STREAM_BUFFER: u64 = 64 << 10;
pub(crate) const NOT_PERMITTED: &str = "more was written than check-write permits";

/// Store data that has a WASI context.
pub(crate) trait WasiState: WasiView + 'static {
    /// Returns the context. That of preview 1 wraps that of preview 2, so it serves both modules and components.
    fn wasi(&mut self) -> &mut WasiP1Ctx;
}

/// Returns an interface name with the version that wasmtime-wasi uses. With a different version the overrides would
/// have no effect, which the hostile guest tests detect.
pub(crate) fn interface(name: &str) -> String {
    format!("wasi:{name}@0.2.12")
}

/// Returns the exported linear memory of the calling core module.
pub(crate) fn memory_of<G: 'static>(caller: &mut Caller<'_, G>) -> wasmtime::Result<Memory> {
    let memory = caller.get_export("memory").and_then(Extern::into_memory);
    memory.ok_or_else(|| wasmtime::Error::msg("the module exports no `memory`"))
}

/// Prepares a host call as wasmtime-wasi's own wrappers do, and returns the caller's memory and state.
pub(crate) fn enter<'a, G: WasiState>(caller: &'a mut Caller<'_, G>) -> wasmtime::Result<(GuestMemory<'a>, &'a mut G)> {
    let fuel = caller.as_context_mut().hostcall_fuel();
    let (memory, guest) = memory_of(caller)?.data_and_store_mut(caller);
    guest.wasi().set_hostcall_fuel(fuel);
    Ok((GuestMemory::Unshared(memory), guest))
}

/// Returns a part of a guest's memory. An address beyond it traps.
pub(crate) fn guest_bytes(memory: &mut [u8], at: u32, length: u32) -> wasmtime::Result<&mut [u8]> {
    let bytes = memory.get_mut(at as usize..).and_then(|rest| rest.get_mut(..length as usize));
    bytes.ok_or_else(|| wasmtime::Trap::MemoryOutOfBounds.into())
}
