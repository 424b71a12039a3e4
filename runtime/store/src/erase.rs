//! Overwrites a file before it is removed, so that its contents do not remain in the file system's free blocks.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use crate::page::{self, Kind, PAGE, Page};

/// Overwrites the data in a file with zeros and removes it. A file that has another name is only unlinked, and a
/// missing file is no error.
pub(crate) fn erase(path: &Path) -> io::Result<()> {
    let metadata = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    if metadata.is_file() && metadata.nlink() == 1 {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let mut buffer = [0_u8; PAGE];
        for offset in (0..metadata.len()).step_by(PAGE) {
            let len = usize::try_from(metadata.len() - offset).map_or(PAGE, |left| left.min(PAGE));
            let block = &mut buffer[..len];
            if file.read_exact_at(block, offset).is_err() || has_data(block) {
                block.fill(0);
                file.write_all_at(block, offset)?;
            }
        }
        // Linux discards the unwritten pages of a removed file.
        file.sync_data()?;
    }
    fs::remove_file(path)
}

/// Writing to the holes of a sparse file would need free space, and much of a journal consists of blank pages.
fn has_data(block: &[u8]) -> bool {
    let decoded = <&Page>::try_from(block).ok().and_then(page::decode);
    decoded.is_none_or(|(header, _)| header.kind != Kind::Blank) && block.iter().any(|byte| *byte != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::page::Header;

    #[test]
    fn only_holes_and_blank_pages_are_skipped() {
        let mut blank = page::encode(Header::default(), &[]).unwrap();
        assert!(!has_data(&blank) && !has_data(&[0; PAGE]));
        assert!(has_data(&page::encode(Header { kind: Kind::Changes, ..Header::default() }, b"secret").unwrap()));

        // A torn write may have left a part of an earlier frame.
        blank[PAGE - 1] = 1;
        assert!(has_data(&blank));
    }
}
