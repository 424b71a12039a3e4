//! An ext4 loop device that counts the sectors written to it.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use xtask::disk;
use xtask::run::run_quietly;

const DISK_BYTES: u64 = 512 << 20;

/// A file system with a board's settings. Dropping it unmounts it.
pub(super) struct LoopDisk(PathBuf);

impl LoopDisk {
    pub(super) fn mount(dir: PathBuf) -> Result<Self> {
        let image = dir.with_extension("img");
        fs::create_dir_all(&dir)?;
        fs::File::create(&image)?.set_len(DISK_BYTES)?;
        disk::make(&image, 0..DISK_BYTES, None)?;
        run_quietly(Command::new("mount").args(["-o", "loop,noatime"]).args([&image, &dir]))
            .context("cannot mount a loop device; run the benchmark as root")?;
        Ok(Self(dir))
    }

    /// Syncs the file system, and returns the bytes that its device has received.
    pub(super) fn written(&self) -> Result<u64> {
        Ok(self.counter(6)? * 512)
    }

    /// Syncs the file system, and returns the number of flushes that its device has received.
    pub(super) fn flushes(&self) -> Result<u64> {
        self.counter(15)
    }

    /// Returns a field of the device's `stat` file.
    fn counter(&self, index: usize) -> Result<u64> {
        run_quietly(Command::new("sync").arg("-f").arg(&self.0))?;
        let device = fs::metadata(&self.0)?.dev();
        let (major, minor) = ((device >> 8) & 0xfff, (device & 0xff) | ((device >> 12) & 0xfff00));
        let counters = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat"))?;
        Ok(counters.split_whitespace().nth(index).context("the kernel lacks a counter of the device")?.parse()?)
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let _ = run_quietly(Command::new("umount").arg("--lazy").arg(&self.0));
        let _ = fs::remove_file(self.0.with_extension("img"));
    }
}
