//! Copies the running card to another disk: the system byte by byte, and the settings and the data file by file.
//!
//! The disk's partition table is erased first and written last, so an interrupted installation leaves nothing that boots.

mod blocks;
mod files;
pub(crate) mod target;

use std::ffi::CStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use husk_slots::{DiskId, NEW_DATA, Partitions, checksums, find_firmware};
use husk_util::{Durability, FileMode, Replacement};
use rustix::fs::{ext4_ioc_resize_fs, ioctl_getflags, statvfs, syncfs};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use self::target::Target;
use crate::journal::log;
use crate::paths::{DATA, PARTITION};
use crate::settings;
use crate::storage::card::Card;
use crate::storage::loop_device::LoopDevice;
use crate::storage::probe::BLOCK;
use crate::storage::{boot_disk, disks, system_slot, vault};
use crate::system::efi::boot_entry;
use crate::system::watchdog::Watchdog;

/// The directory of a slot with the blocks of an empty data partition. Each file is named after its offset.
const EMPTY_DATA: &str = "empty-data";
const MOUNT_POINT: &str = "/run/install";
/// The file on the data partition with the GUID of the disk to which the card's node has moved.
const MOVED: &str = "moved-to";
/// The same from earlier versions, which left it on both disks.
const FINISHED: &str = "install-finished";
/// Entries of the data partition that describe the old disk.
const NOT_COPIED: [&str; 4] = ["lost+found", "repairs", MOVED, FINISHED];
/// `FS_ENCRYPT_FL` of linux/fs.h.
const ENCRYPTED: u32 = 0x800;
/// The number of bytes for which the data partition has one inode.
const BYTES_PER_INODE: u64 = 8192;

/// The reason why nothing was installed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("this system has no UEFI card to copy; write card.img to the disk instead")]
    NoCard,
    #[error("an update is on trial; wait for its end")]
    OnTrial,
    #[error("the data is not usable ({0}); correct that first")]
    NoData(String),
    #[error("`{0}` is not a writable disk besides the one that has booted; choose among [{1}]")]
    NoSuchDisk(String, String),
    #[error("`{0}` may be any of [{1}]; give the serial number")]
    Ambiguous(String, String),
    #[error("{0} is too small; use a disk of at least {1} MiB")]
    TooSmall(String, u64),
    #[error("{0} has sectors of {1} bytes; format it with 512 or 4096")]
    SectorSize(String, u64),
    #[error("partition {1} of {0} holds the machine's firmware; use another disk, or move the firmware and delete it")]
    Firmware(String, u64),
    #[error("{0} already holds Husk; remove this drive, or type `install {0}` on the console to replace it")]
    Occupied(String),
    #[error("{0}")]
    Settings(String),
    #[error("the card's {0} is damaged, so nothing was erased; write the image to another drive")]
    Damaged(String),
    #[error("{0}; nothing was erased. Check both disks, and try again")]
    NotStarted(#[from] io::Error),
    #[error("{0}; the disk is erased and does not boot. Check both disks, and try again")]
    Incomplete(io::Error),
}

/// The data that the target gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Data {
    /// That of the card's node, which then belongs to the target.
    Moved,
    /// None, so that its first boot creates all keys.
    Empty,
}

/// The parts of an installation that depend on the settings partition.
pub(crate) trait Source {
    fn data(&self) -> Data;

    /// Fills the target's settings partition, which is mounted at `dir`.
    fn copy_settings(&self, dir: &Path, advance: &mut dyn FnMut(u64)) -> io::Result<()>;

    /// Keeps the card from installing the same node again. The target becomes bootable only afterwards.
    fn consume(&mut self) -> io::Result<()>;
}

/// Returns the running card and the target's future partitions, if an installation is possible.
pub(crate) fn check(target: &Target) -> Result<(Card, Partitions), Error> {
    let card = Card::find().filter(|card| card.partitions.states.is_some()).ok_or(Error::NoCard)?;
    if husk_update::is_on_trial() {
        return Err(Error::OnTrial);
    }
    if let Some(problem) = husk_node::host::storage::problem() {
        return Err(Error::NoData(problem));
    }
    if !matches!(target.sector_size, 512 | 4096) {
        return Err(Error::SectorSize(target.name.clone(), target.sector_size));
    }
    if let Some(number) = find_firmware(&File::open(target.path())?, target.size, target.sector_size)? {
        return Err(Error::Firmware(target.name.clone(), number));
    }

    let needed = NEW_DATA.end + (1 << 20) + data_usage()?.bytes * 11 / 10;
    let partitions = Partitions::for_gpt(target.size).filter(|_| target.size >= needed);
    Ok((card, partitions.ok_or_else(|| Error::TooSmall(target.name.clone(), needed.div_ceil(1 << 20)))?))
}

/// Erases the target and installs. Neither the agent nor an update may run meanwhile.
pub(crate) fn run(target: &Target, node: &mut dyn Source, watchdog: &Watchdog) -> Result<(), Error> {
    let (card, partitions) = check(target)?;
    let slot = Path::new(system_slot::RUNNING);
    let list = fs::read_to_string(slot.join(checksums::FILE)).unwrap_or_default();
    let open = |file: &str| {
        watchdog.report_progress();
        File::open(slot.join(file))
    };
    log("install: checking the system on the card");
    if let Some(file) = checksums::find_damaged(&list, open) {
        return Err(Error::Damaged(file.into()));
    }
    watchdog.report_progress();

    // On a drive that never boots again, a key that opens in any state of the firmware would not expire.
    if node.data() == Data::Moved {
        vault::recovery::end_preparation()?;
    }
    rustix::fs::sync();

    let source = File::open(&card.path)?;
    let mut extents = blocks::system(&source, &card.partitions, &partitions)?;
    // A machine that boots from USB already has its firmware, perhaps in this area of the target.
    if !disks::is_on_usb(&card.path) {
        extents.extend(blocks::vendor_loaders(&source)?);
    }
    extents.extend(blocks::empty_data(&slot.join(EMPTY_DATA), partitions.data.range.start)?);
    let settings = partitions.settings.as_ref().ok_or(Error::NoCard)?;
    extents.push(blocks::empty_settings(settings)?);

    // This fails if a partition of the target is mounted.
    let disk = File::options().read(true).write(true).custom_flags(libc::O_EXCL).open(target.path())?;
    let data = LoopDevice::attach(&disk, partitions.data.range.clone())?;
    let settings = LoopDevice::attach(&disk, settings.range.clone())?;
    let id = boot_disk::new_id()?;

    let usage = data_usage()?;
    let total = extents.iter().map(|extent| extent.length).sum::<u64>() + usage.bytes;
    let mut done = 0;
    let mut advance = |bytes: u64| {
        watchdog.report_progress();
        let [before, after] = [done, done + bytes].map(|bytes| (10 * bytes / total).min(9));
        done += bytes;
        if after > before {
            log(format_args!("install: {after}0 % of {} MiB", total >> 20));
        }
    };

    // The first boot grows the file system further.
    let size = NEW_DATA.end - NEW_DATA.start + 2 * usage.bytes.max(usage.files * BYTES_PER_INODE);
    let mut write = || {
        blocks::write(&source, &disk, &blocks::blank_tables(target.size, target.sector_size), &mut |_| ())?;
        blocks::write(&source, &disk, &extents, &mut advance)?;
        fill(&settings, "vfat", c"utf8", &mut |root| node.copy_settings(root, &mut advance))?;
        if node.data() == Data::Moved {
            let size = size.min(partitions.data.size());
            fill(&data, "ext4", c"errors=remount-ro,noinit_itable", &mut |root| copy_data(root, size, &mut advance))?;
        }
        disk.sync_all()?;

        // U-Boot usually rejects this, and searches all disks instead.
        if let Err(error) = boot_entry::register(id, &partitions.loader, target.sector_size) {
            let remedy = format!("if the disk does not boot, add one for {} in the firmware", boot_entry::LOADER);
            log(format_args!("install: cannot add a boot entry: {error}; {remedy}"));
        }

        // In this order, no power cut leaves two disks that run one node.
        node.consume()?;
        if node.data() == Data::Moved {
            Replacement::new(&Path::new(DATA).join(MOVED), FileMode::PRIVATE, Durability::New)
                .write(&id.0.to_be_bytes())?;
        }
        rustix::fs::sync();
        id.create_table(&disk, target.size, target.sector_size)
    };
    write().map_err(Error::Incomplete)
}

struct Usage {
    bytes: u64,
    files: u64,
}

fn data_usage() -> io::Result<Usage> {
    let data = statvfs(DATA)?;
    Ok(Usage { bytes: (data.f_blocks - data.f_bfree) * data.f_frsize, files: data.f_files - data.f_ffree })
}

/// Mounts a file system of the target while `copy` writes to it.
fn fill(
    device: &LoopDevice,
    kind: &str,
    options: &CStr,
    copy: &mut dyn FnMut(&Path) -> io::Result<()>,
) -> io::Result<()> {
    fs::create_dir_all(MOUNT_POINT)?;
    mount(&device.path, MOUNT_POINT, kind, MountFlags::NOSUID | MountFlags::NODEV, options)?;

    let copied = File::open(MOUNT_POINT).and_then(|file_system| {
        copy(Path::new(MOUNT_POINT))?;
        Ok(syncfs(&file_system)?)
    });
    copied.and(unmount(MOUNT_POINT, UnmountFlags::empty()).map_err(io::Error::from))
}

/// Grows the empty file system at `root` to `size` bytes, and copies the data to it.
fn copy_data(root: &Path, size: u64, advance: &mut dyn FnMut(u64)) -> io::Result<()> {
    ext4_ioc_resize_fs(File::open(root)?, size / BLOCK as u64)?;
    let to =
        if settings::is_verified() { copy_keys(root).and_then(|()| vault::encrypt_copy(root))? } else { root.into() };
    files::copy_tree(Path::new(DATA), &to, &NOT_COPIED, advance)
}

/// Copies the files beside the encrypted directory of a verified system, which hold its wrapped keys.
fn copy_keys(to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(PARTITION)? {
        let entry = entry?;
        let is_wanted = entry.file_type()?.is_file() && !NOT_COPIED.iter().any(|name| entry.file_name() == *name);

        // Anyone who has the card can link an encrypted file into this directory, and its copy would be plain.
        if is_wanted && ioctl_getflags(File::open(entry.path())?)?.bits() & ENCRYPTED == 0 {
            let mut copy = File::options().write(true).create_new(true).mode(0o600).open(to.join(entry.file_name()))?;
            io::copy(&mut File::open(entry.path())?, &mut copy)?;
        }
    }
    Ok(())
}

/// Returns whether the card's node has moved to another disk.
pub(crate) fn has_moved() -> bool {
    Path::new(DATA).join(MOVED).exists()
}

/// Returns the attached disk to which this card has been installed.
pub(crate) fn successor() -> Option<PathBuf> {
    let record = [MOVED, FINISHED].iter().find_map(|name| fs::read(Path::new(DATA).join(name)).ok())?;
    let id = DiskId(u128::from_be_bytes(record.try_into().ok()?));

    let own = Card::find()?.path;
    disks::all().into_iter().find(|disk| *disk != own && boot_disk::id(disk) == Some(id))
}
