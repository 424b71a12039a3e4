//! Loads the drivers for the devices that the kernel has found, by the `MODALIAS` in their `uevent`, as udev does.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io, thread};

use rustix::net::netlink::{KOBJECT_UEVENT, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recv, socket_with};

use super::modeswitch;
use crate::journal::log;
use crate::system::progress::Step;

const SYSFS: &str = "/sys";
/// The multicast group of the kernel's own events.
const KERNEL_EVENTS: u32 = 1;
/// Delay after an event, in which the other events of the same device arrive.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// Interval at which the devices are polled if there are no events.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of queued events that are discarded before a scan.
const MAX_EVENTS: usize = 10_000;
/// Maximum number of scans in a row. Each finds the devices that the drivers of the previous one have revealed.
const MAX_SCANS: usize = 8;

/// The devices of the last scan.
#[derive(Default)]
pub(crate) struct Devices {
    /// The names and aliases whose drivers have been requested.
    requested: Vec<String>,
    /// The modems that have been sent the commands for their network mode.
    switched: Vec<PathBuf>,
}

impl Devices {
    /// Requests the drivers of the devices that are new since the last call, and of those that these drivers reveal.
    pub(crate) fn load_drivers(&mut self) {
        for _ in 0..MAX_SCANS {
            let new = self.scan(Path::new(SYSFS));
            if new.is_empty() {
                return;
            }
            super::request(&new);
        }
    }

    /// Switches new modems, and returns the names and aliases that the previous scan has not found.
    fn scan(&mut self, sysfs: &Path) -> Vec<String> {
        let command_line = super::command_line();
        // Named modules come first, so that the owner's choice of a watchdog becomes /dev/watchdog.
        let mut present = Self { requested: super::named(), switched: Vec::new() };

        for device in Self::below(sysfs) {
            let Some(alias) = property(&device, "MODALIAS=") else { continue };
            if let Some(commands) = modeswitch::commands(&alias, &command_line) {
                if !self.switched.contains(&device) {
                    modeswitch::switch(&device, commands);
                }
                present.switched.push(device);
            } else if !present.requested.contains(&alias) {
                present.requested.push(alias);
            }
        }

        let new = present.requested.iter().filter(|alias| !self.requested.contains(alias)).cloned().collect();
        *self = present;
        new
    }

    /// Returns the directories of the devices of all buses and classes, in a stable order.
    pub(crate) fn all() -> Vec<PathBuf> {
        Self::below(Path::new(SYSFS))
    }

    fn below(sysfs: &Path) -> Vec<PathBuf> {
        let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut devices = Vec::new();
        for (kind, members) in [("bus", "devices"), ("class", "")] {
            for subsystem in list(sysfs.join(kind)) {
                devices.extend(list(subsystem.join(members)));
            }
        }

        devices.sort();
        devices
    }
}

/// Returns the rest of the line in a device's `uevent` that starts with `prefix`.
pub(super) fn property(device: &Path, prefix: &str) -> Option<String> {
    let text = fs::read(device.join("uevent")).ok()?;
    String::from_utf8_lossy(&text).lines().find_map(|line| line.strip_prefix(prefix)).map(String::from)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_come_from_uevents_of_buses_and_classes() {
        let sysfs = tempfile::tempdir().expect("a directory");
        let mut devices = Devices::default();
        devices.scan(sysfs.path());

        for (device, uevent) in [
            ("bus/mmc/devices/mmc0:0001", &b"MMC_NAME=\xff\nMODALIAS=mmc:block\n"[..]),
            ("bus/mmc/devices/mmc1:0001", b"MODALIAS=mmc:block\n"),
            ("class/dmi/id", b"MODALIAS=dmi:svnSIEMENSAG:\n"),
            ("class/tty/tty0", b"DEVNAME=tty0\n"),
        ] {
            let dir = sysfs.path().join(device);
            fs::create_dir_all(&dir).and_then(|()| fs::write(dir.join("uevent"), uevent)).expect("written");
        }

        assert_eq!(devices.scan(sysfs.path()), ["mmc:block", "dmi:svnSIEMENSAG:"]);
        assert!(devices.scan(sysfs.path()).is_empty());
    }
}
