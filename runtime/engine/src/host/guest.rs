//! Per-instance state: the data of its wasmtime store, and the part of it that each interface can reach.

use std::any::Any;
use std::sync::Arc;

pub(crate) use husk_wasi::Guest;
use husk_wasi::Host;
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::sockets::WasiSocketsCtxView;
use wasmtime_wasi::{WasiCtxView, WasiView};

use super::abi::WasiState;
use super::buffers::{Buffers, EntryKinds};
use super::clocks::ClocksView;
use super::config_store::ConfigView;
use super::dialer::{Dialer, DialerView};
use super::fs::{Files, FsState, FsView};
use super::http;
use super::lifecycle::{Lifecycle, LifecycleView, Readiness};
use super::logging::LoggingView;
use super::mailbox::{Mailbox, MailboxView};
use super::net::{Interface, Network};
use super::peripherals::{Claims, Peripherals, PeripheralsView};
use super::signal::Pending;
use super::sockets::{Sockets, SocketsView, socket_use};
use crate::limits::handles::Lease;
use crate::limits::memory::MemoryLimiter;
use crate::limits::quota::Quotas;
use crate::limits::timers::Timers;

/// The functions with which [`Buffers`] recognises the entries of a [`Guest`]'s resource table.
pub(crate) const ENTRY_KINDS: EntryKinds = EntryKinds { socket_use, http_bytes: http::held_bytes };

/// The engine's part of a [`Guest`].
pub(crate) struct State {
    /// Charge for the instance's linear memories and tables.
    pub(crate) meter: MemoryLimiter,
    /// Charges for host buffers, on the same memory account.
    pub(crate) buffers: Buffers,
    /// The instance's handle quota.
    pub(crate) handles: Lease,
    /// Pending signals.
    pub(crate) signals: Arc<Pending>,
    /// Readiness reported by the guest (`husk:lifecycle/health`).
    pub(crate) ready: Readiness,
    /// Number of earlier instances of the container in its pod.
    pub(crate) attempt: u32,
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
    /// The state that only a guest for microcontrollers has.
    pub(crate) portable: Option<Box<Portable>>,
    /// The instance's WASI 0.3 state.
    #[cfg(feature = "wasi-p3-runtime")]
    pub(crate) p3: crate::host::p3::State,
}

/// The state of a guest that also runs on microcontrollers.
pub(crate) struct Portable {
    /// The exported function that the instance runs.
    pub(crate) function: String,
    pub(crate) mailbox: Option<Mailbox>,
    pub(crate) dialer: Dialer,
}

impl Host for State {
    #[cfg(feature = "network")]
    fn http<'a>(
        &'a mut self,
        table: &'a mut wasmtime::component::ResourceTable,
    ) -> wasmtime_wasi_http::WasiHttpCtxView<'a> {
        self.http.view(table)
    }
}

/// Access to the [`State`] of a [`Guest`], whose crate does not know that type.
pub(crate) trait StateView {
    fn state(&self) -> &State;

    fn parts(&mut self) -> (&mut WasiP1Ctx, &mut State);

    fn state_mut(&mut self) -> &mut State {
        self.parts().1
    }
}

impl StateView for Guest {
    fn state(&self) -> &State {
        <dyn Any>::downcast_ref(&*self.host).expect("only `State` implements `Host`")
    }

    fn parts(&mut self) -> (&mut WasiP1Ctx, &mut State) {
        (&mut self.wasi, <dyn Any>::downcast_mut(&mut *self.host).expect("only `State` implements `Host`"))
    }
}

impl MailboxView for Guest {
    fn mailbox(&self) -> (Option<&Mailbox>, &Arc<Pending>) {
        let state = self.state();
        (state.portable.as_ref().and_then(|portable| portable.mailbox.as_ref()), &state.signals)
    }
}

impl DialerView for Guest {
    fn dialer(&mut self) -> wasmtime::Result<&mut Dialer> {
        let portable =
            self.state_mut().portable.as_mut().ok_or_else(|| wasmtime::Error::msg("the instance has no sockets"))?;
        Ok(&mut portable.dialer)
    }
}

impl WasiState for Guest {
    fn wasi(&mut self) -> &mut WasiP1Ctx {
        &mut self.wasi
    }
}

impl ClocksView for Guest {
    fn wasi_and_timers(&mut self) -> (&mut WasiP1Ctx, &Timers) {
        let (wasi, state) = self.parts();
        (wasi, &state.timers)
    }
}

impl FsView for Guest {
    fn fs(&mut self) -> FsState<'_> {
        let (wasi, state) = self.parts();
        FsState {
            wasi,
            files: &mut state.files,
            quotas: &mut state.quotas,
            buffers: &mut state.buffers,
            devices: &state.devices,
            signals: &state.signals,
            tasks: &state.threads,
            #[cfg(feature = "wasi-p3-runtime")]
            p3: &mut state.p3,
        }
    }
}

impl LifecycleView for Guest {
    fn lifecycle(&mut self) -> Lifecycle<'_> {
        let (wasi, state) = self.parts();
        Lifecycle { table: wasi.ctx().table, signals: &state.signals, ready: &state.ready }
    }
}

impl ConfigView for Guest {
    fn attempt(&self) -> u32 {
        self.state().attempt
    }
}

impl LoggingView for Guest {
    fn events(&self) -> &dyn Network {
        &*self.state().interface.network
    }
}

impl PeripheralsView for Guest {
    fn peripherals(&mut self) -> Peripherals<'_> {
        let (wasi, state) = self.parts();
        Peripherals { table: wasi.ctx().table, devices: &state.devices }
    }
}

impl SocketsView for Guest {
    fn socket_state(&mut self) -> Sockets<'_> {
        let (wasi, state) = self.parts();
        let WasiCtxView { ctx, table } = wasi.ctx();
        Sockets {
            inner: WasiSocketsCtxView { ctx: ctx.sockets(), table },
            interface: &state.interface,
            buffers: &mut state.buffers,
            handles: &mut state.handles,
            threads: &state.threads,
            #[cfg(feature = "wasi-p3-runtime")]
            p3: &mut state.p3,
        }
    }
}

#[cfg(feature = "wasi-p3-runtime")]
impl super::p3::P3View for Guest {
    fn p3(&mut self) -> (&mut super::p3::State, &mut wasmtime::component::ResourceTable) {
        let (wasi, state) = self.parts();
        (&mut state.p3, wasi.ctx().table)
    }
}
