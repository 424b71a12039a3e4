//! Mounts file systems through loop devices.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use husk_slots::SECTOR_SIZE;
use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater, ioctl};
use rustix::mount::{MountFlags, mount};

use crate::storage::disks;
use crate::system::modules;

const CONTROL: &str = "/dev/loop-control";
/// `LOOP_CTL_GET_FREE`, `LOOP_CONFIGURE` and `LO_FLAGS_AUTOCLEAR` of linux/loop.h.
const GET_FREE: u16 = 0x4c82;
const CONFIGURE: Opcode = 0x4c0a;
const AUTOCLEAR: u32 = 4;
/// Maximum number of free devices to try. Another thread may configure one first.
const MAX_ATTEMPTS: usize = 8;

/// `struct loop_config`.
#[derive(Default)]
#[repr(C)]
struct Config {
    file: i32,
    block_size: u32,
    status: [u64; 3],
    offset: u64,
    size_limit: u64,
    unused: [u32; 3],
    flags: u32,
    reserved: [u64; 30],
}

/// A loop device. The kernel detaches it when this value has been dropped and the device is not mounted.
pub(super) struct LoopDevice {
    pub(super) path: PathBuf,
    _open: File,
}

impl LoopDevice {
    /// Presents a byte range of a file as a device with sectors of 512 bytes. An empty range extends to the file's end.
    pub(super) fn attach(file: &File, range: Range<u64>) -> io::Result<Self> {
        if !Path::new(CONTROL).exists() {
            modules::request(&["loop".into()]);
        }
        let control = File::open(CONTROL).map_err(|_| io::Error::other("the kernel lacks CONFIG_BLK_DEV_LOOP"))?;
        let mut config = Config {
            file: file.as_raw_fd(),
            block_size: SECTOR_SIZE as u32,
            offset: range.start,
            size_limit: range.end - range.start,
            flags: AUTOCLEAR,
            ..Config::default()
        };

        for _ in 0..MAX_ATTEMPTS {
            // SAFETY: this request has no argument.
            let number = unsafe { libc::ioctl(control.as_raw_fd(), GET_FREE.into()) };
            let number = u32::try_from(number).map_err(|_| io::Error::last_os_error())?;
            let path = PathBuf::from(format!("/dev/loop{number}"));
            let device = File::options().read(true).write(true).open(&path)?;

            // SAFETY: the argument has the kernel's layout.
            let configured = unsafe { ioctl(&device, Updater::<CONFIGURE, _>::new(&mut config)) };
            if configured != Err(Errno::BUSY) {
                configured?;
                return Ok(Self { path, _open: device });
            }
        }
        Err(Errno::BUSY.into())
    }
}

/// Mounts a FAT partition of the card. Its sectors have 512 bytes on every disk, so that one update suits all, but Linux
/// mounts such a file system only on a device with sectors of that size.
pub(crate) fn mount_fat(device: &Path, mount_point: &str, flags: MountFlags, options: &CStr) -> io::Result<()> {
    fs::create_dir_all(mount_point)?;
    if !cfg!(feature = "uefi") || disks::sector_size(device) == SECTOR_SIZE {
        return Ok(mount(device, mount_point, "vfat", flags, options)?);
    }

    // sync(2) might otherwise flush the partition's cache before the loop device has written to it.
    let writable = File::options().read(true).write(true).custom_flags(libc::O_DSYNC).open(device);
    let translated = LoopDevice::attach(&writable.or_else(|_| File::open(device))?, 0..0)?;
    Ok(mount(&translated.path, mount_point, "vfat", flags, options)?)
}
