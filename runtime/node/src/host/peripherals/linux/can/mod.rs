//! CAN buses, through SocketCAN.

mod interface;
mod netlink;
mod socket;

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use husk_engine::{Hardware, Peripheral, PeripheralKind, can, with_connection_check};

use self::interface::{History, InterfaceError};
use self::netlink::Link;
use self::socket::RawSocket;
use super::with_path;
use crate::host::peripherals::can::CanSettings;
use crate::host::peripherals::usb::Selector;

/// The directory of the network interfaces.
pub(crate) const INTERFACES: &str = "/sys/class/net";

/// Creates the peripheral for a CAN bus. Its interface is set up each time it is checked or opened.
pub(crate) fn can_peripheral(name: &str, settings: CanSettings) -> Peripheral {
    let label = name.split_once('/').map_or(name, |(_, label)| label);
    let checked = Arc::new(Bus { settings, history: Mutex::default() });
    let opened = checked.clone();
    Peripheral::with_probe(PeripheralKind::Can, label, move || opened.open(), move || checked.check())
}

/// Returns the name of a bus's network interface, with a USB selector resolved.
pub(crate) fn interface_name(settings: &CanSettings) -> Result<String, String> {
    let location = Path::new(&settings.interface);
    match Selector::parse(location).map_err(with_path(location))? {
        Some(selector) => selector.find(Path::new(INTERFACES)).map_err(with_path(location)),
        None => Ok(settings.interface.clone()),
    }
}

struct Bus {
    settings: CanSettings,
    history: Mutex<History>,
}

impl Bus {
    /// Brings the interface up, and passes its name and state to `then`. Errors are prefixed with the name.
    fn with_interface<T>(
        &self,
        then: impl FnOnce(&str, &Link, &mut History) -> Result<T, InterfaceError>,
    ) -> Result<T, String> {
        let name = interface_name(&self.settings)?;
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let link = interface::bring_up(&name, self.settings.setup(), &mut history);
        link.and_then(|link| then(&name, &link, &mut history)).map_err(|error| format!("{name}: {error}"))
    }

    fn check(&self) -> Result<(), String> {
        self.with_interface(|_, link, history| {
            socket::create().map_err(InterfaceError::Socket)?;
            history.report_bus_off(link)
        })
    }

    fn open(&self) -> Result<Hardware, String> {
        self.with_interface(|name, link, _| {
            let permissions = self.settings.permissions();
            let socket = RawSocket::open(name, link.index, &permissions.receive).map_err(InterfaceError::Socket)?;

            // An adapter that is plugged in again may get the same name, but it has a new index.
            let name = name.to_owned();
            let index = link.index;
            let is_connected = move || netlink::get(&name).is_ok_and(|link| link.index == index && link.is_up);
            Ok(with_connection_check(can::hardware(socket, permissions), is_connected))
        })
    }
}
