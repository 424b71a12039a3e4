//! Fills a disk with files, and removes them again.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::Command;

use crate::soak::disk::{Disk, INODES, to_result};
use crate::soak::schedule::Space;

/// The mode of the files, by which they are recognized even in `lost+found`.
const MODE: u32 = 0o1000;

/// Takes all that is free of a resource.
pub(crate) fn fill(disk: &Disk, space: Space) -> io::Result<()> {
    take(disk, space).or_else(|error| if error.kind() == io::ErrorKind::StorageFull { Ok(()) } else { Err(error) })
}

fn take(disk: &Disk, space: Space) -> io::Result<()> {
    let dir = disk.mount_point.join("filler");
    fs::create_dir_all(&dir)?;
    let create =
        || File::options().write(true).create_new(true).mode(MODE).open(dir.join(fastrand::u64(..).to_string()));

    if space == Space::Inodes {
        (0..INODES).try_for_each(|_| create().map(drop))?;
        panic!("the inodes did not run out");
    }

    // ext4 may commit its journal three times for a failed allocation, which would count as the agent's wear.
    // Each attempt therefore asks only for what is free, in a new file that needs no block for its extents.
    for _ in 0..4 {
        let free @ 1.. = free_bytes(disk)? else { break };
        let file = create()?;
        // SAFETY: The descriptor is open, and the call takes no pointers.
        unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, free.cast_signed()) };
    }
    Ok(())
}

/// Returns what [`fill`] has taken, durably.
pub(crate) fn free(disk: &Disk) -> io::Result<()> {
    let dirs = ["filler", "lost+found"].map(|name| disk.mount_point.join(name));
    for dir in dirs {
        let mut find = Command::new("find");
        find.arg(&dir).args(["-type", "f", "-perm", &format!("{MODE:o}"), "-delete"]);
        if dir.try_exists()? && !find.output()?.status.success() {
            return Err(io::Error::other(format!("cannot delete the files in {}", dir.display())));
        }
    }

    // Unlike `syncfs`, this fails on a file system that has stopped writing.
    disk.sync().and_then(|()| File::open(&disk.mount_point)?.sync_all())
}

fn free_bytes(disk: &Disk) -> io::Result<u64> {
    let root = File::open(&disk.mount_point)?;
    // SAFETY: All zeroes are a valid `statvfs`, and the call writes only to it.
    unsafe {
        let mut usage: libc::statvfs = std::mem::zeroed();
        to_result(libc::fstatvfs(root.as_raw_fd(), &raw mut usage))?;
        Ok(usage.f_bavail * usage.f_frsize)
    }
}
