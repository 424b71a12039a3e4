//! Repairs the data partition with `e2fsck`, and detects a card that repairs and reboots cannot save.
//!
//! After an error the kernel stops writing and init reboots the board, which repairs the partition. Without a limit, a
//! worn-out card would repeat that forever.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use husk_util::is_disk_fault;
use rustix::fs::{Advice, fadvise};
use rustix::mount::{MountFlags, UnmountFlags};

use crate::journal::{self, log};
use crate::paths::{self, DATA};
use crate::storage::descriptors;
use crate::storage::probe::{self, BLOCK, KernelLog};
use crate::storage::superblock::Superblock;
use crate::system::modules;
use crate::system::watchdog::Watchdog;

const E2FSCK: &str = "/sbin/e2fsck";
/// Maximum number of lines of its output that are logged.
const MAX_LINES: usize = 20;
/// File on the data partition that holds the [`History`].
const HISTORY: &str = "repairs";
/// Maximum number of consecutive boots after which a repaired partition is written to again.
pub const MAX_REPAIRS: u8 = 3;
/// Time without an error after which earlier repairs no longer count.
const RESET_AFTER: Duration = Duration::from_secs(24 * 3600);
/// Delays in seconds for which the errors of a card may pass, before its unreadable metadata is given up.
const RETRY_DELAYS: [u64; 4] = [10, 20, 40, 80];
/// The option of `e2fsck` that stops at a read error, and at damage whose repair needs a decision.
const SAFE_REPAIRS: &str = "-p";
/// The option that also overwrites unreadable blocks and deletes files.
const ALL_REPAIRS: &str = "-y";

static HAS_CHECKED: AtomicBool = AtomicBool::new(false);

/// Returns whether `e2fsck` has run in this boot, and may therefore have removed files.
pub(super) fn has_checked() -> bool {
    HAS_CHECKED.load(Ordering::Relaxed)
}

/// The machine on which a [`Repair`] runs: a board, or a node of the soak test.
pub trait RepairHost {
    /// Mounts the partition read-write, and returns its mount point.
    fn mount(&mut self) -> io::Result<&Path>;

    /// Unmounts the partition.
    fn unmount(&mut self);

    /// Runs `e2fsck` on the partition.
    fn e2fsck(&mut self, options: &[&str]) -> Result<ExitStatus, String>;

    /// Returns whether the card may have failed a request since the last call, or else since the boot.
    fn has_new_errors(&mut self) -> bool;
}

/// One boot's attempt to mount an ext4 partition read-write.
#[derive(Debug, Default)]
pub struct Repair {
    failed_checks: usize,
    was_damaged: bool,
}

impl Repair {
    /// Mounts the partition, after a repair if it needs one. While the errors of the card may still pass, returns the
    /// delay before the next call instead.
    pub fn advance(&mut self, device: &Path, host: &mut dyn RepairHost) -> Result<Option<Duration>, String> {
        if self.failed_checks == 0 {
            let state = Superblock::read(device).map(|superblock| (superblock.has_errors(), superblock.is_dirty()));
            if state == Some((false, false)) && self.mount_and_verify(device, host).is_ok() {
                return Ok(None);
            }
            // A dirty file system has only lost its power, which is no sign of a failing card.
            self.was_damaged = state != Some((false, true));
        }

        if check(device, SAFE_REPAIRS, host).is_err() {
            if let Some(seconds) = RETRY_DELAYS.get(self.failed_checks).filter(|_| host.has_new_errors()) {
                self.failed_checks += 1;
                return Ok(Some(Duration::from_secs(*seconds)));
            }
            force(device, host)?;
        }
        self.mount_and_verify(device, host).map(|()| None)
    }

    /// Mounts the partition, and unmounts it again if it is not fit for writing.
    fn mount_and_verify(&self, device: &Path, host: &mut dyn RepairHost) -> Result<(), String> {
        let root = host.mount().map_err(|error| format!("cannot mount as ext4 ({error})"))?;

        // Replaying the journal may reveal an error that had not reached the superblock.
        let verified = if Superblock::read(device).is_none_or(|superblock| superblock.has_errors()) {
            Err("the file system has errors that e2fsck did not repair; replace the card".to_owned())
        } else {
            record_boot(root, self.was_damaged)
        };
        verified.inspect_err(|_| host.unmount())
    }
}

/// Repairs a partition at the cost of its damaged and unreadable metadata.
fn force(device: &Path, host: &mut dyn RepairHost) -> Result<(), String> {
    if probe::is_failing(device) {
        return Err("reads fail all over the card, so a repair would erase intact data; replace the card".into());
    }

    // If this fails, `e2fsck` reports the blocks.
    let _ = probe::clear_unreadable_start(device);
    check(device, ALL_REPAIRS, host)
}

fn check(device: &Path, repairs: &str, host: &mut dyn RepairHost) -> Result<(), String> {
    let options = descriptors::e2fsck_options(device)
        .map_err(|error| format!("cannot read the file system's layout ({error}); replace the card"))?;

    match host.e2fsck(&[options, &["-f", repairs]].concat())? {
        status if is_repaired(status) => Ok(()),
        status => Err(format!("e2fsck could not repair the file system ({status}); replace the card")),
    }
}

/// Exit codes of `e2fsck` from 4 up mean that errors remain or that the check failed.
fn is_repaired(status: ExitStatus) -> bool {
    matches!(status.code(), Some(0..4))
}

/// Mounts the board's ext4 partition read-write, and repairs it if necessary.
pub(super) fn mount(device: &Path, flags: MountFlags, watchdog: &Watchdog) -> Result<(), String> {
    let mut board = Board { device, flags, watchdog, kernel: KernelLog::open() };
    let mut repair = Repair::default();
    while let Some(delay) = repair.advance(device, &mut board)? {
        log(format_args!("{}: the card may be failing; checking again in {} s", device.display(), delay.as_secs()));
        let started = Instant::now();
        watchdog.wait_for_long_step(|| started.elapsed() >= delay);
    }

    if repair.was_damaged {
        thread::spawn(|| {
            thread::sleep(RESET_AFTER);
            if !journal::is_unwritable() {
                let _ = record_boot(paths::partition_root(), false);
            }
        });
    }
    Ok(())
}

struct Board<'a> {
    device: &'a Path,
    flags: MountFlags,
    watchdog: &'a Watchdog,
    kernel: KernelLog,
}

impl RepairHost for Board<'_> {
    fn mount(&mut self) -> io::Result<&Path> {
        // By default the kernel would continue to write to a damaged file system.
        rustix::mount::mount(self.device, DATA, "ext4", self.flags, c"errors=remount-ro")?;
        Ok(Path::new(DATA))
    }

    fn unmount(&mut self) {
        let _ = rustix::mount::unmount(DATA, UnmountFlags::empty());
    }

    fn has_new_errors(&mut self) -> bool {
        self.kernel.has_new_errors()
    }

    fn e2fsck(&mut self, options: &[&str]) -> Result<ExitStatus, String> {
        let Self { device, watchdog, .. } = *self;
        if !HAS_CHECKED.swap(true, Ordering::Relaxed) {
            log(format_args!("{}: checking and repairing the file system", device.display()));
        }

        let mut command = Command::new(E2FSCK);
        command.args(options).arg(device).env("EXT2FS_NO_MTAB_OK", "1").stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(|error| format!("cannot start {E2FSCK}: {error}"))?;
        if let Some(output) = child.stdout.take() {
            thread::spawn(move || {
                let lines = BufReader::new(output).split(b'\n').map_while(Result::ok).filter(|line| !line.is_empty());
                // The remaining lines are still read, or e2fsck would fail to write them.
                for (_, line) in lines.enumerate().filter(|(index, _)| *index < MAX_LINES) {
                    log(format_args!("e2fsck: {}", String::from_utf8_lossy(&line)));
                }
            });
        }

        let mut status = None;
        let has_exited = watchdog.wait_for_long_step(|| {
            status = child.try_wait().ok().flatten();
            status.is_some()
        });
        if !has_exited {
            let _ = child.kill();
            watchdog.wait_for_long_step(|| !matches!(child.try_wait(), Ok(None)));
        }

        if status.is_some_and(is_repaired) {
            log(format_args!("{}: repaired; any files that lost their names are in lost+found", device.display()));
        }
        status.ok_or_else(|| "e2fsck did not finish in time; replace the card".into())
    }
}

/// Deletes `e2fsck` from the initramfs, where it occupies RAM.
pub(crate) fn remove_program() {
    if modules::is_in_memory(Path::new(E2FSCK)) {
        let _ = fs::remove_file(E2FSCK);
    }
}

/// Records this boot on the mounted partition. Fails if the partition should not be written to any more.
fn record_boot(root: &Path, was_damaged: bool) -> Result<(), String> {
    let path = root.join(HISTORY);
    let history = History::read(&path).after_boot(was_damaged);
    history.store(&path).or_else(|_| {
        // The cause may be one bad block. The old file keeps it, so that the new one gets another.
        let _ = fs::rename(&path, path.with_extension("bad"));
        history.store(&path)
    })?;

    if history.repairs > MAX_REPAIRS {
        return Err(format!("the file system was damaged again after {MAX_REPAIRS} repairs; replace the card"));
    }
    Ok(())
}

/// The recent repairs of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct History {
    /// Number of consecutive boots that found the partition damaged.
    repairs: u8,
    /// A number that changes with every write, so that reading it back proves that the card stored it.
    sequence: u8,
}

impl History {
    /// Reads the file. A missing or invalid one means that there were no repairs.
    fn read(path: &Path) -> Self {
        let text = fs::read(path).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let mut numbers = text.split_whitespace().map(|word| word.parse::<u8>().unwrap_or_default());
        Self { repairs: numbers.next().unwrap_or_default(), sequence: numbers.next().unwrap_or_default() }
    }

    fn after_boot(self, was_damaged: bool) -> Self {
        let repairs = if was_damaged { self.repairs.saturating_add(1) } else { 0 };
        Self { repairs, sequence: self.sequence.wrapping_add(1) }
    }

    /// Writes the file, and verifies that the card has stored it.
    fn store(self, path: &Path) -> Result<(), String> {
        match self.write(path) {
            // A full disk does not count: the agent reports that and frees space.
            Err(error) if is_disk_fault(&error) => {
                Err(format!("cannot write to the partition ({error}); replace the card"))
            }
            Ok(()) if Self::read(path) != self => Err("the card discards writes; replace it".into()),
            _ => Ok(()),
        }
    }

    /// Overwrites the file in place, which needs no free space, and drops it from the page cache.
    fn write(self, path: &Path) -> io::Result<()> {
        let file = File::options().write(true).create(true).truncate(false).open(path)?;
        let text = format!("{:3} {:3}\n", self.repairs, self.sequence);
        // For less than a whole block, the kernel would first read the old one.
        file.write_all_at(format!("{text:BLOCK$}").as_bytes(), 0)?;
        file.set_len(text.len() as u64)?;
        file.sync_data()?;
        Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_repairs_count() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join(HISTORY);
        fs::write(&path, b"\xff invalid, and longer than a history").expect("written");
        for (was_damaged, repairs) in [(true, 1), (true, 2), (false, 0), (false, 0), (true, 1)] {
            let before = History::read(&path);
            before.after_boot(was_damaged).write(&path).expect("written");
            assert_eq!(History::read(&path).repairs, repairs);
            assert_ne!(History::read(&path), before);
        }
    }
}
