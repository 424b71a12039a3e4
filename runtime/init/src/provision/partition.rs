//! Access to the files of the settings partition. It is mounted only briefly, and writable only for a change.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rustix::mount::{MountFlags, UnmountFlags, mount_remount, unmount};

use crate::storage::{card, loop_device};

/// The file with the addresses and the self-test.
pub(crate) const STATUS: &str = "status.txt";
const MOUNT_POINT: &str = "/run/setup";
const FLAGS: MountFlags =
    MountFlags::NOSUID.union(MountFlags::NODEV).union(MountFlags::NOEXEC).union(MountFlags::NOATIME);

/// Unmounts the partition when it is dropped.
pub(crate) struct Mount(());

impl Drop for Mount {
    fn drop(&mut self) {
        // A child that is being started may still share an open file.
        let _ = unmount(MOUNT_POINT, UnmountFlags::DETACH);
    }
}

/// Returns the block device, if the card has the partition.
pub(crate) fn device() -> Option<PathBuf> {
    card::partition(|partitions| partitions.settings.as_ref())
}

/// Mounts the partition read-only.
pub(crate) fn mount() -> io::Result<Mount> {
    let device = device().ok_or(io::ErrorKind::NotFound)?;
    fs::create_dir_all(MOUNT_POINT)?;
    loop_device::mount_fat(&device, MOUNT_POINT, FLAGS | MountFlags::RDONLY, c"shortname=lower,utf8")?;
    Ok(Mount(()))
}

pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(MOUNT_POINT).join(name)
}

pub(super) fn make_writable() -> io::Result<()> {
    Ok(mount_remount(MOUNT_POINT, FLAGS, c"")?)
}

/// Overwrites a file in place. FAT has no journal, so its tables should change as rarely as possible.
pub(crate) fn write(name: &str, text: &str) -> io::Result<()> {
    make_writable()?;
    let mut file = File::options().write(true).create(true).truncate(false).open(path(name))?;

    file.write_all(text.as_bytes())?;
    file.set_len(text.len() as u64)?;
    file.sync_all()
}
