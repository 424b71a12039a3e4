//! An ext4 file system on a loop device, which can fill up, lose power and be damaged.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use fastrand::Rng;
use husk_control_plane::wait_for;
use husk_prerequisites::find_program;
use husk_test_support::hosts::check;

use crate::soak::schedule::Space;

const SIZE: u64 = 96 << 20;
const INODES: usize = 1024;
const SECTOR: usize = 4096;
/// `EXT4_IOC_SHUTDOWN`, and its argument that discards the journal and all data that have not been flushed.
const SHUTDOWN: libc::Ioctl = 0x8004_587d;
const NO_LOG_FLUSH: u32 = 2;

pub(crate) struct Disk {
    mount_point: PathBuf,
    device: String,
    /// Keeps the loop device attached while it is not mounted.
    _open: File,
}

impl Disk {
    pub(crate) fn mount_new(mount_point: PathBuf) -> Self {
        // In memory, the flushes of one agent do not delay the others.
        let image = tempfile::NamedTempFile::new_in("/dev/shm").expect("a file");
        image.as_file().set_len(SIZE).expect("a size");
        let options = format!("-q -b {SECTOR} -m 0 -N {INODES} -E lazy_itable_init=0");
        output_of(tool("mkfs.ext4").args(options.split(' ')).arg(image.path()));

        let device = output_of(tool("losetup").args(["--find", "--show"]).arg(image.path()));
        let open = File::open(&device).expect("a loop device");
        // The kernel defers this until the last use ends, so no device is left behind even if the test is killed.
        output_of(tool("losetup").args(["--detach", &device]));

        fs::create_dir(&mount_point).expect("a directory");
        let disk = Self { mount_point, device, _open: open };
        disk.mount();
        disk.free();
        disk
    }

    /// Takes all that is free of a resource.
    pub(crate) fn fill(&self, space: Space) {
        let dir = self.mount_point.join("filler");
        let existing = dir.read_dir().expect("a directory").count();

        match space {
            // ext4 may commit its journal three times for a failed allocation, which would count as the agent's wear.
            // Each attempt therefore asks only for what is free, in a new file that needs no block for its extents.
            Space::Blocks => {
                for name in existing..existing + 4 {
                    let free @ 1.. = self.free_bytes() else { return };
                    let Ok(file) = File::create(dir.join(name.to_string())) else { return };
                    // SAFETY: The descriptor is open, and the call takes no pointers.
                    unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, free.cast_signed()) };
                }
            }
            Space::Inodes => {
                let failed = (existing..INODES).find(|name| File::create(dir.join(name.to_string())).is_err());
                assert!(failed.is_some(), "the inodes did not run out");
            }
        }
    }

    /// Returns what [`fill`](Self::fill) has taken.
    pub(crate) fn free(&self) {
        let dir = self.mount_point.join("filler");
        let _ = fs::remove_dir_all(&dir);
        self.sync();

        fs::create_dir(&dir).expect("a directory");
        self.sync();
    }

    pub(crate) fn sync(&self) {
        let root = File::open(&self.mount_point).expect("a directory");
        // SAFETY: The descriptor is open, and the call takes no pointers.
        check(unsafe { libc::syncfs(root.as_raw_fd()) });
    }

    /// Discards all writes that have not reached the device, and mounts it again.
    pub(crate) fn cut_power(&self) {
        let root = File::open(&self.mount_point).expect("a directory");
        // SAFETY: The descriptor is open, and the request reads one `u32`.
        check(unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN, &NO_LOG_FLUSH) });
        drop(root);

        // A child process of the agent may still be exiting.
        let unmount = || tool("umount").arg(&self.mount_point).output().ok().filter(|output| output.status.success());
        wait_for("the unmount", unmount);
        self.mount();
    }

    /// Returns the device's counter of written bytes.
    pub(crate) fn written(&self) -> u64 {
        let stat = fs::read_to_string(self.device.replace("/dev", "/sys/block") + "/stat").expect("statistics");
        512 * stat.split_whitespace().nth(6).and_then(|sectors| sectors.parse::<u64>().ok()).expect("a count")
    }

    fn free_bytes(&self) -> u64 {
        let root = File::open(&self.mount_point).expect("a directory");
        // SAFETY: All zeroes are a valid `statvfs`, and the call writes only to it.
        unsafe {
            let mut usage: libc::statvfs = std::mem::zeroed();
            check(libc::fstatvfs(root.as_raw_fd(), &raw mut usage));
            usage.f_bavail * usage.f_frsize
        }
    }

    fn mount(&self) {
        output_of(tool("mount").args(["-t", "ext4", "-o", "noatime", &self.device]).arg(&self.mount_point));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = tool("umount").arg("--lazy").arg(&self.mount_point).output();
    }
}

/// Damages one used sector of a file in the data directory, other than a claim's, and describes the damage.
pub(crate) fn damage_sector(data: &Path, rng: &mut Rng) -> String {
    // Half of the damage hits the top level, which has the store.
    let depth = if rng.bool() { "1" } else { "99" };
    let filter = ["-maxdepth", depth, "-type", "f", "-not", "-path", "./volumes/*"];
    let listing = output_of(Command::new("find").current_dir(data).args(filter));
    let mut names: Vec<_> = listing.lines().collect();
    names.sort_unstable();
    rng.shuffle(&mut names);

    let damaged = names.into_iter().find_map(|name| Some(format!("{name}: {}", damage_file(&data.join(name), rng)?)));
    damaged.expect("a file with content")
}

fn damage_file(path: &Path, rng: &mut Rng) -> Option<String> {
    let mut bytes = fs::read(path).expect("a file");
    let used = bytes.chunks_mut(SECTOR).enumerate().filter(|(_, sector)| sector.iter().any(|byte| *byte != 0));
    let (index, sector) = rng.choice(used.collect::<Vec<_>>())?;

    let kind = rng.choice(["a flipped bit", "zeroes", "noise"])?;
    match kind {
        "zeroes" => sector.fill(0),
        "noise" => rng.fill(sector),
        _ => sector[rng.usize(..sector.len())] ^= 1 << rng.u8(..8),
    }

    let file = File::options().write(true).open(path).expect("a file");
    let modified = file.metadata().and_then(|metadata| metadata.modified()).expect("a time");
    file.write_all_at(sector, (index * SECTOR) as u64).expect("written");
    file.set_modified(modified).and_then(|()| file.sync_all()).expect("flushed");
    Some(format!("{kind} in sector {index}"))
}

fn tool(name: &str) -> Command {
    Command::new(find_program(name).unwrap_or_else(|| panic!("{name} is not installed; run `cargo xtask setup`")))
}

/// Runs a command, asserts that it succeeds and returns its trimmed output.
pub(crate) fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
