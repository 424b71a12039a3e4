//! Compiles WebAssembly to the native code that `husk-engine` runs, and describes that code.
//!
//! A module passes through these steps, in a worker process or on a workstation:
//!
//! 1. Its atomic instructions are lowered to ordinary ones, and it is checked for proposals that the engine lacks.
//! 2. Its C library is patched to use the container's working directory and to poll UDP sockets correctly, and its
//!    conventions are recorded as exports.
//! 3. Its bulk instructions are split, so that they can be preempted, and its C++ names are demangled.
//! 4. `husk-meter` makes it count its own fuel.
//! 5. Cranelift generates the code.
//!
//! The worker is either `husk` itself or the program `husk-compiler`, which a board keeps in its system slot.
//!
//! This crate exists for Husk's other crates. Its items may change in any release, except for those that `husk-engine`
//! re-exports.

#![forbid(unsafe_code)]

pub mod address_space;
#[cfg(feature = "compile")]
mod atomics;
pub mod binary;
#[cfg(feature = "compile")]
mod compile;
#[cfg(feature = "compile")]
pub mod features;
pub mod job;
pub mod names;
#[cfg(feature = "wasi-p3-runtime")]
pub mod p3;
pub mod preopens;
mod settings;
#[cfg(feature = "source-lines")]
pub mod source_map;
#[cfg(feature = "compile")]
mod split;
mod target;
#[cfg(feature = "compile")]
mod udp_poll;
#[cfg(feature = "compile")]
mod worker;
pub mod working_dir;

#[cfg(feature = "compile")]
pub use atomics::lower_atomics;
#[cfg(feature = "cross")]
pub use compile::cross::{CrossCompileError, compile_for_target, cross_cache_key};
#[cfg(feature = "compile")]
pub use compile::{CannotMeter, compile_for_this_node, for_this_node};
pub use settings::{CodeConfig, DEFAULT_STACK, MAX_FRAMES, Preemption};
pub use target::{ENGINE_VERSION, Target, UnknownTarget};
#[cfg(feature = "compile")]
pub use worker::run_compile_worker;

/// The remedy for a component that needs WASI 0.3 on a node that lacks it.
pub const P3_REMEDY: &str =
    "build the component for WASI 0.2, the board's image with --wasi-p3, or husk with the feature wasi-p3";

/// Name of the added function in which an atomic instruction with a misaligned address traps.
pub const MISALIGNED_FUNCTION: &str = "misaligned atomic access";
