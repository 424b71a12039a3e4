//! A card on a loop device, and the mounts of its ext4 file system.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use husk_control_plane::wait_for;
use husk_test_support::hosts::check;
use husk_tests::card::{BLOCK_SIZE, Card, tool};

use crate::soak::fuse;

/// The size makes two block groups, so that the superblock has a copy as on a board.
const SIZE: u64 = 160 << 20;
pub(crate) const INODES: usize = 1024;
/// The request that empties the page cache of a block device.
const BLKFLSBUF: libc::Ioctl = 0x1261;

pub(crate) struct Disk {
    pub(crate) card: Card,
    pub(crate) mount_point: PathBuf,
    pub(crate) device: String,
    /// Keeps the loop device attached while it is not mounted.
    open: File,
    /// The current mount points, oldest first.
    mounts: Vec<CString>,
}

impl Disk {
    /// Creates an empty file system, which is not mounted yet.
    pub(crate) fn new(mount_point: PathBuf, seed: u64) -> Self {
        let image = tempfile::NamedTempFile::new_in("/dev/shm").expect("a file");
        image.as_file().set_len(SIZE).expect("a size");
        let options = format!("-q -b {BLOCK_SIZE} -m 0 -N {INODES} -J size=4 -E lazy_itable_init=0");
        output_of(tool("mkfs.ext4").args(options.split(' ')).arg(image.path()));

        let card = Card::from_image(image.path(), seed);
        fuse::mount(card.clone(), image.path());
        let device = output_of(tool("losetup").args(["--find", "--show"]).arg(image.path()));
        let open = File::open(&device).expect("a loop device");

        // The kernel defers both until the last use ends, so nothing is left behind even if the test is killed.
        output_of(tool("losetup").args(["--detach", &device]));
        unmount(&c_string(image.path()), libc::MNT_DETACH).expect("detached");
        Self { card, mount_point, device, open, mounts: Vec::new() }
    }

    /// Mounts the file system read-write.
    pub(crate) fn mount(&mut self) -> io::Result<()> {
        self.mount_at(&self.mount_point.clone(), "ext4", 0, "errors=remount-ro")
    }

    /// Mounts the file system read-only, under an overlay that keeps changes in memory.
    pub(crate) fn mount_with_overlay(&mut self) -> io::Result<()> {
        let lower = self.mount_point.with_extension("lower");
        self.mount_at(&lower, "ext4", libc::MS_RDONLY, "")
            .or_else(|_| self.mount_at(&lower, "ext4", libc::MS_RDONLY, "norecovery"))?;

        let changes = self.mount_point.with_extension("changes");
        self.mount_at(&changes, "tmpfs", 0, "mode=0755")?;
        ["upper", "work"].into_iter().try_for_each(|name| fs::create_dir(changes.join(name)))?;

        let changes = changes.display();
        let layers =
            format!("lowerdir={},upperdir={changes}/upper,workdir={changes}/work,redirect_dir=on", lower.display());
        self.mount_at(&self.mount_point.clone(), "overlay", 0, &layers)
    }

    /// Mounts an empty tmpfs in place of the file system.
    pub(crate) fn mount_memory(&mut self) {
        self.mount_at(&self.mount_point.clone(), "tmpfs", 0, "mode=0755").expect("a tmpfs");
    }

    pub(crate) fn unmount(&mut self) {
        while let Some(target) = self.mounts.last() {
            // A child process of the agent may still be exiting.
            wait_for("the unmount", || unmount(target, 0).ok());
            self.mounts.pop();
        }
    }

    /// Discards everything that the card has not flushed, and leaves the file system unmounted.
    pub(crate) fn cut_power(&mut self) {
        self.card.medium().power_off();
        self.unmount();
        self.forget_blocks();
        self.card.medium().power_on();
    }

    /// Empties the kernel's cache of the unmounted device. Linux would do that if the device were not held open.
    pub(crate) fn forget_blocks(&self) {
        // This consumes any write error, which the next program to open the device would get otherwise.
        let _ = self.open.sync_all();
        // SAFETY: The descriptor is open, and the request has no argument.
        check(unsafe { libc::ioctl(self.open.as_raw_fd(), BLKFLSBUF, 0) });
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        let root = File::open(&self.mount_point)?;
        // SAFETY: The descriptor is open, and the call takes no pointers.
        to_result(unsafe { libc::syncfs(root.as_raw_fd()) })
    }

    fn mount_at(&mut self, target: &Path, kind: &str, flags: libc::c_ulong, options: &str) -> io::Result<()> {
        fs::create_dir_all(target)?;
        let target = c_string(target);
        let [source, kind, options] = [self.device.as_str(), kind, options].map(c_string);
        let flags = flags | libc::MS_NOATIME;

        // SAFETY: All strings end with NUL.
        let result =
            unsafe { libc::mount(source.as_ptr(), target.as_ptr(), kind.as_ptr(), flags, options.as_ptr().cast()) };
        to_result(result).map(|()| self.mounts.push(target))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        for target in self.mounts.iter().rev() {
            let _ = unmount(target, libc::MNT_DETACH);
        }
    }
}

/// Drops the files below a directory from the page cache, so that their next read reaches the card.
pub(crate) fn forget_files(dir: &Path) {
    for entry in dir.read_dir().into_iter().flatten().map_while(Result::ok) {
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() {
            forget_files(&entry.path());
        } else if kind.is_file()
            && let Ok(file) = File::open(entry.path())
        {
            // SAFETY: The descriptor is open, and the call takes no pointers.
            unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
        }
    }
}

fn unmount(target: &CString, flags: libc::c_int) -> io::Result<()> {
    // SAFETY: The string ends with NUL.
    to_result(unsafe { libc::umount2(target.as_ptr(), flags) })
}

fn c_string(text: impl AsRef<Path>) -> CString {
    CString::new(text.as_ref().as_os_str().as_bytes()).expect("no NUL")
}

/// Converts the return value of a system call.
pub(crate) fn to_result(value: libc::c_int) -> io::Result<()> {
    if value < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Runs a command, asserts that it succeeds and returns its trimmed output.
pub(crate) fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
