//! A peripheral of the node, independent of which container claims it.

use std::fmt;
use std::sync::Arc;

use tokio::sync::Mutex;

use super::hardware::Hardware;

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
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 6] = [Self::Gpio, Self::I2c, Self::Spi, Self::Pwm, Self::Adc, Self::Serial];

    /// Returns the resource name prefix for this kind, such as `gpio.husk.dev`.
    pub fn domain(self) -> &'static str {
        match self {
            Self::Gpio => "gpio.husk.dev",
            Self::I2c => "i2c.husk.dev",
            Self::Spi => "spi.husk.dev",
            Self::Pwm => "pwm.husk.dev",
            Self::Adc => "adc.husk.dev",
            Self::Serial => "serial.husk.dev",
        }
    }

    /// Returns the kind for a resource name, or `None` if the resource is not a peripheral.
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
pub struct Peripheral(Arc<Inner>);

struct Inner {
    kind: Kind,
    name: String,
    open: Box<Open>,
    /// Health check. If `None`, the peripheral is checked by opening it.
    probe: Option<Box<Probe>>,
    state: Arc<Mutex<State>>,
}

/// A peripheral's driver and current holder. The lock on this state serialises hardware calls.
pub(super) struct State {
    pub(super) hardware: Option<Hardware>,
    /// ID of the claim that holds the peripheral.
    pub(super) holder: Option<u64>,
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
        Self::from_parts(kind, label, Box::new(open), None)
    }

    /// Like `new`, for a peripheral that has no safe state and is disturbed by being opened. [`probe`](Self::probe)
    /// calls the given check function instead of opening it.
    pub fn with_probe(
        kind: Kind,
        label: &str,
        open: impl Fn() -> Result<Hardware, String> + Send + Sync + 'static,
        probe: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        Self::from_parts(kind, label, Box::new(open), Some(Box::new(probe)))
    }

    fn from_parts(kind: Kind, label: &str, open: Box<Open>, probe: Option<Box<Probe>>) -> Self {
        let name = format!("{}/{label}", kind.domain());
        let state = Arc::new(Mutex::new(State { hardware: None, holder: None }));
        Self(Arc::new(Inner { kind, name, open, probe, state }))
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

    /// Checks that the peripheral is usable by opening it and putting it in its safe state. Does nothing while it is
    /// claimed. May block.
    pub fn probe(&self) -> Result<(), Unusable> {
        self.check_hardware().map_err(|reason| Unusable { reason })
    }

    fn check_hardware(&self) -> Result<(), String> {
        // A holder learns of failures from its own calls. A previous holder's call may also still be in progress.
        let Ok(mut state) = self.0.state.try_lock() else { return Ok(()) };
        if state.holder.is_some() {
            return Ok(());
        }
        if let Some(probe) = &self.0.probe {
            return probe();
        }
        let checked = self.ensure_open(&mut state).and_then(Hardware::make_safe);
        if checked.is_err() || !state.hardware.as_ref().is_some_and(Hardware::stays_open) {
            state.hardware = None;
        }
        checked
    }

    /// Returns the hardware, opening it if needed.
    pub(super) fn ensure_open<'a>(&self, state: &'a mut State) -> Result<&'a mut Hardware, String> {
        let hardware = match state.hardware.take() {
            Some(hardware) => hardware,
            None => (self.0.open)()?,
        };
        if hardware.kind() != self.0.kind {
            return Err(format!("opened as the wrong kind: {:?}", hardware.kind()));
        }
        Ok(state.hardware.insert(hardware))
    }

    pub(super) fn state(&self) -> &Arc<Mutex<State>> {
        &self.0.state
    }
}
