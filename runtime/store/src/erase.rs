//! Overwrites a file before it is removed, so that its contents do not remain in the file system's free blocks.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

const BLOCK: usize = 4096;

/// Fills a file with zeros and removes it. A file that has another name is only unlinked, and a missing file is no
/// error.
pub(crate) fn erase(path: &Path) -> io::Result<()> {
    let metadata = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    if metadata.is_file() && metadata.nlink() == 1 {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let mut buffer = [0_u8; BLOCK];
        for offset in (0..metadata.len()).step_by(BLOCK) {
            let len = usize::try_from(metadata.len() - offset).map_or(BLOCK, |left| left.min(BLOCK));
            let block = &mut buffer[..len];
            // Writing to the holes of a sparse file would need free space.
            if file.read_exact_at(block, offset).is_err() || block.iter().any(|byte| *byte != 0) {
                block.fill(0);
                file.write_all_at(block, offset)?;
            }
        }
        // Linux discards the unwritten pages of a removed file.
        file.sync_data()?;
    }
    fs::remove_file(path)
}
