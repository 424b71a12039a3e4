//! Target-specific backends: component imports, core module imports, and mocks for native builds.

#[cfg(all(target_os = "wasi", target_env = "p2"))]
mod component;
#[cfg(all(target_os = "wasi", target_env = "p2"))]
#[path = "devices/component.rs"]
pub(crate) mod devices;

#[cfg(all(target_family = "wasm", not(target_env = "p2")))]
mod core_module;
#[cfg(all(target_family = "wasm", not(target_env = "p2")))]
#[path = "devices/core_module.rs"]
pub(crate) mod devices;

#[cfg(not(target_family = "wasm"))]
#[path = "devices/native.rs"]
pub mod devices;
#[cfg(not(target_family = "wasm"))]
pub mod native;

#[cfg(all(target_os = "wasi", target_env = "p2"))]
pub(crate) use component::{exit, next, ready, wait};
#[cfg(all(target_family = "wasm", not(target_env = "p2")))]
pub(crate) use core_module::{exit, next, ready, wait};
#[cfg(not(target_family = "wasm"))]
pub(crate) use native::{exit, next, ready, wait};

#[cfg_attr(target_os = "none", path = "bare.rs")]
pub(crate) mod system;
