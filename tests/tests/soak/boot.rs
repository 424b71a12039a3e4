//! Repairs and mounts a disk with the code of a board's init.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use husk_init::{Repair, RepairHost, e2fsck_options};
use husk_tests::card::{BLOCK_SIZE, tool};

use crate::soak::clock::Clock;
use crate::soak::disk::{Disk, output_of};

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
    repair: Repair,
    next_check: u64,
    /// The output of `e2fsck` that has not been logged yet.
    pub(crate) output: String,
}

impl Boot {
    /// Continues the boot. Returns `None` while it waits for the errors of the card to pass.
    pub(crate) fn advance(&mut self, disk: &mut Disk, clock: Clock) -> Option<Mounted> {
        if clock.now() < self.next_check {
            return None;
        }

        disk.forget_blocks();
        let device = PathBuf::from(&disk.device);
        let errors = disk.card.medium().errors();
        match self.repair.advance(&device, &mut Host { disk, errors, output: &mut self.output }) {
            Ok(None) => return Some(Mounted::Partition),
            Ok(Some(delay)) => {
                self.next_check = clock.now() + delay.as_secs();
                return None;
            }
            Err(cause) => self.output += &cause,
        }

        disk.forget_blocks();
        if disk.mount_with_overlay().is_ok() {
            return Some(Mounted::ReadOnly);
        }

        disk.mount_memory();
        Some(Mounted::Damaged)
    }
}

struct Host<'a> {
    disk: &'a mut Disk,
    /// The card's number of errors before this step of the boot.
    errors: u64,
    output: &'a mut String,
}

impl RepairHost for Host<'_> {
    fn mount(&mut self) -> io::Result<&Path> {
        self.disk.forget_blocks();
        self.disk.mount().inspect_err(|_| self.disk.forget_blocks())?;
        Ok(&self.disk.mount_point)
    }

    fn unmount(&mut self) {
        self.disk.unmount();
        self.disk.forget_blocks();
    }

    fn e2fsck(&mut self, options: &[&str]) -> Result<ExitStatus, String> {
        self.disk.forget_blocks();
        let output = tool("e2fsck").args(options).arg(&self.disk.device).output().expect("e2fsck starts");
        self.disk.forget_blocks();

        let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        *self.output += &format!("e2fsck {}: {}\n", options.join(" "), output.status);
        self.output.extend(text.lines().filter(|line| !line.is_empty()).take(100).map(|line| format!("  {line}\n")));
        Ok(output.status)
    }

    fn has_new_errors(&mut self) -> bool {
        self.disk.card.medium().errors() > self.errors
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
