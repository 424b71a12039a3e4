//! Mounts the system file systems and the data partition, and saves kernel crash logs from pstore.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::mount::{MountFlags, UnmountFlags, mount};

use crate::board::Data;
use crate::logging::log;
use crate::watchdog::Watchdog;
use crate::{DATA, disks, journal, supervise};

/// Maximum number of kernel crash logs to keep.
const MAX_CRASH_LOGS: usize = 10;
const CRASHES: &str = "crashes";

/// The standard virtual file systems.
const SYSTEM: &[(&str, &str, &str, &str)] = &[
    // Device, mount point, type, options.
    ("proc", "/proc", "proc", ""),
    ("sysfs", "/sys", "sysfs", ""),
    ("devtmpfs", "/dev", "devtmpfs", "mode=0755"),
    ("tmpfs", "/run", "tmpfs", "mode=0755,size=16m"),
    ("tmpfs", "/tmp", "tmpfs", "mode=1777,size=32m"),
];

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
}

/// How the data directory is mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mounted {
    /// The partition is mounted read-write.
    Partition,
    /// The partition is read-only. The node keeps running from its existing contents.
    ReadOnly,
    /// A tmpfs replaces the partition. Its contents are lost at power-off.
    Memory,
}

impl Mounted {
    /// Returns a problem that a reboot may fix. A card that was read-only at boot stays so, and its pods are left
    /// running.
    pub(crate) fn problem(self) -> Option<&'static str> {
        match self {
            Self::Partition => journal::is_unwritable().then_some("data partition is no longer writable"),
            Self::ReadOnly => None,
            Self::Memory => Some("no data partition"),
        }
    }
}

/// Mounts the data partition or a fallback, because the node must run in any case and be able to report the problem.
pub(crate) fn data(data: &Data, watchdog: &Watchdog) -> Mounted {
    let _ = fs::create_dir_all(DATA);
    let (name, kind) = (&data.device, data.file_system.as_str());
    let deadline = Instant::now() + Duration::from_secs(data.wait_seconds);
    while disks::find(name).is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(50));
        watchdog.report_progress();
    }
    let flags = MountFlags::NOATIME | MountFlags::NOSUID | MountFlags::NODEV;
    match disks::find(name).map(|device| (mount(&device, DATA, kind, flags, None), device)) {
        Some((Ok(()), _)) => return Mounted::Partition,
        Some((Err(error), device)) => {
            log(format_args!("{name}: cannot mount as {kind} ({error})"));
            if mount_with_overlay(&device, kind, flags).is_ok() {
                log(format_args!("{name}: mounted read-only; changes will not be saved"));
                return Mounted::ReadOnly;
            }
        }
        None => log(format_args!("{name}: no such partition")),
    }
    log("no data partition: changes are kept in memory and will be lost at power-off");
    if let Err(error) = mount("tmpfs", DATA, "tmpfs", flags, Some(c"mode=0755,size=50%")) {
        log(format_args!("{DATA}: cannot mount tmpfs: {error}"));
    }
    Mounted::Memory
}

/// Mounts a read-only partition, such as a worn-out SD card, under a tmpfs overlay, because the agent cannot run
/// without writing.
fn mount_with_overlay(device: &Path, kind: &str, flags: MountFlags) -> std::io::Result<()> {
    ["/run/card", "/run/changes"].into_iter().try_for_each(fs::create_dir_all)?;
    let read_only = flags | MountFlags::RDONLY;
    // After a power cut the file system journal needs replaying, which also requires writes.
    mount(device, "/run/card", kind, read_only, None)
        .or_else(|_| mount(device, "/run/card", kind, read_only, c"norecovery"))?;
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
            fs::write(dir.join(format!("{}-{name}", supervise::wall_seconds())), text)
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
        return;
    }
    // A file may still be open. Then remount read-only, which flushes the data and prevents further writes.
    if rustix::mount::unmount(DATA, UnmountFlags::empty()).is_err() {
        let read_only = MountFlags::RDONLY;
        if let Err(error) = rustix::mount::mount_remount(DATA, read_only, c"") {
            log(format_args!("{DATA}: cannot unmount or remount read-only: {error}"));
        }
    }
}
