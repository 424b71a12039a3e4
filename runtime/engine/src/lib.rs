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
//! The modules are layers, and imports point down: `engine`, `instance`, `host` (everything that a guest can call),
//! `code`, `limits`, and the plain data in `error` and `spec`.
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

mod code;
#[cfg(feature = "compile")]
mod preflight;
mod spec;

pub use code::HAS_COMPILER;
pub use code::child::Child;
#[cfg(target_os = "linux")]
pub use code::child::start_launcher;
pub use code::compiler::{Compiler, can_compile, installed_compiler};
#[cfg(feature = "cross")]
pub use code::cross::CrossCompiler;
pub use code::image::{Image, ImageConfig, ImageError, PrecompiledCode};
pub use code::release_1::is_release_1_code;
pub use code::sha256::Sha256;
pub use code::translated::is_translated_code;
#[cfg(feature = "cross")]
pub use husk_compiler::CrossCompileError;
pub use husk_compiler::address_space::size as address_space_size;
pub use husk_compiler::job::PROGRAM as COMPILER_PROGRAM;
#[cfg(feature = "compile")]
pub use husk_compiler::lower_atomics;
#[cfg(feature = "compile")]
pub use husk_compiler::names::demangle;
#[cfg(feature = "compile")]
pub use husk_compiler::run_compile_worker;
pub use husk_compiler::working_dir::keep_release_1_conventions;
pub use husk_compiler::{ENGINE_VERSION, MISALIGNED_FUNCTION, Target, UnknownTarget};
#[cfg(feature = "compile")]
pub use preflight::check_support;
#[cfg(feature = "compile")]
pub use preflight::{check_runnable, exports_http_handler};
pub use spec::metering::{FuelCounter, Metering};

// Guests run only on Linux. Other systems read, check and compile modules.
cfg_if::cfg_if! {
    if #[cfg(target_os = "linux")] {
        mod engine;
        mod error;
        mod host;
        mod instance;
        mod limits;

        pub use engine::{Engine, EngineConfig};
        pub use error::EngineError;
        pub use instance::start_error::StartError;
        pub use host::net;
        pub use host::peripherals::{
            Adc, Change, ClaimError, EdgeError, Edges, Hardware, Kind as PeripheralKind, Output as OutputWiring, Peripheral,
            Sample, Unusable,
        };
        pub use host::signal::{Delivery, UnknownSignal};
        pub use host::stdio::log::{Follower, Line, Log, LogConfig, Stream};
        pub use instance::attach::{Attached, Detached};
        pub use instance::config::ContainerConfig;
        pub use instance::container::Container;
        pub use instance::exec::{Exec, ExecOutput, Process, Streams};
        pub use instance::toolbox::ToolboxSource;
        pub use limits::account::{InUse, MemoryUse};
        pub use limits::pod::Pod;
        pub use limits::quota::{DiskShare, Quota};
        pub use spec::bounds::Bounds;
        pub use spec::mount::Mount;
        pub use spec::owner::Owner;
        pub use engine::ahead::{AheadCompiler, PendingModule};
        pub use host::dialer::{Dialer, NetError};
        pub use host::fs::{DEFERRED_DIR, DeferredFile, MemoryDir};
        pub use host::mailbox::{Mailbox, Mailboxes};
        pub use host::net::grants::{Ingress, LinkAddress, UDP_ANNOTATION, UdpAccess, UdpGrant, UdpHostPort};
        pub use host::net::tls::{TlsCredentials, TlsDestination, TlsVolume};
        pub use host::peripherals::{
            Drain, can_driver as can, note_failure, note_warning, open_drain, serial_with_hang_up, with_connection_check,
        };
        pub use host::stdio::log::{RawLine, last_raw_lines, next_raw_line, raw_lines};
        pub use host::stdio::pipe::PipeReader;
        pub use host::wall_clock::report_clock_with;
        pub use instance::consumption::{Consumption, Fuel};
        pub use instance::debugging::{Debugging, Profiler};
        pub use instance::hang::StopCause;
        pub use instance::options::ContainerOptions;
        pub use instance::sizing::{Need};
        pub use limits::file_threads::FileThreads;
        pub use spec::conventions::{Conventions, InvalidOrder, Warning};
        pub use spec::privileges::{FilePrivileges, IdMap};
        pub use code::cache::StaleCode;
        pub use code::queue::Requester;
        pub use code::usage::CompilerUsage;
        pub use instance::programs::NeededModules;
        pub use limits::account::Counted;
        pub use engine::shortage::LoadedCode;
        pub use instance::observation::ReadyFlag;
    }
}
