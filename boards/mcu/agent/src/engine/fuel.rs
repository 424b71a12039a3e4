//! Wasmtime's fuel, which meters and preempts every guest.
//!
//! The feature `unmetered-benchmark` replaces this module with `fuel_benchmark.rs`.

use husk_mcu_wire::manifest::Manifest;
use wasmtime::{Caller, Store};

use crate::engine::instance::RegionProvider;

/// Returns whether the engine requires code that consumes fuel. It rejects code of the other kind.
pub(crate) fn is_required(_: &Manifest<'_>) -> bool {
    true
}

/// Gives a store `fuel` in total, and makes it yield after every `slice`.
pub(crate) fn limit(store: &mut Store<RegionProvider>, fuel: u64, slice: u32) -> wasmtime::Result<()> {
    store.set_fuel(fuel)?;
    store.fuel_async_yield_interval(Some(slice.into()))
}

/// Returns the fuel that remains at a host call.
pub(crate) fn remaining(caller: &Caller<'_, RegionProvider>) -> wasmtime::Result<u64> {
    caller.get_fuel()
}
