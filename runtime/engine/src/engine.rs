//! The node's engine: the wasmtime engines, code cache and guest threads.

mod programs;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use husk_compiler::{CodeConfig, DEFAULT_STACK, address_space};
use husk_core::cpu::CpuShare;
use rustix::process::{Resource, Rlimit};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};

use self::programs::{Failure, Slot};
use crate::account::Account;
use crate::bounds::Bounds;
use crate::cache::Cache;
use crate::compiler::Compiler;
use crate::container::{Container, ContainerConfig, StartError};
use crate::debugging::Debugging;
use crate::handles::HandlePool;
use crate::http;
use crate::internal::{self, Conventions};
use crate::log::Log;
use crate::metering::{FuelCounter, Metering, preemption};
use crate::net::{Attachment, Ports};
use crate::owner::Owners;
use crate::pod::Pod;
use crate::runtimes::{Compilation, Runtimes};
use crate::scheduler::CpuScheduler;
use crate::scratch::ScratchArea;
use crate::threads::Threads;
use crate::ticker::Ticker;

/// Configuration of an [`Engine`]. Start from `EngineConfig::default()`.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// Directory for compiled code, which must be private to the current user. If `None`, code is kept in memory only.
    /// An unusable directory yields [`EngineError::Cache`], so that callers can retry without one.
    pub cache_dir: Option<PathBuf>,
    /// Maximum size of the code cache, in bytes. The least recently used code is evicted first. The newest entry is
    /// always kept, whatever its size.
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
    /// Maximum number of concurrent compilations. Each needs several times the module's size in memory.
    pub compilers: usize,
    /// How guests are preempted.
    pub metering: Metering,
    /// Fuel (about one unit per Wasm instruction) that a guest consumes between preemption checks. With
    /// [`FuelCounter::Husk`], a guest that has run for a while is checked at most once per 200,000 units.
    pub slice: u64,
    /// Per-container limits on resources that a pod spec cannot limit.
    pub bounds: Bounds,
    /// Address space reserved per linear memory. `None` selects wasmtime's default, 4 GiB on 64-bit systems, which lets
    /// compiled code omit bounds checks, or 128 MiB on RISC-V and where address space is scarce.
    pub memory_reservation: Option<u64>,
    /// Stack size for a guest's own frames, in bytes. Deeper recursion traps with a stack overflow.
    pub stack: usize,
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
        }
    }
}

impl EngineConfig {
    /// Returns the settings of the code that a node with this configuration compiles.
    pub(crate) fn code(&self, counter: FuelCounter) -> CodeConfig {
        CodeConfig {
            preemption: preemption(self.metering, counter),
            stack: self.stack,
            memory_reservation: self.memory_reservation.or_else(address_space::reservation_here),
        }
    }
}

/// Error returned when the engine cannot be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EngineError {
    /// wasmtime could not be initialised on this machine.
    #[error("wasmtime could not be set up: {0}")]
    Wasmtime(String),
    /// `cache_dir` is unusable. The engine would start without it.
    #[error("cache of compiled code: {0}")]
    Cache(String),
    /// `scratch_dir` is unusable.
    #[error("directory for containers: {0}")]
    Scratch(std::io::Error),
    /// The guest threads could not be spawned.
    #[error("threads for guests could not be started: {0}")]
    Threads(std::io::Error),
}

/// The node's engine. Cheap to clone. Guests run for as long as any clone or [`Container`] exists.
#[derive(Clone)]
pub struct Engine(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) metering: Metering,
    /// Fuel that a guest consumes between preemption checks.
    pub(crate) slice: u64,
    pub(crate) bounds: Bounds,
    ports: Ports,
    runtimes: Arc<Runtimes>,
    #[cfg_attr(not(feature = "network"), expect(dead_code))]
    pub(crate) pools: http::Pools,
    cache: Option<Arc<Cache>>,
    compiler: Option<Compiler>,
    code: CodeConfig,
    /// Cancels the running compiler processes. Each compilation subscribes to it.
    cancel_compilation: watch::Sender<()>,
    /// Modules that could not be compiled.
    failures: Mutex<HashMap<[u8; 32], Failure>>,
    /// Permits that limit concurrent compilations.
    compilers: Arc<Semaphore>,
    /// Number of compilations started.
    compiled: AtomicU64,
    /// Compiled programs, by the module's key.
    programs: Mutex<HashMap<[u8; 32], Slot>>,
    scratch: Arc<ScratchArea>,
    scheduler: CpuScheduler,
    pub(crate) handles: Arc<HandlePool>,
    memory: Arc<Account>,
    threads: Threads,
    owners: Owners,
    /// Set if the engine debugs its guests.
    pub(crate) debugging: OnceLock<Debugging>,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("cache", &self.0.cache).finish_non_exhaustive()
    }
}

impl Engine {
    /// Creates the engine and starts its threads. Also raises the process's soft limit on open files to the hard limit,
    /// because every directory and socket of every container uses a file descriptor.
    pub fn new(config: EngineConfig) -> Result<Self, EngineError> {
        Self::with_fuel_counter(config, FuelCounter::default())
    }

    /// Like [`new`](Self::new), with the counter that is used under [`Metering::Fuel`].
    pub fn with_fuel_counter(config: EngineConfig, counter: FuelCounter) -> Result<Self, EngineError> {
        let open_files = raise_open_files();
        let code = config.code(counter);
        let compilation = match crate::HAS_COMPILER || config.compiler.is_some() {
            true => Compilation::Available,
            false => Compilation::Unavailable,
        };
        let runtimes = Arc::new(Runtimes::new(code, code.memory_reservation != config.memory_reservation, compilation));
        runtimes.main_engine().map_err(|error| EngineError::Wasmtime(format!("{error:#}")))?;
        let pools = http::Pools::new(code);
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
        let threads = Threads::start(workers, || {}).map_err(EngineError::Threads)?;
        let ticker = match config.metering {
            Metering::Fuel => None,
            Metering::Epochs => Some(Ticker::start(runtimes.clone()).map_err(EngineError::Threads)?),
        };
        let scheduler = CpuScheduler::new(workers, threads.handle(), ticker);
        scheduler.timers().start(threads.handle()).map_err(EngineError::Threads)?;
        Ok(Self(Arc::new(Inner {
            metering: config.metering,
            slice: config.slice.max(1),
            bounds: config.bounds,
            ports: Ports::default(),
            runtimes,
            pools,
            cache,
            compiler: config.compiler,
            code,
            cancel_compilation: watch::Sender::new(()),
            failures: Mutex::default(),
            compilers: Arc::new(Semaphore::new(config.compilers.max(1))),
            compiled: AtomicU64::new(0),
            programs: Mutex::default(),
            scratch: Arc::new(scratch),
            scheduler,
            handles: Arc::new(HandlePool::new(config.bounds.handles, open_files)),
            memory: Arc::new(Account::for_node(None)),
            threads,
            owners: Owners::default(),
            debugging: OnceLock::new(),
        })))
    }

    /// Creates a container without running it. [`Container::start`] runs it.
    pub async fn create(&self, config: ContainerConfig, log: Log) -> Result<Container, StartError> {
        internal::create_container(self, config, None, Conventions::default(), log).await
    }

    /// Like [`create`](Self::create), for a container whose routes and names come from a [`Network`](crate::net::Network).
    pub async fn create_attached(
        &self,
        config: ContainerConfig,
        attachment: Attachment,
        log: Log,
    ) -> Result<Container, StartError> {
        Container::create(self.clone(), config, attachment, Conventions::default(), log).await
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
        Pod::new(self, cpu, memory_limit)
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

    /// Returns the table of loopback ports that guests can reach.
    pub(crate) fn ports(&self) -> &Ports {
        &self.0.ports
    }

    /// Returns the directory that holds containers' root directories.
    pub(crate) fn scratch(&self) -> &Arc<ScratchArea> {
        &self.0.scratch
    }

    /// Returns the runtime that guests run on.
    pub(crate) fn threads(&self) -> &Handle {
        self.0.threads.handle()
    }

    /// Runs a task on the guest threads.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> tokio::task::JoinHandle<()> {
        self.threads().spawn(Box::pin(task) as std::pin::Pin<Box<dyn Future<Output = ()> + Send>>)
    }

    /// Returns the node's memory account.
    pub(crate) fn memory(&self) -> &Arc<Account> {
        &self.0.memory
    }

    /// Returns the CPU scheduler for the guest threads.
    pub(crate) fn scheduler(&self) -> &CpuScheduler {
        &self.0.scheduler
    }

    /// Returns the registry of identities under which guests access files.
    pub(crate) fn owners(&self) -> &Owners {
        &self.0.owners
    }

    pub(crate) async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let working = self.threads().spawn_blocking(work).await;
        working.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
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
