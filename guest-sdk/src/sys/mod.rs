//! Target-specific backends: component imports, core module imports, and mocks for native builds.

#[cfg(all(target_os = "wasi", target_env = "p2"))]
mod component;

#[cfg(all(target_family = "wasm", not(target_env = "p2")))]
mod core_module;

#[cfg(not(target_family = "wasm"))]
pub mod native;

pub(crate) mod signal;

use core::time::Duration;

#[cfg(all(target_os = "wasi", target_env = "p2"))]
pub(crate) use component::{exit, next, ready, wait};
#[cfg(all(target_family = "wasm", not(target_env = "p2")))]
pub(crate) use core_module::{exit, next, ready, wait};
#[cfg(not(target_family = "wasm"))]
pub(crate) use native::{exit, next, ready, wait};

#[cfg_attr(target_os = "none", path = "bare.rs")]
pub(crate) mod system;

/// Converts a timeout to the milliseconds that core module imports expect, with -1 for no timeout. Rounds up so that a
/// wait never ends early.
pub(crate) fn milliseconds(timeout: Option<Duration>) -> i64 {
    let to_millis = |time: Duration| {
        time.as_secs().saturating_mul(1000).saturating_add(time.subsec_nanos().div_ceil(1_000_000).into())
    };
    timeout.map_or(-1, |timeout| to_millis(timeout).try_into().unwrap_or(i64::MAX))
}
