//! wasmtime's WASI bindings, compiled once for Husk's engine.
//!
//! The bindings are generic over the data of a store, so they are compiled in the crate that names its type, which takes
//! over a minute with optimisation. That type is defined here, and holds the engine's state as a trait object.

#![cfg(target_os = "linux")]
#![forbid(unsafe_code)]

mod guest;
mod linker;

pub use guest::{Guest, Host};
pub use linker::add_p2;
#[cfg(feature = "p3")]
pub use linker::add_p3;
