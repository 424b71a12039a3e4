//! Checks and mounts a disk by the rules of a board, which are in `runtime/init/src/storage`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use husk_tests::card::{BLOCK_SIZE, tool};

use crate::soak::clock::Clock;
use crate::soak::descriptors::e2fsck_options;
use crate::soak::disk::{Disk, output_of};

/// Seconds between the checks that rewrite nothing unreadable, while the card returns errors.
const RETRY_DELAYS: [u64; 4] = [10, 20, 40, 80];
/// Number of blocks that are sampled before a forced repair, and the maximum number of them that may be unreadable.
const SAMPLES: usize = 64;
const MAX_BAD_SAMPLES: usize = 2;
/// Maximum number of consecutive boots after which a repaired file system is written to again.
pub(crate) const MAX_REPAIRS: u8 = 3;
/// The position of the superblock's magic number, which its state follows.
const MAGIC: usize = 1024 + 0x38;
/// States without errors. A file system that has lost its journal is dirty until it is unmounted.
const DIRTY: u8 = 0;
const CLEAN: u8 = 1;

/// The file system under the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mounted {
    /// The card, read-write.
    Partition,
    /// The card, read-only under an overlay in memory.
    ReadOnly,
    /// An empty tmpfs.
    Damaged,
}

/// The progress of a boot. It never sleeps, because faults begin and end in the meantime.
#[derive(Default)]
pub(crate) struct Boot {
    /// Number of checks that have failed in this boot.
    failed_checks: usize,
    next_check: u64,
    /// Number of consecutive boots that needed a repair.
    repairs: u8,
    /// The output of `e2fsck` that has not been logged yet.
    pub(crate) output: String,
}

impl Boot {
    /// Abandons the current boot.
    pub(crate) fn reset(&mut self) {
        *self = Self { repairs: self.repairs, ..Self::default() };
    }

    /// Continues the boot. Returns `None` while it waits for the errors of the card to pass.
    pub(crate) fn advance(&mut self, disk: &mut Disk, clock: Clock) -> Option<Mounted> {
        if clock.now() < self.next_check {
            return None;
        }

        let errors = disk.card.medium().errors();
        let state = read_state(disk);
        if self.failed_checks == 0 && state == Some(CLEAN) && self.mount_and_verify(disk, 0) {
            return Some(Mounted::Partition);
        }

        let is_repaired = self.check(disk, "-p");
        let has_new_errors = disk.card.medium().errors() > errors;
        if let Some(delay) = RETRY_DELAYS.get(self.failed_checks).filter(|_| !is_repaired && has_new_errors) {
            self.failed_checks += 1;
            self.next_check = clock.now() + delay;
            return None;
        }

        let repairs = if state == Some(DIRTY) { 0 } else { self.repairs + 1 };
        if (is_repaired || self.force(disk)) && self.mount_and_verify(disk, repairs) {
            return Some(Mounted::Partition);
        }

        disk.forget_blocks();
        if disk.mount_with_overlay().is_ok() {
            return Some(Mounted::ReadOnly);
        }

        disk.mount_memory();
        Some(Mounted::Damaged)
    }

    fn mount_and_verify(&mut self, disk: &mut Disk, repairs: u8) -> bool {
        disk.forget_blocks();
        // Replaying the journal may reveal an error that had not reached the superblock.
        let is_recorded =
            disk.mount().is_ok() && matches!(read_state(disk), Some(CLEAN | DIRTY)) && can_log(disk, "boot\n");
        if is_recorded {
            self.repairs = repairs;
        }

        let is_usable = is_recorded && repairs <= MAX_REPAIRS;
        if !is_usable {
            disk.unmount();
        }
        is_usable
    }

    /// Repairs the file system at the cost of its damaged and unreadable metadata, unless the whole card is failing.
    fn force(&mut self, disk: &Disk) -> bool {
        let mut medium = disk.card.medium();
        let samples = (0..medium.size()).step_by(medium.size() / SAMPLES);
        if samples.filter(|offset| medium.read(*offset, BLOCK_SIZE).is_err()).count() > MAX_BAD_SAMPLES {
            return false;
        }

        // `e2fsck` restores the superblock and the group descriptors if they are invalid, but not if they are unreadable.
        for offset in [0, BLOCK_SIZE] {
            if medium.read(offset, BLOCK_SIZE).is_err() {
                let _ = medium.write(offset, &[0; BLOCK_SIZE]).and_then(|()| medium.flush());
            }
        }

        drop(medium);
        self.check(disk, "-y")
    }

    fn check(&mut self, disk: &Disk, repairs: &str) -> bool {
        disk.forget_blocks();
        let Ok(options) = e2fsck_options(Path::new(&disk.device)) else {
            self.output += "the superblock or the group descriptors are unreadable\n";
            return false;
        };
        let output = tool("e2fsck").args(options).args(["-f", repairs, &disk.device]).output().expect("e2fsck starts");

        let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        self.output += &format!("e2fsck -f {repairs} {options:?}: {}\n", output.status);
        self.output.extend(text.lines().filter(|line| !line.is_empty()).take(100).map(|line| format!("  {line}\n")));
        matches!(output.status.code(), Some(0..4))
    }
}

/// Appends to a log on the disk, which is how init detects that ext4 has stopped writing. Empty text causes no wear.
pub(crate) fn can_log(disk: &Disk, text: &str) -> bool {
    let path = disk.mount_point.join("messages");
    let append = || {
        let mut file = File::options().create(true).append(true).open(&path)?;
        if text.is_empty() { Ok(()) } else { file.write_all(text.as_bytes()).and_then(|()| file.sync_data()) }
    };

    match append() {
        // The cause may be one bad block in this file.
        Err(error) => {
            error.kind() == io::ErrorKind::StorageFull || fs::rename(&path, path.with_extension("old")).is_ok()
        }
        Ok(()) => true,
    }
}

fn read_state(disk: &Disk) -> Option<u8> {
    let [0x53, 0xef, state] = disk.card.medium().read(MAGIC, 3).ok()?[..] else { return None };
    Some(state)
}

#[test]
fn damaged_descriptors_lose_no_file() {
    if !husk_prerequisites::LOOP_DEVICE.check(husk_prerequisites::find_program("debugfs").is_some()) {
        return;
    }

    let dir = tempfile::tempdir().expect("a directory");
    let image = dir.path().join("image");
    fs::create_dir(dir.path().join("root")).expect("a directory");
    fs::write(dir.path().join("root/file"), "kept").expect("written");
    output_of(tool("mkfs.ext4").args("-b 4096 -N 64 -J size=4 -d root image 160M".split(' ')).current_dir(&dir));
    let file = File::options().write(true).open(&image).expect("an image");

    // The last one moves the first inode table to a plausible location.
    for (offset, damage) in [(4096, vec![0_u8; BLOCK_SIZE]), (4096, vec![0xa5; BLOCK_SIZE]), (4105, vec![0x10])] {
        assert!(e2fsck_options(&image).expect("readable").is_empty());
        file.write_all_at(&damage, offset).expect("written");

        let options = e2fsck_options(&image).expect("readable");
        let output = tool("e2fsck").args(options).args(["-f", "-p"]).arg(&image).output().expect("e2fsck starts");
        assert!(matches!(output.status.code(), Some(0..4)), "{output:?}");
        assert_eq!(output_of(tool("debugfs").args(["-R", "cat file"]).arg(&image)), "kept");
    }
}
