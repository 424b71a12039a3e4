//! The state that all containers of an engine share.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};

use husk_compiler::CodeConfig;
use husk_util::Interner;
use husk_util::task::spawn_blocking_on;
use tokio::runtime::Handle;

use super::compiling::Failure;
use super::debugging::Debugging;
use super::programs::{NeededModules, Slot};
use super::scratch::ScratchArea;
use super::server::Pools;
use crate::code::cache::Cache;
use crate::code::compiler::Compiler;
use crate::code::queue::Queue;
use crate::code::runtimes::Runtimes;
use crate::host::guest::Guest;
use crate::host::net::Ports;
use crate::limits::account::Account;
use crate::limits::handles::HandlePool;
use crate::limits::scheduler::CpuScheduler;
use crate::limits::threads::Threads;
use crate::spec::bounds::Bounds;
use crate::spec::metering::Metering;

/// The state behind an [`Engine`](crate::Engine).
pub(crate) struct EngineState {
    pub(crate) metering: Metering,
    /// Fuel that a guest consumes between preemption checks.
    pub(crate) slice: u64,
    pub(crate) bounds: Bounds,
    pub(crate) ports: Ports,
    pub(crate) runtimes: Arc<Runtimes<Guest>>,
    #[cfg_attr(not(feature = "network"), expect(dead_code))]
    pub(crate) pools: Pools,
    pub(crate) cache: Option<Arc<Cache>>,
    pub(crate) compiler: Option<Compiler>,
    pub(crate) code: CodeConfig,
    /// Lists the modules whose code stays in the cache although it is not loaded.
    pub(crate) needed_modules: OnceLock<NeededModules>,
    /// Modules that could not be compiled.
    pub(crate) failures: Mutex<HashMap<[u8; 32], Failure>>,
    /// The environment variables of recent containers, which replicas share.
    pub(crate) environments: Interner<Vec<(String, String)>>,
    pub(crate) compilations: Arc<Queue>,
    /// Number of compilations started.
    pub(crate) compiled: AtomicU64,
    /// Compiled programs, by the module's key.
    pub(crate) programs: Mutex<HashMap<[u8; 32], Slot>>,
    pub(crate) scratch: Arc<ScratchArea>,
    pub(crate) scheduler: CpuScheduler,
    pub(crate) handles: Arc<HandlePool>,
    pub(crate) memory: Arc<Account>,
    pub(crate) threads: Threads,
    /// Set if the engine debugs its guests.
    pub(crate) debugging: Option<Debugging>,
}

impl std::fmt::Debug for EngineState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("cache", &self.cache).finish_non_exhaustive()
    }
}

impl EngineState {
    /// Returns the table of loopback ports that guests can reach.
    pub(crate) fn ports(&self) -> &Ports {
        &self.ports
    }

    /// Returns the directory that holds containers' root directories.
    pub(crate) fn scratch(&self) -> &Arc<ScratchArea> {
        &self.scratch
    }

    /// Returns the runtime that guests run on.
    pub(crate) fn threads(&self) -> &Handle {
        self.threads.handle()
    }

    /// Runs a task on the guest threads.
    #[cfg(feature = "network")]
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> tokio::task::JoinHandle<()> {
        self.threads().spawn(Box::pin(task) as std::pin::Pin<Box<dyn Future<Output = ()> + Send>>)
    }

    /// Returns the node's memory account.
    pub(crate) fn memory(&self) -> &Arc<Account> {
        &self.memory
    }

    /// Returns the CPU scheduler for the guest threads.
    pub(crate) fn scheduler(&self) -> &CpuScheduler {
        &self.scheduler
    }

    pub(crate) async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let working = spawn_blocking_on(self.threads(), work).await;
        working.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
    }
}
