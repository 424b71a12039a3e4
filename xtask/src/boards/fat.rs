//! Creates the FAT16 file systems from which a board boots.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use husk_slots::SECTOR_SIZE;

use super::BUILD_TIME;
use crate::debian;
use crate::run::run;

/// Maximum number of clusters that a file system is given. FAT16 needs between 4,085 and 65,524.
const MAX_CLUSTERS: u64 = 1 << 15;

/// Creates an image of `size` bytes. Each of `files` is a file or an empty directory to copy, and its path in the image.
/// They are stored in the order given.
pub(super) fn make(image: &Path, size: u64, label: &str, files: &[(PathBuf, PathBuf)]) -> Result<()> {
    File::create(image).and_then(|file| file.set_len(size)).with_context(|| format!("{}", image.display()))?;
    let tool = |name: &str| -> Result<_> {
        let mut tool = debian::program(name, "mtools")?;
        tool.arg("-i").arg(image).env("SOURCE_DATE_EPOCH", BUILD_TIME.to_string()).env("TZ", "UTC");
        Ok(tool)
    };
    let sectors = size / SECTOR_SIZE;
    let geometry =
        ["-T", &sectors.to_string(), "-c", &sectors.div_ceil(MAX_CLUSTERS).to_string(), "-h", "64", "-s", "32"];
    run(tool("mformat")?.args(geometry).args(["-N", "6875736b", "-v", label, "::"]))?;
    for (from, to) in files {
        let to = format!("::{}", to.display());
        let copied = if from.is_dir() { run(tool("mmd")?.arg(to)) } else { run(tool("mcopy")?.arg(from).arg(to)) };
        copied.with_context(|| format!("cannot copy {} to a partition of {} MiB", from.display(), size >> 20))?;
    }
    Ok(())
}
