//! Per-instance state: the data of its wasmtime store.

use std::sync::Arc;

use tokio::sync::watch;
use wasmtime::{Caller, Extern, Memory};
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::{WasiCtxView, WasiView};

use crate::buffers::Buffers;
use crate::devices::Claims;
use crate::handles::Lease;
use crate::http;
use crate::limits::MemoryLimiter;
use crate::net::Interface;
use crate::quota::Quotas;
use crate::signal::Pending;
use crate::timers::Timers;
use crate::vfs::Files;

/// The store data of one instance.
pub(crate) struct Guest {
    /// WASI context. The preview 1 context wraps the preview 2 one, so it serves both modules and components.
    pub(crate) wasi: WasiP1Ctx,
    /// Charge for the instance's linear memories and tables.
    pub(crate) meter: MemoryLimiter,
    /// Charges for host buffers, on the same memory account.
    pub(crate) buffers: Buffers,
    /// The instance's handle quota.
    pub(crate) handles: Lease,
    /// Pending signals.
    pub(crate) signals: Arc<Pending>,
    /// Readiness reported by the guest (`husk:lifecycle/health`).
    pub(crate) ready: watch::Sender<Option<bool>>,
    /// Peripherals claimed by the container.
    pub(crate) devices: Arc<Claims>,
    /// The container's network interface.
    pub(crate) interface: Arc<Interface>,
    /// The instance's `wasi:http` state.
    #[cfg_attr(not(feature = "network"), expect(dead_code))]
    pub(crate) http: http::State,
    /// The engine's threads, which run with the agent's credentials.
    pub(crate) threads: tokio::runtime::Handle,
    /// The engine's timers.
    pub(crate) timers: Timers,
    /// The instance's view of the container's file system.
    pub(crate) files: Files,
    /// The size limits of the directories that the instance can write to.
    pub(crate) quotas: Quotas,
    /// The instance's WASI 0.3 state.
    #[cfg(feature = "wasi-p3")]
    pub(crate) p3: crate::p3::State,
}

/// Access to an instance's state between the suspension points of a host call. A WASI 0.3 call cannot borrow the state
/// for longer, because other calls run concurrently.
pub(crate) trait WithGuest: Send {
    fn with<R>(&mut self, work: impl FnOnce(&mut Guest) -> R) -> R;
}

impl WithGuest for Guest {
    fn with<R>(&mut self, work: impl FnOnce(&mut Guest) -> R) -> R {
        work(self)
    }
}

impl WasiView for Guest {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        self.wasi.ctx()
    }
}

/// Returns the exported linear memory of the calling core module.
pub(crate) fn memory_of(caller: &mut Caller<'_, Guest>) -> wasmtime::Result<Memory> {
    let memory = caller.get_export("memory").and_then(Extern::into_memory);
    memory.ok_or_else(|| wasmtime::Error::msg("the module exports no `memory`"))
}
