//! wasmtime's WASI bindings, compiled once for Husk's engine. This crate has no public API.
//!
//! The bindings are generic over the data of a store, so they are compiled in the crate that names its type, which takes
//! over a minute with optimisation. That type is defined here, and holds the engine's state as a trait object.

#![cfg(target_os = "linux")]
#![forbid(unsafe_code)]

mod guest;
mod linker;

/// Items for Husk's other crates. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::guest::{Guest, Host};
    pub use crate::linker::add_p2;
    #[cfg(feature = "p3")]
    pub use crate::linker::add_p3;
}
