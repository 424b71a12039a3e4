//! Exclusive claims on peripherals, held from before a container's first instruction until it exits.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use husk_util::task::spawn_blocking_on;
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::cause::Cause;
use super::hardware::Hardware;
use super::peripheral::{Holder, Kind, Need, Peripheral, State};
use crate::limits::interrupt::interruptible;
use crate::spec::conventions::Warnings;

/// Timeout for a previous holder's hardware call to return, both when releasing a peripheral and when claiming it.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for opening a peripheral. A container cannot be killed while it is being created, so this prevents a hung
/// peripheral from blocking it forever.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Error returned when a peripheral cannot be claimed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("device {device}: {why}")]
pub struct ClaimError {
    /// Resource name of the peripheral.
    pub device: String,
    /// The cause and the remedy.
    pub why: String,
}

/// The peripherals that a container has claimed. Dropping this releases them in the background.
#[derive(Debug)]
pub(crate) struct Claims {
    id: u64,
    peripherals: Vec<Peripheral>,
    threads: Handle,
    is_released: AtomicBool,
    /// The container's warnings, which are distinct and bounded in number.
    warnings: Warnings,
}

impl Claims {
    /// Claims and opens peripherals.
    ///
    /// # Errors
    /// Fails if one of them is in use, or is required and unavailable, in which case none is claimed.
    pub(crate) async fn take(
        peripherals: Vec<Peripheral>,
        threads: Handle,
        warnings: Warnings,
    ) -> Result<Self, ClaimError> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let id = COUNT.fetch_add(1, Ordering::Relaxed);
        let mut claims = Self { id, peripherals: Vec::new(), threads, is_released: AtomicBool::new(false), warnings };
        for device in peripherals {
            let failed = |why: String| ClaimError { device: device.name().to_owned(), why };
            let Some(mut state) = lock(&device).await else {
                return Err(failed("a hardware call by the previous container has not returned yet".into()));
            };
            if state.holder.is_some() {
                return Err(failed("in use by another container".into()));
            }
            let opening = device.clone();
            let opened = claims.threads.spawn_blocking(move || {
                let opened = opening.ensure_open(&mut state).map(drop);
                let opened = if opening.1 == Need::Optional { Ok(()) } else { opened };
                if opened.is_ok() {
                    state.holder = Some(Holder { id, runtime: Handle::current() });
                }
                opened
            });
            // Record it before waiting, so that it is released if the open completes after the timeout.
            claims.peripherals.push(device.clone());
            let opened = timeout(OPEN_TIMEOUT, opened).await.map_err(|_| failed("open timed out".into()))?;
            opened.unwrap_or_else(|error| Err(error.to_string())).map_err(failed)?;

            for warning in device.warnings() {
                claims.warnings.add("DeviceWarning", format!("{}: {warning}", device.name()));
            }
        }
        Ok(claims)
    }

    /// Returns the full resource names of the claimed peripherals.
    pub(crate) fn names(&self) -> Vec<String> {
        self.peripherals.iter().map(|device| device.name().to_owned()).collect()
    }

    /// Returns the claimed peripheral with the given domain and label.
    fn find(&self, kind: Kind, label: &str) -> Option<Peripheral> {
        self.peripherals.iter().find(|device| device.kind() == kind && device.label() == label).cloned()
    }

    /// Returns the claimed peripheral with this index in the container's list.
    pub(super) fn get(&self, index: usize) -> Option<Peripheral> {
        self.peripherals.get(index).cloned()
    }

    /// Like [`with`](Self::with), for a function that does not block. It does not reopen the peripheral.
    pub(super) async fn inspect<T>(&self, device: &Peripheral, read: fn(&Hardware) -> T) -> Option<T> {
        let state = device.state().lock().await;
        state.hardware.as_ref().filter(|_| state.is_held_by(self.id)).map(read)
    }

    /// Runs `work` on a peripheral in a blocking thread. Returns `None` if the container has lost its claim or the
    /// peripheral is unplugged.
    pub(super) async fn with<T: Send + 'static>(
        &self,
        device: &Peripheral,
        work: impl FnOnce(&mut Hardware) -> T + Send + 'static,
    ) -> Option<T> {
        let mut state = interruptible(pin!(device.state().clone().lock_owned())).await?;
        if !state.is_held_by(self.id) {
            return None;
        }

        let device = device.clone();
        let warnings = self.warnings.clone();
        // If this future is dropped, the blocking task continues and keeps the lock.
        let working = spawn_blocking_on(&self.threads, move || {
            device.reconnect(&mut state);
            let cause = Cause::default();
            let result = cause.collect(|| state.hardware.as_mut().map(work));
            report(&warnings, &device, cause.take().or_else(|| result.is_none().then(|| device.unplugged_cause())));
            result
        });
        let result = interruptible(pin!(working)).await?;
        result.inspect_err(|error| tracing::error!(%error, "hardware call panicked or was cancelled")).ok()?
    }

    /// Releases the peripherals and puts them in their safe state. One with a call still in progress is made safe when
    /// that call returns.
    pub(crate) async fn release(&self) {
        if self.is_released.swap(true, Ordering::Relaxed) {
            return;
        }
        let releasing: Vec<_> = self.peripherals.iter().map(|device| self.spawn_release(device.clone())).collect();
        for (device, releasing) in self.peripherals.iter().zip(releasing) {
            if timeout(CALL_TIMEOUT, releasing).await.is_err() {
                let device = device.name();
                tracing::warn!(device, "hardware call still in progress; the safe state is set when it returns");
            }
        }
    }

    fn spawn_release(&self, device: Peripheral) -> tokio::task::JoinHandle<()> {
        let (id, threads) = (self.id, self.threads.clone());
        self.threads.spawn(async move {
            let state = device.state().clone().lock_owned().await;
            if state.is_held_by(id) {
                let _ = threads.spawn_blocking(move || make_safe(&device, state)).await;
            }
        })
    }
}

impl Drop for Claims {
    fn drop(&mut self) {
        if !*self.is_released.get_mut() {
            std::mem::take(&mut self.peripherals).into_iter().for_each(|device| drop(self.spawn_release(device)));
        }
    }
}

/// Makes the cause of a failed call an event of the pod.
fn report(warnings: &Warnings, device: &Peripheral, cause: Option<String>) {
    if let Some(cause) = cause {
        warnings.add("DeviceFailed", format!("{}: {cause}", device.name()));
    }
}

fn make_safe(device: &Peripheral, mut state: OwnedMutexGuard<State>) {
    device.close_if_disconnected(&mut state);
    let made = state.hardware.as_mut().map_or(Ok(()), Hardware::make_safe);
    if let Err(error) = &made {
        tracing::error!(device = device.name(), error, "a device may not be in its safe state");
    }
    if made.is_err() || !state.hardware.as_ref().is_some_and(Hardware::stays_open) {
        state.hardware = None;
    }
    state.holder = None;
}

async fn lock(device: &Peripheral) -> Option<OwnedMutexGuard<State>> {
    timeout(CALL_TIMEOUT, device.state().clone().lock_owned()).await.ok()
}

/// An instance's handle to an open peripheral.
#[derive(Clone, Debug)]
pub(super) struct Opened {
    pub(super) claims: Arc<Claims>,
    pub(super) device: Peripheral,
}

impl Opened {
    /// Looks up the claimed peripheral with the given kind and label.
    pub(super) fn find(claims: &Arc<Claims>, kind: Kind, label: &str) -> Option<Self> {
        Some(Self { claims: claims.clone(), device: claims.find(kind, label)? })
    }

    /// Reports the cause of a call that has failed outside [`with`](Self::with).
    pub(super) fn report(&self, cause: Option<String>) {
        report(&self.claims.warnings, &self.device, cause);
    }

    /// Runs `work` on the peripheral; see [`Claims::with`].
    pub(super) async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Hardware) -> T + Send + 'static,
    ) -> Option<T> {
        self.claims.with(&self.device, work).await
    }
}
