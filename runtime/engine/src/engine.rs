//! The node's engine, which wires the layers below it together.

pub(crate) mod ahead;
pub(crate) mod shortage;

use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use husk_compiler::{CodeConfig, DEFAULT_STACK, address_space};
use husk_core::cpu::CpuShare;
use rustix::process::{Resource, Rlimit};

use crate::code::HAS_COMPILER;
use crate::code::cache::{Cache, StaleCode};
use crate::code::compiler::Compiler;
use crate::code::image::{Image, ImageError};
use crate::code::queue::Queue;
use crate::code::runtimes::{Compilation, Runtimes};
use crate::error::EngineError;
use crate::host::net::{Dispatch, Ports, Protocol, Published};
use crate::host::stdio::log::Log;
use crate::instance::config::ContainerConfig;
use crate::instance::container::Container;
use crate::instance::debugging::Debugging;
use crate::instance::engine_state::EngineState;
use crate::instance::options::ContainerOptions;
use crate::instance::scratch::ScratchArea;
use crate::instance::server::Pools;
use crate::instance::start_error::StartError;
use crate::limits::account::Account;
use crate::limits::handles::HandlePool;
use crate::limits::pod::Pod;
use crate::limits::scheduler::CpuScheduler;
use crate::limits::threads::Threads;
use crate::limits::ticker::Ticker;
use crate::spec::bounds::Bounds;
use crate::spec::metering::{FuelCounter, Metering, preemption};

/// Configuration of an [`Engine`]. Start from `EngineConfig::default()`.
#[derive(Clone)]
pub struct EngineConfig {
    /// Directory for compiled code, which must be private to the current user. If `None`, code is kept in memory only.
    /// An unusable directory yields [`EngineError::Cache`], so that callers can retry without one.
    pub cache_dir: Option<PathBuf>,
    /// Maximum size of the code cache, in bytes. The least recently used code is evicted first. The newest entry and
    /// the code in use are always kept, whatever their size.
    pub cache_bytes: u64,
    /// Directory for containers' root directories. If `None`, one is created in the system's temporary directory.
    pub scratch_dir: Option<PathBuf>,
    /// Delay after startup before scratch directories left by earlier engines are removed. Unless it is zero,
    /// the engine also keeps the unchanged root directories of exited containers, for reuse.
    pub leftovers_after: Duration,
    /// Number of threads that run guests.
    pub workers: usize,
    /// Settings for compiling in child processes. If `None`, a build with a compiler compiles in this process, without
    /// resource limits, and any other build runs only precompiled code.
    pub compiler: Option<Compiler>,
    /// Maximum number of concurrent compilations. Each needs several times the module's size in memory. Under a kubelet,
    /// the compilation for a pod of a higher priority does not wait for these.
    pub compilers: usize,
    /// How guests are preempted.
    pub metering: Metering,
    /// Fuel (about one unit per Wasm instruction) that a guest consumes between preemption checks. With
    /// [`FuelCounter::Husk`], a guest that has run for a while is checked at most once per 200,000 units, or
    /// 1,000,000 on x86-64.
    pub slice: u64,
    /// Per-container limits on resources that a pod spec cannot limit.
    pub bounds: Bounds,
    /// Address space reserved per linear memory. `None` selects wasmtime's default, 4 GiB on 64-bit systems, which lets
    /// compiled code omit bounds checks, or 128 MiB on RISC-V and where address space is scarce.
    pub memory_reservation: Option<u64>,
    /// Stack size for a guest's own frames, in bytes. Deeper recursion traps with a stack overflow.
    pub stack: usize,
    /// The counter that is used under [`Metering::Fuel`].
    pub fuel_counter: FuelCounter,
    /// The debugging aids. They parse DWARF without limits, so they are only for modules that the user trusts.
    pub debugging: Option<Debugging>,
}

impl Default for EngineConfig {
    fn default() -> Self {
        let workers = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            cache_dir: None,
            cache_bytes: 256 << 20,
            scratch_dir: None,
            leftovers_after: Duration::ZERO,
            workers,
            compiler: None,
            compilers: workers.div_ceil(2),
            metering: Metering::Fuel,
            slice: 200_000,
            bounds: Bounds::default(),
            memory_reservation: None,
            stack: DEFAULT_STACK,
            fuel_counter: FuelCounter::default(),
            debugging: None,
        }
    }
}

impl EngineConfig {
    /// Returns the settings of the code that the engine compiles.
    fn code(&self) -> CodeConfig {
        CodeConfig {
            preemption: preemption(self.metering, self.fuel_counter),
            stack: self.stack,
            memory_reservation: self.memory_reservation.or_else(address_space::reservation_here),
        }
    }
}

/// The node's engine. Cheap to clone. Guests run for as long as any clone or [`Container`] exists.
#[derive(Clone)]
pub struct Engine(pub(crate) Arc<EngineState>);

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl Engine {
    /// Creates the engine and starts its threads. Also raises the process's soft limit on open files to the hard limit,
    /// because every directory and socket of every container uses a file descriptor.
    pub fn new(config: EngineConfig) -> Result<Self, EngineError> {
        let open_files = raise_open_files();
        let code = config.code();
        let compilation = match HAS_COMPILER || config.compiler.is_some() {
            true => Compilation::Available,
            false => Compilation::Unavailable,
        };
        let runtimes = Arc::new(Runtimes::new(code, code.memory_reservation != config.memory_reservation, compilation));
        runtimes.main_engine().map_err(|error| EngineError::Wasmtime(format!("{error:#}")))?;
        let pools = Pools::new(code);
        let cache = match &config.cache_dir {
            Some(directory) => {
                let opened = Cache::open(directory, config.cache_bytes, code.cache_key())
                    .map_err(|error| EngineError::Cache(error.to_string()))?;
                Some(Arc::new(opened))
            }
            None => None,
        };
        let scratch =
            ScratchArea::open(config.scratch_dir.as_deref(), config.leftovers_after).map_err(EngineError::Scratch)?;
        let workers = config.workers.max(1);
        let threads = Threads::start(workers).map_err(EngineError::Threads)?;
        let ticker = match config.metering {
            Metering::Fuel => None,
            Metering::Epochs => {
                let runtimes = runtimes.clone();
                let tick = move || runtimes.engines().for_each(wasmtime::Engine::increment_epoch);
                Some(Ticker::start(tick).map_err(EngineError::Threads)?)
            }
        };
        let scheduler = CpuScheduler::new(workers, threads.handle(), ticker);
        scheduler.timers().start(threads.handle()).map_err(EngineError::Threads)?;
        let memory = Arc::new(Account::for_node(None));
        Ok(Self(Arc::new(EngineState {
            metering: config.metering,
            slice: config.slice.max(1),
            bounds: config.bounds,
            ports: Ports::default(),
            runtimes,
            pools,
            cache,
            compiler: config.compiler,
            code,
            needed_modules: OnceLock::new(),
            failures: Mutex::default(),
            environments: Default::default(),
            compilations: Queue::new(config.compilers.max(1), memory.clone(), threads.handle().clone()),
            compiled: AtomicU64::new(0),
            programs: Mutex::default(),
            scratch: Arc::new(scratch),
            scheduler,
            handles: Arc::new(HandlePool::new(config.bounds.handles, open_files)),
            memory,
            threads,
            debugging: config.debugging,
        })))
    }

    /// Creates a container without running it. [`Container::start`] runs it.
    pub async fn create(&self, config: ContainerConfig, log: Log) -> Result<Container, StartError> {
        self.create_with(config, ContainerOptions::default(), log).await
    }

    /// Like [`create`](Self::create), with the connections to a kubelet.
    pub async fn create_with(
        &self,
        config: ContainerConfig,
        options: ContainerOptions,
        log: Log,
    ) -> Result<Container, StartError> {
        Container::create(self.0.clone(), config, options, log).await
    }

    /// Creates and starts a container. Returns when the guest's first instruction is about to run.
    pub async fn start(&self, config: ContainerConfig, log: Log) -> Result<Container, StartError> {
        let container = self.create(config, log).await?;
        container.start();
        Ok(container)
    }

    /// Creates a pod ([`ContainerConfig::pod`]). Its containers compete for CPU with other pods as a group, and share
    /// `memory_limit` bytes.
    pub fn pod(&self, cpu: CpuShare, memory_limit: Option<u64>) -> Pod {
        Pod::new(self.0.scheduler(), self.0.memory(), cpu, memory_limit)
    }

    /// Sets the memory limit for all containers together, in bytes (`enforceNodeAllocatable`). It applies regardless of
    /// their own limits.
    pub fn set_memory_limit(&self, limit: Option<u64>) {
        self.0.memory.set_limit(limit);
    }

    /// Returns the memory used by all containers, in bytes.
    pub fn memory_used(&self) -> u64 {
        self.0.memory.usage().used
    }

    /// Compiles all modules of an image, or loads them from the cache, and returns the first error. Containers of a
    /// prepared image start immediately; others wait for compilation.
    pub async fn prepare(&self, image: &Image) -> Result<(), ImageError> {
        self.0.prepare(image, None).await.map(drop)
    }

    /// Returns whether [`prepare`](Self::prepare) has to compile a module of the image, or wait for its compilation.
    pub async fn needs_compilation(&self, image: &Image) -> bool {
        self.0.needs_compilation(image).await
    }

    /// Kills the running compiler processes; their modules are retried later. Returns `false` if none was running.
    pub fn stop_compiling(&self) -> bool {
        self.0.compilations.cancel()
    }

    /// Returns the number of compilations since the engine started, not counting cache hits.
    pub fn compiled(&self) -> u64 {
        self.0.compiled()
    }

    /// Removes compiled code that no container uses from memory and disk, and returns the disk space freed in bytes.
    /// Blocks on disk I/O.
    pub fn forget_unused_code(&self) -> u64 {
        self.0.remove_code(StaleCode::Unused)
    }

    /// Listens on a port of the node, and hands each client to the guest that `dispatch` selects. Without `ip`, it
    /// listens on all IPv4 and IPv6 addresses. An address that the node does not have yet works as soon as it appears.
    pub fn publish(
        &self,
        protocol: Protocol,
        ip: Option<IpAddr>,
        port: u16,
        dispatch: Arc<dyn Dispatch>,
    ) -> io::Result<Published> {
        Published::bind(
            protocol,
            (ip, port),
            self.0.bounds.socket_buffer,
            self.0.ports.clone(),
            dispatch,
            self.0.threads(),
        )
    }

    /// Returns the host address of a pod's port, if a guest listens on it.
    pub fn locate(&self, protocol: Protocol, address: SocketAddrV4) -> Option<SocketAddr> {
        self.0.ports.locate(protocol, address)
    }

    /// Like [`Self::locate`], but returns `None` for a port that the guest has bound to localhost only.
    pub fn locate_exposed(&self, protocol: Protocol, address: SocketAddrV4) -> Option<SocketAddr> {
        self.0.ports.locate_exposed(protocol, address)
    }
}

/// Raises the soft limit on open files, and returns the limit in effect.
fn raise_open_files() -> u64 {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    let effective_limit = match rustix::process::setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(error) => {
            tracing::warn!("cannot raise the open file limit from {:?}: {error}", limit.current);
            limit.current
        }
    };
    // `None` means unlimited.
    effective_limit.unwrap_or(u64::MAX)
}
