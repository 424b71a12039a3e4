//! Replaces `fuel.rs` in the firmware of `cargo xtask boards bench`, which measures the cost of metering.
//!
//! **This firmware never preempts a guest and enforces no fuel budget. Do not deploy it.**

use husk_mcu_wire::manifest::Manifest;
use wasmtime::{Caller, Store};

use crate::engine::instance::RegionProvider;

/// Returns whether the engine requires code that consumes fuel. The benchmark selects that by the bundle's name.
pub(crate) fn is_required(manifest: &Manifest<'_>) -> bool {
    manifest.name != "no-fuel"
}

/// Gives a store unlimited fuel, if its engine uses fuel.
pub(crate) fn limit(store: &mut Store<RegionProvider>, _: u64, _: u32) -> wasmtime::Result<()> {
    store.set_fuel(u64::MAX).or(Ok(()))
}

/// Returns the initial fuel, so that a guest is charged only for the elapsed time.
pub(crate) fn remaining(_: &Caller<'_, RegionProvider>) -> wasmtime::Result<u64> {
    Ok(u64::MAX)
}
