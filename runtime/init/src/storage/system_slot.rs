//! Access to the files of a slot. The compiler is kept there, because a file in the initramfs would always occupy RAM.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use husk_engine::internal::{COMPILER_PROGRAM, installed_compiler};
use husk_update::Slot;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::journal::log;
use crate::storage::{disks, slots};
use crate::system::progress::Step;

/// Mount point of the running slot. The symlink to the compiler in the initramfs points into it.
const RUNNING: &str = "/boot";
/// Temporary mount point of the other slot.
const OTHER: &str = "/run/other-slot";
/// The volume label of a slot, and its offset in a FAT16 file system.
const LABEL: &[u8; 11] = b"HUSK-SLOT  ";
const LABEL_OFFSET: u64 = 43;
/// Interval at which a failed mount is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Mounts the running slot if the image has a compiler. A failed mount is retried in the background.
pub(crate) fn mount_running() {
    if installed_compiler().is_none() {
        return;
    }

    let attempt = || {
        let _step = Step::start("mounting the slot");
        let device = running_device().ok_or_else(|| io::Error::other("no disk holds it"))?;
        mount_read_only(&device, RUNNING)
    };
    let Err(error) = attempt() else { return };

    log(format_args!("cannot mount the slot with the compiler: {error}; only precompiled code runs meanwhile"));
    thread::spawn(move || {
        while attempt().is_err() {
            thread::sleep(RETRY_INTERVAL);
        }
        log("mounted the slot with the compiler");
    });
}

/// Opens the compiler in the slot that is not running. Returns `None` if that system has no separate compiler.
///
/// The slot is unmounted when the file is closed, even if this process is killed, so that a later update can overwrite it.
pub(crate) fn open_compiler(slot: Slot) -> io::Result<Option<File>> {
    let device = slots::partition(slot).ok_or_else(|| io::Error::other("the card has no such partition"))?;
    // A process that was killed here has left its mount behind, with a cache of the slot's earlier content.
    let _ = unmount(OTHER, UnmountFlags::DETACH);
    mount_read_only(&device, OTHER)?;

    let opened = File::open(Path::new(OTHER).join(COMPILER_PROGRAM));
    unmount(OTHER, UnmountFlags::DETACH)?;
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// Returns the partition from which the board booted. An emulator that starts the kernel directly has a disk instead.
fn running_device() -> Option<PathBuf> {
    if let Some(slot) = slots::booted_slot() {
        return slots::partition(slot);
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
    fs::create_dir_all(mount_point)?;
    Ok(mount(device, mount_point, "vfat", MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV, None)?)
}
