//! Mounts the system file systems and the data partition, and saves kernel crash logs from pstore.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::mount::{MountFlags, UnmountFlags, mount};

use crate::journal::{self, log};
use crate::paths::{DATA, PARTITION};
use crate::settings::Data;
use crate::storage::superblock::Superblock;
use crate::storage::{card, disks, grow, probe, repair, retry};
use crate::system::watchdog::Watchdog;
use crate::time::clock;

/// Maximum number of kernel crash logs to keep.
const MAX_CRASH_LOGS: usize = 10;
const CRASHES: &str = "crashes";
/// Time after which a partition is tried again if it passes the probe, but could not be mounted read-write.
const BLIND_RETRY_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The standard virtual file systems.
const SYSTEM: &[(&str, &str, &str, &str)] = &[
    // Device, mount point, type, options.
    ("proc", "/proc", "proc", ""),
    ("sysfs", "/sys", "sysfs", ""),
    ("devtmpfs", "/dev", "devtmpfs", "mode=0755"),
    ("tmpfs", "/run", "tmpfs", "mode=0755,size=16m"),
    // Secret and memory-backed volumes must not use up the space for the state of init and of updates.
    ("tmpfs", "/run/husk-memory", "tmpfs", "mode=0700,size=16m"),
    ("tmpfs", "/tmp", "tmpfs", "mode=1777,size=32m"),
];

/// Mount flags of the data partition and of its replacements.
const DATA_FLAGS: MountFlags = MountFlags::NOATIME.union(MountFlags::NOSUID).union(MountFlags::NODEV);

/// Mount point of a partition that is under an overlay.
pub(crate) const READ_ONLY_CARD: &str = "/run/card";

/// Mount point of a partition whose encrypted data cannot be opened.
pub(crate) const LOCKED_PARTITION: &str = "/run/locked";

/// Mount point of pstore, where the kernel saves its log when it crashes.
const PSTORE: &str = "/sys/fs/pstore";

/// Mounts the standard virtual file systems.
pub(crate) fn system() {
    for (device, mount_point, kind, options) in SYSTEM {
        let _ = fs::create_dir_all(mount_point);
        let flags = MountFlags::NOSUID | if *mount_point == "/dev" { MountFlags::empty() } else { MountFlags::NODEV };
        let options = std::ffi::CString::new(*options).unwrap_or_default();
        // Some kernels have already mounted devtmpfs.
        if let Err(error) = mount(*device, *mount_point, *kind, flags, &*options)
            && error != rustix::io::Errno::BUSY
        {
            log(format_args!("{mount_point}: cannot mount {kind}: {error}"));
        }
    }

    // Released images give the header's bus of a Pi 4 this name, because they number the buses of HDMI first.
    let alias = |name: &str| fs::read(Path::new("/proc/device-tree/aliases").join(name)).ok();
    if alias("i2c20").is_some_and(|path| path.starts_with(b"/soc/i2c@7ef04500")) && alias("i2c3").is_none() {
        let _ = std::os::unix::fs::symlink("i2c-1", "/dev/i2c-3");
    }
}

/// How the data directory is mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mounted {
    /// The partition is mounted read-write.
    Partition,
    /// The partition is read-only. The node keeps running from its existing contents.
    ReadOnly,
    /// A tmpfs replaces a missing partition. Its contents are lost at power-off.
    Memory,
    /// A tmpfs replaces a partition that can be neither repaired nor mounted.
    Damaged,
    /// A tmpfs replaces encrypted data that stays locked until the owner acts.
    Locked,
}

impl Mounted {
    /// Returns a problem that a reboot may fix. A card that was read-only or beyond repair at boot is left to
    /// [`retry`].
    pub(crate) fn problem(self) -> Option<&'static str> {
        match self {
            Self::Partition => journal::is_unwritable().then_some("data partition is no longer writable"),
            Self::ReadOnly | Self::Damaged | Self::Locked => None,
            Self::Memory => Some("no data partition"),
        }
    }
}

/// Mounts the data partition or a fallback, because the node must run in any case and be able to report the problem.
pub(crate) fn data(data: &Data, watchdog: &Watchdog) -> Mounted {
    let _ = fs::create_dir_all(DATA);
    let (name, kind) = (&data.device, data.file_system.as_str());
    let deadline = Instant::now() + Duration::from_secs(data.wait_seconds);
    // Another disk may have the same label, and a card with a settings partition is known to have its own data.
    let on_new_card =
        || card::partition(|all| all.settings.as_ref().map(|_| &all.data)).filter(|_| name.starts_with("LABEL="));
    let find = || on_new_card().or_else(|| disks::find(name));
    while find().is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(50));
        watchdog.report_progress();
    }

    // A damaged superblock has no label, but e2fsck can restore it from a copy.
    let device = find().or_else(|| card::partition(|all| Some(&all.data)).filter(|_| name.starts_with("LABEL=")));
    let mounted = match &device {
        Some(device) => mount_partition(device, kind, watchdog),
        None => {
            log(format_args!("{name}: no such partition"));
            Mounted::Memory
        }
    };
    repair::remove_program();
    if matches!(mounted, Mounted::Memory | Mounted::Damaged) {
        mount_memory("no data partition", "");
    }
    mounted
}

fn mount_memory(cause: &str, remedy: &str) {
    report_problem(&format!("{cause}: changes are kept in memory and will be lost at power-off{remedy}"));
    if let Err(error) = mount("tmpfs", DATA, "tmpfs", DATA_FLAGS, Some(c"mode=0755,size=50%")) {
        log(format_args!("{DATA}: cannot mount tmpfs: {error}"));
    }
}

/// Replaces a partition whose encrypted data cannot be opened, so that nothing is written to it in the clear.
pub(crate) fn replace_locked(data: Mounted, cause: &std::io::Error, remedy: &str) -> Mounted {
    if data == Mounted::Partition {
        let _ = fs::create_dir(LOCKED_PARTITION);
        let _ = rustix::mount::mount_bind(DATA, LOCKED_PARTITION);
    }
    let _ = rustix::mount::unmount(DATA, UnmountFlags::DETACH);
    mount_memory(&format!("the data is locked ({cause})"), &format!(". {remedy}"));

    if cause.kind() != std::io::ErrorKind::PermissionDenied {
        return if data == Mounted::Damaged { data } else { Mounted::Memory };
    }
    // Frequent reboots would only interrupt the person who unlocks the board.
    let earliest = Instant::now() + BLIND_RETRY_AFTER;
    retry::when(retry::STABLE_POLLS, Box::new(move || Instant::now() >= earliest));
    Mounted::Locked
}

/// Mounts a partition read-write, or else read-only.
fn mount_partition(device: &Path, kind: &str, watchdog: &Watchdog) -> Mounted {
    let writable = if kind == "ext4" && disks::attribute(device, "ro") != Some(1) {
        mount_ext4(device, watchdog)
    } else {
        mount(device, DATA, kind, DATA_FLAGS, None).map_err(|error| format!("cannot mount as {kind} ({error})"))
    };
    let Err(cause) = writable else { return Mounted::Partition };
    log(format_args!("{}: {cause}", device.display()));

    // A reboot discards the changes in memory, so it needs evidence that the card has changed. Errors that the probe
    // misses, such as those of the journal alone, may pass without any.
    if disks::attribute(device, "ro") != Some(1) {
        let earliest = Instant::now() + if probe::is_healthy(device) { BLIND_RETRY_AFTER } else { Duration::ZERO };
        let device = device.to_owned();
        retry::when(retry::STABLE_POLLS, Box::new(move || Instant::now() >= earliest && probe::is_healthy(&device)));
    }

    if mount_with_overlay(device, kind, DATA_FLAGS).is_err() {
        return Mounted::Damaged;
    }
    report_problem(&format!("{}: mounted read-only; changes will not be saved", device.display()));
    Mounted::ReadOnly
}

/// Mounts an ext4 partition read-write. Repairs it if necessary, and grows it to fill its disk.
fn mount_ext4(device: &Path, watchdog: &Watchdog) -> Result<(), String> {
    // This comes first, because the file system of a migrated card may be larger than its new partition entry.
    grow::partition(device);
    repair::mount(device, DATA_FLAGS, watchdog)?;
    if Superblock::read(device).is_some_and(|superblock| !superblock.has_journal()) {
        log(format_args!("{}: has no journal, so a power cut may lose data; replace the card", device.display()));
    }
    grow::file_system(device, watchdog);
    Ok(())
}

/// Logs why changes are not saved, and publishes it.
fn report_problem(message: &str) {
    log(message);
    journal::publish_problem(Some(message));
}

/// Mounts a read-only partition, such as a worn-out SD card, under a tmpfs overlay, because the agent cannot run
/// without writing.
fn mount_with_overlay(device: &Path, kind: &str, flags: MountFlags) -> std::io::Result<()> {
    [READ_ONLY_CARD, "/run/changes"].into_iter().try_for_each(fs::create_dir_all)?;
    let read_only = flags | MountFlags::RDONLY;
    // After a power cut the file system journal needs replaying, which also requires writes.
    mount(device, READ_ONLY_CARD, kind, read_only, None)
        .or_else(|_| mount(device, READ_ONLY_CARD, kind, read_only, c"norecovery"))?;
    mount("tmpfs", "/run/changes", "tmpfs", flags, c"mode=0755,size=50%")?;
    ["/run/changes/upper", "/run/changes/work"].into_iter().try_for_each(fs::create_dir)?;
    let layers = c"lowerdir=/run/card,upperdir=/run/changes/upper,workdir=/run/changes/work,redirect_dir=on";
    Ok(mount("overlay", DATA, "overlay", flags, layers)?)
}

/// Returns the saved kernel crash logs, oldest first.
pub(crate) fn crashes() -> Vec<PathBuf> {
    let entries = fs::read_dir(Path::new(DATA).join(CRASHES)).into_iter().flatten().flatten();
    let mut kept: Vec<_> = entries.map(|entry| entry.path()).collect();
    kept.sort();
    kept
}

/// Moves the previous boot's kernel crash logs from pstore to the data partition.
pub(crate) fn save_crash_logs() {
    if mount("pstore", PSTORE, "pstore", MountFlags::NOSUID | MountFlags::NODEV, None).is_err() {
        return;
    }
    let dir = Path::new(DATA).join(CRASHES);
    for record in fs::read_dir(PSTORE).into_iter().flatten().flatten() {
        let name = record.file_name().to_string_lossy().into_owned();
        let kept = fs::create_dir_all(&dir).and_then(|()| {
            let text = fs::read(record.path())?;
            fs::write(dir.join(format!("{}-{name}", clock::wall_seconds())), text)
        });
        match kept {
            Ok(()) => {
                log(format_args!("the kernel crashed in the previous boot; its log is in {}", dir.display()));
                rustix::fs::sync();
                let _ = fs::remove_file(record.path());
            }
            Err(error) => log(format_args!("{name}: cannot save the kernel crash log: {error}")),
        }
    }
    // Delete the oldest logs.
    for old in crashes().iter().rev().skip(MAX_CRASH_LOGS) {
        let _ = fs::remove_file(old);
    }
}

/// Unmounts the data partition, so that it is clean at power-off.
pub(crate) fn close(data: Mounted) {
    rustix::fs::sync();
    if data != Mounted::Partition {
        let _ = rustix::mount::unmount(LOCKED_PARTITION, UnmountFlags::empty());
        return;
    }
    let _ = rustix::mount::unmount(PARTITION, UnmountFlags::empty());
    // A file may still be open. Then remount read-only, which flushes the data and prevents further writes.
    if rustix::mount::unmount(DATA, UnmountFlags::empty()).is_err() {
        let read_only = MountFlags::RDONLY;
        if let Err(error) = rustix::mount::mount_remount(DATA, read_only, c"") {
            log(format_args!("{DATA}: cannot unmount or remount read-only: {error}"));
        }
    }
}
