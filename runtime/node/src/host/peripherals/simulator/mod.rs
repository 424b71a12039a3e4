//! Drivers for peripherals that a user's script serves over a socket. docs/guide/peripherals.md has the protocol.
//!
//! The script plays the equipment. The drivers play Linux, and so they have its buffers, limits and transfer times.

mod address;
mod bus;
mod can;
mod channel;
mod gpio;
mod link;
mod monitor;
mod serial;
mod wire;

use std::sync::{Arc, Mutex, PoisonError, Weak};

use husk_engine::{Hardware, Peripheral, PeripheralKind, with_connection_check};

pub(super) use self::address::Address;
use self::link::{Link, Listener};
use super::can::CanSettings;
use super::config::PeripheralConfiguration;
use super::line::LineSettings;
use super::pin::PinSettings;

/// The script's end of one peripheral.
struct Endpoint {
    address: Address,
    name: String,
    /// The latest connection.
    current: Mutex<Weak<Link>>,
}

impl Endpoint {
    fn new(address: Address, name: &str) -> Arc<Self> {
        Arc::new(Self { address, name: name.to_owned(), current: Mutex::default() })
    }

    fn label(&self) -> &str {
        self.name.split_once('/').map_or(&self.name, |(_, label)| label)
    }

    fn connect(&self, listener: Option<Arc<dyn Listener>>) -> Result<Arc<Link>, String> {
        let link = Arc::new(Link::open(&self.address, &self.name, listener)?);
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(&link);
        Ok(link)
    }

    fn is_connected(&self) -> bool {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner).upgrade();
        current.is_some_and(|link| !link.is_closed())
    }

    /// Checks that the script serves the peripheral, without giving it a second connection.
    fn check(&self) -> Result<(), String> {
        if self.is_connected() { Ok(()) } else { self.connect(Some(Arc::new(link::Discard))).map(drop) }
    }

    /// Returns the function that opens the peripheral. Its driver counts as unplugged once the connection has ended.
    fn opener(self: &Arc<Self>, open: Box<Open>) -> impl Fn() -> Result<Hardware, String> + Send + Sync + use<> {
        let endpoint = self.clone();
        move || {
            let hardware = open(&endpoint)?;
            let endpoint = endpoint.clone();
            Ok(with_connection_check(hardware, move || endpoint.is_connected()))
        }
    }
}

type Open = dyn Fn(&Endpoint) -> Result<Hardware, String> + Send + Sync;

/// Creates a simulated peripheral other than a CAN bus.
pub(super) fn peripheral(
    address: Address,
    name: &str,
    configuration: &PeripheralConfiguration,
    line: LineSettings,
    pin: PinSettings,
) -> Peripheral {
    let endpoint = Endpoint::new(address, name);
    let owned = configuration.clone();
    let open = endpoint.opener(Box::new(move |endpoint| match &owned {
        PeripheralConfiguration::Gpio(wiring) => gpio::open(endpoint, wiring, &pin),
        PeripheralConfiguration::I2c(bus) => bus::open_i2c(endpoint, bus),
        PeripheralConfiguration::Spi(chip) => bus::open_spi(endpoint, chip),
        PeripheralConfiguration::Pwm(output) => channel::open_pwm(endpoint, output),
        PeripheralConfiguration::Adc(_) => channel::open_adc(endpoint),
        PeripheralConfiguration::Serial(port) => serial::open(endpoint, port.baud_rate, &line),
    }));

    let label = endpoint.label().to_owned();
    match configuration {
        PeripheralConfiguration::Serial(port) => {
            let check = move || endpoint.check();
            Peripheral::with_probe(PeripheralKind::Serial, &label, open, check).with_baud_rate(port.baud_rate)
        }
        other => Peripheral::new(other.kind(), &label, open),
    }
    .simulated()
}

/// Creates a simulated CAN bus.
pub(super) fn can_peripheral(address: Address, name: &str, settings: CanSettings) -> Peripheral {
    let endpoint = Endpoint::new(address, name);
    let open = endpoint.opener(Box::new(move |endpoint| can::open(endpoint, &settings)));

    let label = endpoint.label().to_owned();
    Peripheral::with_probe(PeripheralKind::Can, &label, open, move || endpoint.check()).simulated()
}
