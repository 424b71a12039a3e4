//! Guests are asked at each call of the host whether they may go on: a call may take far longer than the fuel that it costs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use tokio::sync::watch;
use wasmtime::{CallHook, CallHookHandler, StoreContextMut};
use wasmtime_wasi::WasiView as _;

use crate::guest::Guest;
use crate::outcome::{Ended, Stopped};
use crate::{signal, turns};

/// Bytes that the host copies for one call beyond what the guest has. Lists may name the same bytes again and again: without a bound a
/// small guest could have the host make a hundred megabytes of them.
const COPIED_BEYOND: u64 = 1 << 20;
/// Of a big guest, as wasmtime has it.
const MOST_COPIED: u64 = 128 << 20;

/// What an instance hears when it calls the host.
pub(crate) struct Asked {
    /// The signal that ends it.
    pub(crate) stop: watch::Receiver<Option<i32>>,
    /// Its container has ended, and with it what was started in it.
    pub(crate) ended: watch::Receiver<Option<Ended>>,
    /// Fuel that it had when it was asked last, which is after each slice at the latest.
    pub(crate) fuel_left: AtomicU64,
    /// Fuel that all instances of its container have burnt.
    pub(crate) fuel_burnt: Arc<AtomicU64>,
}

#[async_trait]
impl CallHookHandler<Guest> for Asked {
    async fn handle_call_event(&self, mut store: StoreContextMut<'_, Guest>, hook: CallHook) -> wasmtime::Result<()> {
        if !matches!(hook, CallHook::CallingHost) {
            return Ok(());
        }
        turns::pause_if_long().await;
        if store.engine().get_consume_fuel() {
            let left = store.get_fuel()?;
            let burnt = self.fuel_left.swap(left, Ordering::Relaxed).saturating_sub(left);
            self.fuel_burnt.fetch_add(burnt, Ordering::Relaxed);
        }
        let Guest { handles, wasi, buffers, meter, net, .. } = store.data_mut();
        if handles.look(wasi.ctx().table)? {
            buffers.count(wasi.ctx().table, net)?;
        }
        let copied = (meter.held() + COPIED_BEYOND).min(MOST_COPIED);
        store.set_hostcall_fuel(copied as usize);
        let signal = *self.stop.borrow();
        let signal = signal.or_else(|| self.ended.borrow().is_some().then_some(signal::KILL));
        signal.map_or(Ok(()), |signal| Err(Stopped(signal).into()))
    }
}
