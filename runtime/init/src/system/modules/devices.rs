//! Loads the drivers for the devices that the kernel has found, by their `modalias`.

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io, thread};

use rustix::net::netlink::{KOBJECT_UEVENT, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recv, socket_with};

use crate::journal::log;
use crate::system::progress::Step;

/// The multicast group of the kernel's own events.
const KERNEL_EVENTS: u32 = 1;
/// Delay after an event, in which the other events of the same device arrive.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// Interval at which the devices are polled if there are no events.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of queued events that are discarded before a scan.
const MAX_EVENTS: usize = 10_000;

/// The aliases whose drivers have been requested.
#[derive(Default)]
pub(crate) struct Devices(Vec<String>);

impl Devices {
    /// Requests the drivers of the devices that are new since the last call. A driver may reveal further devices.
    pub(crate) fn load_drivers(&mut self) {
        let mut present: Vec<String> = Vec::new();
        for device in Self::all() {
            let alias = fs::read_to_string(device.join("modalias")).unwrap_or_default().trim_end().to_owned();
            if !alias.is_empty() && !present.contains(&alias) {
                present.push(alias);
            }
        }

        let new: Vec<_> = present.iter().filter(|alias| !self.0.contains(alias)).cloned().collect();
        if !new.is_empty() {
            super::request(&new);
        }
        self.0 = present;
    }

    /// Returns the directories of all devices on all buses, in a stable order.
    pub(crate) fn all() -> Vec<PathBuf> {
        let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut devices: Vec<_> = list("/sys/bus".into()).flat_map(|bus| list(bus.join("devices"))).collect();
        devices.sort();
        devices
    }
}

/// Starts a thread that loads the drivers of all present and later devices from the slot, after `delay`.
pub(crate) fn watch_devices(mut devices: Devices, delay: Duration) {
    thread::spawn(move || {
        thread::sleep(delay);
        let events =
            open().inspect_err(|error| log(format_args!("cannot watch for new devices: {error}; polling them")));

        loop {
            let step = Step::start("drivers");
            devices.load_drivers();
            drop(step);

            let Ok(events) = &events else {
                thread::sleep(POLL_INTERVAL);
                continue;
            };
            // The content does not matter, so neither does a lost event.
            let _ = recv(events, &mut [0_u8; 1][..], RecvFlags::empty());
            thread::sleep(SETTLE_TIME);
            (0..MAX_EVENTS).find(|_| recv(events, &mut [0_u8; 1][..], RecvFlags::DONTWAIT).is_err());
        }
    });
}

fn open() -> io::Result<OwnedFd> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(KOBJECT_UEVENT))?;
    bind(&socket, &SocketAddrNetlink::new(0, KERNEL_EVENTS))?;
    Ok(socket)
}
