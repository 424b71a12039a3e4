//! An open file on a disk that may fail.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{Advice, fadvise};
use rustix::io::Errno;

use super::RawFile;

#[derive(Debug)]
pub(super) struct PlainFile {
    file: File,
    /// The error of every write, if the file is open for reading only.
    refusal: Option<Errno>,
    has_failed_read: AtomicBool,
}

impl PlainFile {
    pub(super) fn writable(file: File) -> Self {
        Self { file, refusal: None, has_failed_read: AtomicBool::new(false) }
    }

    pub(super) fn read_only(path: &Path, refusal: Errno) -> io::Result<Self> {
        Ok(Self { refusal: Some(refusal), ..Self::writable(File::open(path)?) })
    }

    /// Makes the next reads come from the disk and not from the page cache.
    pub(super) fn drop_cache(&self) {
        let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
    }

    fn for_writing(&self) -> io::Result<&File> {
        self.refusal.map_or(Ok(&self.file), |errno| Err(errno.into()))
    }
}

impl RawFile for PlainFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        match self.file.read_exact_at(out, offset) {
            Err(error) if error.raw_os_error().is_some() && !self.has_failed_read.swap(true, Ordering::Relaxed) => {
                // Read-ahead fills large folios, in which one bad sector makes its neighbours fail too.
                let _ = fadvise(&self.file, 0, None, Advice::Random);
                self.drop_cache();
                self.file.read_exact_at(out, offset)
            }
            result => result,
        }
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.for_writing()?.write_all_at(data, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.for_writing()?.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.for_writing()?.sync_data()
    }
}
