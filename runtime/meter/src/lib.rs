//! Rewrites a WebAssembly module or component so that it counts its own fuel.
//!
//! The result of [`instrument`] runs on a wasmtime engine with fuel and epochs turned off, and is faster than the
//! original under either of them. It has the same imports, exports and function indices.
//!
//! # Embedding
//!
//! Each rewritten module gets a private counter and a private table whose maximum size is zero. When the counter runs
//! out, the module tries to grow the table by the fuel that it has consumed. That request reaches the store's resource
//! limiter, which can yield or trap, so a component needs no new imports. **A store without such a limiter does not
//! limit the guest at all.**
//!
//! ```
//! use husk_meter::{Meter, OutOfFuel, Step, reported_fuel};
//!
//! # async fn yield_now() {}
//! async fn table_growing(
//!     meter: &mut Meter,
//!     current: usize,
//!     desired: usize,
//!     maximum: Option<usize>,
//! ) -> Result<bool, OutOfFuel> {
//!     let Some(fuel) = reported_fuel(current, desired, maximum) else {
//!         // An ordinary table grows.
//!         return Ok(true);
//!     };
//!     if meter.charge(fuel)? == Step::Yield {
//!         yield_now().await;
//!     }
//!     Ok(false)
//! }
//! ```
//!
//! # Accuracy
//!
//! The unit is wasmtime's, and a call that returns normally is counted exactly as wasmtime counts it. The differences
//! are:
//!
//! - A module reports fuel after it has consumed it: first after 256 units, then at intervals that grow by 1/32 of the
//!   reported fuel up to [`MAX_REPORT_INTERVAL`]. The last interval of each core instance is not reported.
//! - A function pays in advance for its likely path. If an exception or a trap ends it early, that is not refunded.
//! - The initialisation of memories, tables and globals is free, and is rejected if it creates long arrays. Start
//!   functions are counted.
//! - If components may pass lists or strings to each other, each call of a `realloc` function costs one unit per byte.
//!   That replaces the count of the copying code that wasmtime generates, and also applies to data from the host.

#![forbid(unsafe_code)]

#[cfg(feature = "rewrite")]
mod charges;
#[cfg(feature = "rewrite")]
mod checks;
#[cfg(feature = "rewrite")]
mod component;
#[cfg(feature = "rewrite")]
mod decode;
#[cfg(feature = "rewrite")]
mod emit;
#[cfg(feature = "rewrite")]
mod error;
mod host;
#[cfg(feature = "rewrite")]
mod ir;
#[cfg(feature = "rewrite")]
mod layout;
#[cfg(feature = "rewrite")]
mod liveness;
#[cfg(feature = "rewrite")]
mod loops;
#[cfg(feature = "rewrite")]
mod module;
#[cfg(feature = "rewrite")]
mod origins;
#[cfg(feature = "rewrite")]
mod runtime;
#[cfg(feature = "rewrite")]
mod sections;

#[cfg(feature = "rewrite")]
use wasmparser::{Parser, WasmFeatures};

#[cfg(feature = "rewrite")]
pub use self::error::{Error, Limit};
pub use self::host::{Meter, OutOfFuel, Step, reported_fuel};
#[cfg(feature = "rewrite")]
pub use self::origins::Origins;
#[cfg(feature = "rewrite")]
pub use self::runtime::MAX_REPORT_INTERVAL;

/// Version of the rewrite, for the keys of code caches. Increment it whenever the output changes.
pub const VERSION: u32 = 1;

/// The proposals whose control flow the rewrite understands. A proposal must be reviewed before it is added, because an
/// unknown instruction is treated as straight-line code.
#[cfg(feature = "rewrite")]
const FEATURES: WasmFeatures = WasmFeatures::WASM3
    .union(WasmFeatures::WIDE_ARITHMETIC)
    .union(WasmFeatures::CUSTOM_PAGE_SIZES)
    .union(WasmFeatures::COMPONENT_MODEL)
    .union(WasmFeatures::CM_ASYNC)
    .union(WasmFeatures::CM_ASYNC_STACKFUL)
    .union(WasmFeatures::CM_MORE_ASYNC_BUILTINS)
    .union(WasmFeatures::CM_ERROR_CONTEXT);

/// Rewrites a core module or a component so that it counts its own fuel.
///
/// Apply this after every other rewrite, because code that is added later is not counted. The result needs the
/// reference types proposal, and one more table in each core module that has code.
///
/// # Errors
/// Fails if the binary is invalid or cannot be metered; see [`Error`].
#[cfg(feature = "rewrite")]
pub fn instrument(binary: &[u8]) -> Result<Vec<u8>, Error> {
    instrument_with_interval(binary, MAX_REPORT_INTERVAL)
}

/// Like [`instrument`], with another limit than [`MAX_REPORT_INTERVAL`]. The limit changes no position in the original
/// functions.
///
/// # Errors
/// Fails if the binary is invalid or cannot be metered.
#[cfg(feature = "rewrite")]
pub fn instrument_with_interval(binary: &[u8], max_interval: u32) -> Result<Vec<u8>, Error> {
    instrument_recording(binary, max_interval, &mut Origins::default())
}

#[cfg(feature = "rewrite")]
fn instrument_recording(binary: &[u8], max_interval: u32, origins: &mut Origins) -> Result<Vec<u8>, Error> {
    match Parser::is_component(binary) {
        true => component::instrument(binary, max_interval, origins),
        false => module::instrument(binary, &module::Allocators::new(), max_interval, origins),
    }
}
