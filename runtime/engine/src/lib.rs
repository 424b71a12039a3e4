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

mod account;
mod ahead;
mod attach;
mod bounds;
mod buffers;
mod cache;
mod call_hook;
pub mod certificate_time;
mod compat;
mod compiler;
mod container;
mod context;
mod conventions;
#[cfg(feature = "cross")]
mod cross;
mod devices;
mod engine;
mod exec;
mod guest;
mod handles;
mod heap;
#[cfg_attr(not(feature = "network"), path = "http/absent.rs")]
mod http;
mod image;
#[doc(hidden)]
pub mod internal;
mod lifecycle;
mod limits;
mod log;
mod metering;
mod mount;
pub mod net;
mod outcome;
mod owner;
#[cfg(feature = "wasi-p3")]
mod p3;
mod pod;
#[cfg(feature = "compile")]
mod preflight;
mod preopens;
mod program;
mod quota;
mod random;
mod release_1;
mod remove;
mod root;
mod runtimes;
mod scheduler;
mod scratch;
mod shortage;
mod signal;
mod sockets;
mod stdio;
pub mod task;
mod terminal;
mod termination_message;
mod threads;
mod ticker;
mod toolbox;
mod vfs;
mod wasi;
mod well_known;
mod working_dir;

pub use account::{InUse, MemoryUse};
pub use attach::{Attached, Detached};
pub use bounds::Bounds;
pub use compiler::Compiler;
pub use container::{Container, ContainerConfig, StartError};
#[cfg(feature = "cross")]
pub use cross::{cross_compile, cross_compile_with_husk_fuel};
pub use devices::{
    Adc, Change, ClaimError, EdgeError, Edges, Hardware, Kind as PeripheralKind, Output as OutputWiring, Peripheral,
    Sample, Unusable,
};
pub use engine::{Engine, EngineConfig, EngineError};
pub use exec::{Exec, ExecOutput, Process, Streams};
pub use heap::trim_heap;
#[cfg(feature = "cross")]
pub use husk_compiler::CrossCompileError;
#[cfg(feature = "compile")]
pub use husk_compiler::run_compile_worker;
pub use husk_compiler::{ENGINE_VERSION, Target, UnknownTarget};
pub use image::{Image, ImageConfig, ImageError, PrecompiledCode};
pub use log::{Follower, Line, Log, LogConfig, Stream};
pub use metering::{FuelCounter, Metering};
pub use mount::Mount;
pub use owner::Owner;
pub use pod::Pod;
#[cfg(feature = "compile")]
pub use preflight::check_support;
pub use quota::Quota;
pub use remove::{remove_tree, remove_tree_in};
pub use signal::{Delivery, UnknownSignal};
pub use toolbox::ToolboxSource;

#[allow(deprecated)]
pub use compat::*;

/// Whether this build includes a compiler. A build without one needs precompiled code or a [`Compiler`].
pub const HAS_COMPILER: bool = cfg!(feature = "compile");
