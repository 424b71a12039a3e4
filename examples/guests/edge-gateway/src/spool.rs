//! A spool directory with one file per reading. The consumer may start later, and nothing is lost if either side exits.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Maximum number of spooled readings. Beyond it the consumer is presumed gone and the oldest are dropped.
const MAX_READINGS: usize = 600;

/// File extension of a completely written reading.
const EXTENSION: &str = "reading";

/// Returns the completely written files, oldest first.
pub(crate) fn pending_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files: Vec<PathBuf> = fs::read_dir(dir)?.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == EXTENSION));
    files.sort();
    Ok(files)
}

/// The producer side of the spool.
pub(crate) struct SpoolWriter {
    dir: PathBuf,
    next_sequence: u64,
}

impl SpoolWriter {
    /// Opens the spool and continues numbering after the existing files.
    pub(crate) fn new(dir: &Path) -> io::Result<Self> {
        let last = pending_files(dir)?.pop();
        let last = last.and_then(|file| file.file_stem()?.to_str()?.parse::<u64>().ok());
        Ok(Self { dir: dir.to_owned(), next_sequence: last.map_or(0, |last| last + 1) })
    }

    /// Adds a line to the spool and returns the number of old readings dropped to make room.
    pub(crate) fn put(&mut self, line: &str) -> io::Result<usize> {
        let file = self.dir.join(format!("{:020}", self.next_sequence));
        let new = file.with_extension("new");
        fs::write(&new, line)?;
        fs::rename(&new, file.with_extension(EXTENSION))?;
        self.next_sequence += 1;
        let waiting = pending_files(&self.dir)?;
        let lost = waiting.len().saturating_sub(MAX_READINGS);
        for file in &waiting[..lost] {
            // The consumer may have just removed it.
            let _ = fs::remove_file(file);
        }
        Ok(lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spool_keeps_order_and_drops_oldest() {
        let dir = tempfile::tempdir().expect("a directory");
        let lines = || -> Vec<String> {
            let files = pending_files(dir.path()).expect("a directory");
            files.iter().map(|file| fs::read_to_string(file).expect("a file")).collect()
        };
        let mut writer = SpoolWriter::new(dir.path()).expect("a directory");
        assert_eq!(writer.put("a").expect("room"), 0);
        let mut writer = SpoolWriter::new(dir.path()).expect("a directory");
        assert_eq!(writer.put("b").expect("room"), 0);
        assert_eq!(lines(), ["a", "b"]);
        for n in 2..MAX_READINGS + 3 {
            writer.put(&n.to_string()).expect("room");
        }
        let left = lines();
        assert_eq!((left.len(), left[0].as_str()), (MAX_READINGS, "3"));
    }
}
