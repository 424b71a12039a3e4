//! Husk's container runtime: one [`Engine`] per node, an [`Image`] per program, and a [`Container`] per running
//! instance.
//!
//! The programs, called *guests*, are WASI components (preview 2) or core modules (preview 1). They run on the engine's
//! own low-priority threads and yield after a millisecond if others are waiting. A CPU-bound guest therefore blocks
//! neither other guests nor the control plane, and [`Container::kill`] can always terminate it.
//!
//! A container's memory is accounted across all its instances. Its output goes to a bounded [`Log`], and its sockets
//! are bound to the pod's own loopback address ([`net`]).
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! use husk_engine::{ContainerConfig, Engine, EngineConfig, Image, Log};
//!
//! let engine = Engine::new(EngineConfig::default())?;
//! let image = Image::open("hello.wasm")?;
//! engine.prepare(&image).await?;
//! let log = Log::default();
//! let container = engine.start(ContainerConfig::new(image), log.clone()).await?;
//! println!("ended: {:?}", container.wait().await);
//! for line in log.lines() {
//!     println!("{}", line.text);
//! }
//! # Ok(()) }
//! ```

// Only a node uses all of the shared modules. The build for Linux checks for dead code.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

mod cache;
pub mod certificate_time;
mod compiler;
#[cfg(feature = "cross")]
mod cross;
mod image;
#[doc(hidden)]
pub mod internal;
mod metering;
#[cfg(feature = "compile")]
mod preflight;
mod release_1;
mod shortage;
pub mod task;

pub use compiler::Compiler;
#[cfg(feature = "cross")]
pub use cross::{cross_compile, cross_compile_with_husk_fuel};
#[cfg(feature = "cross")]
pub use husk_compiler::CrossCompileError;
#[cfg(feature = "compile")]
pub use husk_compiler::run_compile_worker;
pub use husk_compiler::{ENGINE_VERSION, Target, UnknownTarget};
pub use image::{Image, ImageConfig, ImageError, PrecompiledCode};
pub use metering::{FuelCounter, Metering};
#[cfg(feature = "compile")]
pub use preflight::check_support;

// Guests run only on Linux. Other systems read, check and compile modules.
cfg_if::cfg_if! {
    if #[cfg(target_os = "linux")] {
        mod account;
        mod ahead;
        mod attach;
        mod backtrace;
        mod bounds;
        mod buffers;
        mod call_hook;
        mod clocks;
        mod compat;
        mod config_store;
        mod container;
        mod context;
        mod conventions;
        mod debugging;
        mod devices;
        mod engine;
        mod exec;
        mod first_slice;
        mod fuel;
        mod guest;
        mod handles;
        mod heap;
        #[cfg_attr(not(feature = "network"), path = "http/absent.rs")]
        mod http;
        mod lifecycle;
        mod limits;
        mod log;
        mod logging;
        mod mount;
        pub mod net;
        mod outcome;
        mod owner;
        #[cfg(feature = "wasi-p3")]
        mod p3;
        mod pod;
        mod preopens;
        mod program;
        mod quota;
        mod random;
        mod remove;
        mod root;
        mod runtimes;
        mod scheduler;
        mod scratch;
        mod signal;
        mod sockets;
        mod stdio;
        mod terminal;
        mod termination_message;
        mod threads;
        mod ticker;
        mod timers;
        mod toolbox;
        mod vfs;
        mod wasi;
        mod well_known;
        mod working_dir;

        pub use account::{InUse, MemoryUse};
        pub use attach::{Attached, Detached};
        pub use bounds::Bounds;
        pub use container::{Container, ContainerConfig, StartError};
        pub use devices::{
            Adc, Change, ClaimError, EdgeError, Edges, Hardware, Kind as PeripheralKind, Output as OutputWiring, Peripheral,
            Sample, Unusable,
        };
        pub use engine::{Engine, EngineConfig, EngineError};
        pub use exec::{Exec, ExecOutput, Process, Streams};
        pub use heap::trim_heap;
        pub use log::{Follower, Line, Log, LogConfig, Stream};
        pub use mount::Mount;
        pub use owner::Owner;
        pub use pod::Pod;
        pub use quota::Quota;
        pub use remove::{remove_tree, remove_tree_in};
        pub use signal::{Delivery, UnknownSignal};
        pub use toolbox::ToolboxSource;
        #[allow(deprecated)]
        pub use compat::*;
    }
}

/// Whether this build includes a compiler. A build without one needs precompiled code or a [`Compiler`].
pub const HAS_COMPILER: bool = cfg!(feature = "compile");
