//! Access to the files of a slot. The compiler and most modules are kept there, because a file in the initramfs would always occupy RAM.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use husk_engine::installed_compiler;
use husk_update::{Slot, Slots as _};
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount_change, unmount};

use crate::journal::log;
use crate::settings;
use crate::storage::{card, disks, loop_device};
use crate::system::modules::{self, Devices};
use crate::system::power::Power;
use crate::system::progress::Step;
use crate::system::watchdog::Watchdog;

/// Mount point of the running slot. The symlink to the compiler in the initramfs points into it.
pub(crate) const RUNNING: &str = "/boot";
/// Temporary mount point of the other slot.
const OTHER: &str = "/run/other-slot";
/// The volume label of a slot, and its offset in a FAT16 file system.
const LABEL: &[u8; 11] = b"HUSK-SLOT  ";
const LABEL_OFFSET: u64 = 43;
/// Delay before drivers are loaded that no pod waits for.
const ON_DEMAND_DELAY: Duration = Duration::from_secs(3);
/// Interval at which a failed mount is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Mounts the running slot if the image has files there, and loads drivers from it. A failed mount is retried in the
/// background.
pub(crate) fn mount_running(watchdog: &Watchdog) {
    if installed_compiler().is_none() && card::booted_slot().is_none() {
        return;
    }

    let attempt = || {
        let _step = Step::start("mounting the slot");
        let device = running_device().ok_or_else(|| io::Error::other("no disk holds it"))?;
        mount_read_only(&device, RUNNING)
    };
    let mounted = attempt();
    if settings::is_verified() {
        require_intact(watchdog);
    }
    let Err(error) = mounted else { return load_drivers() };

    log(format_args!("cannot mount the slot with the compiler: {error}; only precompiled code runs meanwhile"));
    // The agent may have a mount namespace of its own by then.
    let _ = mount_change("/", MountPropagationFlags::SHARED);
    thread::spawn(move || {
        while attempt().is_err() {
            thread::sleep(RETRY_INTERVAL);
        }
        log("mounted the slot with the compiler");
        load_drivers();
    });
}

fn load_drivers() {
    let mut devices = Devices::default();
    modules::serve_requests();
    if !modules::has_early_drivers() {
        // The image has listed all that its pods need at boot.
        return modules::watch_devices(devices, ON_DEMAND_DELAY);
    }

    devices.load_drivers();
    modules::remove_early_drivers();
    modules::watch_devices(devices, Duration::ZERO);
}

/// Resets the board unless each file in the slot has the digest that the signed system lists. That ends a trial.
fn require_intact(watchdog: &Watchdog) {
    let listed = fs::read_to_string(settings::DIGESTS).unwrap_or_default();
    let is_intact = |(digest, name): &(&str, &str)| {
        watchdog.report_progress();
        fs::read(Path::new(RUNNING).join(name)).is_ok_and(|content| husk_images::Digest::of(&content).hex() == *digest)
    };

    if let Some((_, name)) = listed.lines().filter_map(|line| line.split_once("  ")).find(|entry| !is_intact(entry)) {
        log(format_args!("the slot's {name} is not the signed one; refusing to boot. Write a new image to the card"));
        // The loader of a released card does not fall back. The other system is committed if this happens twice.
        let _ = super::slots::open().and_then(|slots| slots.boot_once(slots.running().other()));
        thread::sleep(RETRY_INTERVAL);
        Power::Reboot.switch();
    }
}

/// Opens a file in the slot that is not running. Returns `None` if that system has no such file.
///
/// The slot is unmounted when the file is closed, even if this process is killed, so that a later update can overwrite it.
pub(crate) fn open_file(slot: Slot, name: &str) -> io::Result<Option<File>> {
    let device = card::partition(|all| Some(all.slot(slot)))
        .ok_or_else(|| io::Error::other("the card has no such partition"))?;
    // A process that was killed here has left its mount behind, with a cache of the slot's earlier content.
    let _ = unmount(OTHER, UnmountFlags::DETACH);
    mount_read_only(&device, OTHER)?;

    let opened = File::open(Path::new(OTHER).join(name));
    unmount(OTHER, UnmountFlags::DETACH)?;
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// Returns the partition from which the board booted. An emulator that starts the kernel directly has a disk instead.
fn running_device() -> Option<PathBuf> {
    if let Some(slot) = card::booted_slot() {
        return card::partition(|all| Some(all.slot(slot)));
    }

    // Anyone can plug in a USB drive, and the compiler's output runs unchecked.
    let is_internal_disk = |disk: &PathBuf| !disks::is_on_usb(disk) && disks::parent(disk).is_none();
    disks::all().into_iter().filter(is_internal_disk).find(|disk| has_slot_label(disk))
}

fn has_slot_label(disk: &Path) -> bool {
    let mut label = [0; LABEL.len()];
    File::open(disk).and_then(|disk| disk.read_exact_at(&mut label, LABEL_OFFSET)).is_ok() && label == *LABEL
}

/// A writable mount would set the file system's dirty flag, and no delta update would match the slot any more.
fn mount_read_only(device: &Path, mount_point: &str) -> io::Result<()> {
    loop_device::mount_fat(device, mount_point, MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV, c"")
}
