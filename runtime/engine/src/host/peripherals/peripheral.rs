//! A peripheral of the node, independent of which container claims it.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::cause::with_warnings;
use super::hardware::Hardware;

/// Minimum time between two attempts to reopen a claimed peripheral, however often its guest calls.
const REOPEN_INTERVAL: Duration = Duration::from_millis(250);

/// Kind of a peripheral, which determines the prefix of its resource name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A digital pin.
    Gpio,
    /// An I2C bus.
    I2c,
    /// A device on an SPI bus.
    Spi,
    /// A PWM output.
    Pwm,
    /// An ADC channel.
    Adc,
    /// A serial port.
    Serial,
    /// A CAN bus. Its probe is also called while it is claimed, so that it can report a bus-off state.
    Can,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 7] = [Self::Gpio, Self::I2c, Self::Spi, Self::Pwm, Self::Adc, Self::Serial, Self::Can];

    /// Returns the resource name prefix for this kind, such as `gpio.husk.dev`.
    pub fn domain(self) -> &'static str {
        match self {
            Self::Gpio => "gpio.husk.dev",
            Self::I2c => "i2c.husk.dev",
            Self::Spi => "spi.husk.dev",
            Self::Pwm => "pwm.husk.dev",
            Self::Adc => "adc.husk.dev",
            Self::Serial => "serial.husk.dev",
            Self::Can => "can.husk.dev",
        }
    }

    /// Returns the kind for a resource name, or `None` if the resource is not a peripheral of one of these kinds.
    pub fn of_resource(name: &str) -> Option<Self> {
        let (domain, _) = name.split_once('/')?;
        Self::ALL.into_iter().find(|kind| kind.domain() == domain)
    }
}

/// Function that opens the hardware.
type Open = dyn Fn() -> Result<Hardware, String> + Send + Sync;

/// Function that checks whether the hardware is usable without opening it.
type Probe = dyn Fn() -> Result<(), String> + Send + Sync;

/// A peripheral of the node. Clones refer to the same peripheral.
#[derive(Clone)]
pub struct Peripheral(Arc<Inner>, pub(super) Need);

/// Whether a claim through a handle fails if the peripheral cannot be opened.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Need {
    Required,
    Optional,
}

struct Inner {
    kind: Kind,
    name: String,
    open: Box<Open>,
    /// Health check. If `None`, the peripheral is checked by opening it.
    probe: Option<Box<Probe>>,
    state: Arc<Mutex<State>>,
    health: std::sync::Mutex<Health>,
    baud_rate: std::sync::OnceLock<u32>,
    is_simulated: AtomicBool,
}

/// The availability of a peripheral. It has its own lock, so that it can be read during a hardware call.
#[derive(Default)]
struct Health {
    /// The error of the last attempt to open or check the peripheral.
    error: Option<String>,
    /// Whether the peripheral has been disconnected since the last probe.
    was_disconnected: bool,
    /// The warnings of the last successful attempt.
    warnings: Vec<String>,
}

/// A peripheral's driver and current holder. The lock on this state serialises hardware calls.
pub(super) struct State {
    pub(super) hardware: Option<Hardware>,
    pub(super) holder: Option<Holder>,
    last_reopen: Option<Instant>,
}

/// The claim that holds a peripheral.
pub(super) struct Holder {
    pub(super) id: u64,
    /// The runtime with which the driver registers its descriptors.
    pub(super) runtime: Handle,
}

impl State {
    pub(super) fn is_held_by(&self, id: u64) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.id == id)
    }
}

/// Error for a peripheral that cannot be used now. A retry may succeed, for example after a USB adapter is reconnected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Unusable {
    /// The error of the peripheral's driver.
    pub reason: String,
}

impl fmt::Debug for Peripheral {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Device").field(&self.0.name).finish()
    }
}

impl Peripheral {
    /// Creates a peripheral that guests open by `label`, such as `relay-1`. `open` is called on demand and may block.
    pub fn new(kind: Kind, label: &str, open: impl Fn() -> Result<Hardware, String> + Send + Sync + 'static) -> Self {
        Self::from_parts(kind, format!("{}/{label}", kind.domain()), Box::new(open), None)
    }

    /// Like `new`, for a peripheral that has no safe state and is disturbed by being opened. [`probe`](Self::probe)
    /// calls the given check function instead of opening it.
    pub fn with_probe(
        kind: Kind,
        label: &str,
        open: impl Fn() -> Result<Hardware, String> + Send + Sync + 'static,
        probe: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        Self::from_parts(kind, format!("{}/{label}", kind.domain()), Box::new(open), Some(Box::new(probe)))
    }

    fn from_parts(kind: Kind, name: String, open: Box<Open>, probe: Option<Box<Probe>>) -> Self {
        let state = Arc::new(Mutex::new(State { hardware: None, holder: None, last_reopen: None }));
        let health = Health::default().into();
        let inner =
            Inner { kind, name, open, probe, state, health, baud_rate: Default::default(), is_simulated: false.into() };
        Self(Arc::new(inner), Need::Required)
    }

    /// Returns a handle with which a container also starts while the peripheral is unplugged.
    #[must_use]
    pub fn optional(self) -> Self {
        Self(self.0, Need::Optional)
    }

    /// Records the baud rate of a serial port. Only the first call has an effect.
    #[must_use]
    pub fn with_baud_rate(self, rate: u32) -> Self {
        let _ = self.0.baud_rate.set(rate);
        self
    }

    /// Returns the baud rate of a serial port, if it has been recorded.
    pub fn baud_rate(&self) -> Option<u32> {
        self.0.baud_rate.get().copied()
    }

    /// Records that a script serves the peripheral.
    #[must_use]
    pub fn simulated(self) -> Self {
        self.0.is_simulated.store(true, Ordering::Relaxed);
        self
    }

    /// Returns whether a script serves the peripheral.
    pub fn is_simulated(&self) -> bool {
        self.0.is_simulated.load(Ordering::Relaxed)
    }

    /// Returns the kind of peripheral.
    pub fn kind(&self) -> Kind {
        self.0.kind
    }

    /// Returns the resource name, such as `gpio.husk.dev/relay-1`.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the label by which guests open it, such as `relay-1`.
    pub fn label(&self) -> &str {
        self.0.name.split_once('/').map_or("", |(_, label)| label)
    }

    /// Checks that the peripheral is usable by opening it and putting it in its safe state. A claimed one is only
    /// reopened if it was disconnected. The first check after a disconnection fails, even if that is over. May block.
    pub fn probe(&self) -> Result<(), Unusable> {
        // While a call is in progress, the last result applies.
        if let Ok(mut state) = self.0.state.try_lock() {
            if state.holder.is_some() {
                self.reconnect(&mut state);
                self.check_claimed(&state);
            } else {
                let checked = self.check_unclaimed(&mut state);
                self.health().error = checked.err();
            }
        }

        let mut health = self.health();
        let disconnected = std::mem::take(&mut health.was_disconnected)
            .then(|| "disconnected briefly; if this recurs, check its cable and power supply".to_owned());
        health.error.clone().or(disconnected).map_or(Ok(()), |reason| Err(Unusable { reason }))
    }

    /// Checks an open CAN bus, whose controller can fail while its socket stays usable.
    fn check_claimed(&self, state: &State) {
        if let Some(probe) = self.0.probe.as_ref().filter(|_| self.kind() == Kind::Can && state.hardware.is_some()) {
            let checked = probe();
            self.health().error = checked.err();
        }
    }

    fn check_unclaimed(&self, state: &mut State) -> Result<(), String> {
        if let Some(probe) = &self.0.probe {
            return self.keep_warnings(probe);
        }
        let checked = self.ensure_open(state).and_then(Hardware::make_safe);
        if checked.is_err() || !state.hardware.as_ref().is_some_and(Hardware::stays_open) {
            state.hardware = None;
        }
        checked
    }

    /// Closes the driver if its hardware has been unplugged.
    pub(super) fn close_if_disconnected(&self, state: &mut State) {
        if let Some(hardware) = state.hardware.take_if(|hardware| !hardware.is_connected()) {
            hardware.disconnect();
            self.health().was_disconnected = true;
        }
    }

    /// Replaces the driver of a claimed peripheral that has been unplugged. It has none until the hardware is back.
    pub(super) fn reconnect(&self, state: &mut State) {
        self.close_if_disconnected(state);
        if state.hardware.is_some() || state.last_reopen.is_some_and(|at| at.elapsed() < REOPEN_INTERVAL) {
            return;
        }

        let runtime = state.holder.as_ref().map(|holder| holder.runtime.clone());
        let _entered = runtime.as_ref().map(Handle::enter);
        // The next probe reports the error.
        let _ = self.ensure_open(state);
        state.last_reopen = Some(Instant::now());
    }

    /// Returns the hardware, opening it if needed.
    pub(super) fn ensure_open<'a>(&self, state: &'a mut State) -> Result<&'a mut Hardware, String> {
        self.close_if_disconnected(state);
        let opened = state.hardware.take().map_or_else(|| self.keep_warnings(&self.0.open), Ok);
        self.health().error = opened.as_ref().err().cloned();

        let hardware = opened?;
        if hardware.kind() != self.0.kind {
            return Err(format!("opened as the wrong kind: {:?}", hardware.kind()));
        }
        Ok(state.hardware.insert(hardware))
    }

    /// Opens or checks the peripheral. If that succeeds, its warnings replace the previous ones, and new ones are logged.
    fn keep_warnings<T>(&self, attempt: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        let (result, warnings) = with_warnings(attempt);
        if result.is_ok() {
            self.replace_warnings(warnings);
        }
        result
    }

    fn replace_warnings(&self, warnings: Vec<String>) {
        let mut health = self.health();
        for warning in warnings.iter().filter(|warning| !health.warnings.contains(warning)) {
            tracing::warn!("{}: {warning}", self.name());
        }
        health.warnings = warnings;
    }

    /// Returns the risks and the unconfirmed settings that the driver has reported.
    pub fn warnings(&self) -> Vec<String> {
        self.health().warnings.clone()
    }

    /// Returns the reason why a claimed peripheral has no driver.
    pub(super) fn unplugged_cause(&self) -> String {
        self.health().error.clone().unwrap_or_else(|| "disconnected".into())
    }

    fn health(&self) -> MutexGuard<'_, Health> {
        self.0.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn state(&self) -> &Arc<Mutex<State>> {
        &self.0.state
    }
}
