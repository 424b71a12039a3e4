//! The files of a queue.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The unit in which file systems write, and in which a power cut can therefore destroy data.
pub(crate) const PAGE: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileId {
    Checkpoint,
    /// The segment that starts with this sequence number.
    Segment(u64),
    Quarantined(Quarantined),
    /// One of the two copies of a snapshot.
    Snapshot(Subject, u8),
    /// A former copy that could not be read or written.
    FailedSnapshot(Subject, u8),
}

/// The contents of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Sessions,
    /// The parked messages that have been delivered.
    Unparked,
}

impl Subject {
    fn stem(self) -> &'static str {
        match self {
            Self::Sessions => "sessions-v1",
            Self::Unparked => "unparked-v1",
        }
    }
}

/// A set of pages of a file, with one bit for each. The last bit stands for all further pages.
pub(crate) type Pages = u128;

/// Returns the pages that a range of bytes touches.
pub(super) fn pages(bytes: Range<usize>) -> Pages {
    let last_bit = Pages::BITS as usize - 1;
    (bytes.start / PAGE..bytes.end.div_ceil(PAGE)).fold(0, |set, page| set | (1 << page.min(last_bit)))
}

/// The name of a former segment or checkpoint file. It selects the records that are still to be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Quarantined {
    pub(super) number: u64,
    /// Minimum sequence number of those records.
    pub(super) from: u64,
    /// The pages that they touch.
    pub(super) pages: Pages,
}

impl Quarantined {
    fn parse(stem: &str) -> Option<Self> {
        let (number, rest) = stem.split_once('-')?;
        let (from, pages) = rest.split_once('-')?;
        Some(Self {
            number: number.parse().ok()?,
            from: from.parse().ok()?,
            pages: Pages::from_str_radix(pages, 16).ok()?,
        })
    }
}

/// Returns whether a write failed for lack of space.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// The storage of one queue.
pub(crate) trait Disk {
    /// Returns the files with their lengths.
    fn list(&self) -> io::Result<Vec<(FileId, usize)>>;
    /// Reads into `buffer`. The part that the file does not have stays unchanged.
    fn read(&self, file: FileId, offset: usize, buffer: &mut [u8]) -> Result<(), ReadError>;
    /// Writes to a file, which is created if necessary, and syncs all of its data.
    fn write(&self, file: FileId, offset: usize, bytes: &[u8]) -> io::Result<()>;
    fn remove(&self, file: FileId) -> io::Result<()>;
    /// Renames a file if it exists.
    fn rename(&self, from: FileId, to: FileId) -> io::Result<()>;
    fn sync_directory(&self) -> io::Result<()>;
}

#[derive(Debug)]
pub(crate) enum ReadError {
    /// The file could not be opened, so its data may be intact.
    Open(io::Error),
    /// The range contains an unreadable sector, or the device has failed.
    Medium,
}

/// A [`Disk`] in a directory.
pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn existing(path: &Path) -> Self {
        Self(path.into())
    }

    /// Opens a subdirectory of `parent`, and creates it durably if necessary.
    pub(crate) fn create(parent: &Path, name: &str) -> io::Result<Self> {
        let path = parent.join(name);
        if !path.try_exists()? {
            fs::create_dir(&path)?;
        }

        File::open(parent)?.sync_all()?;
        Ok(Self(path))
    }

    fn path(&self, file: FileId) -> PathBuf {
        match file {
            FileId::Checkpoint => self.0.join("checkpoint"),
            FileId::Snapshot(subject, slot) => self.0.join(format!("{}.{slot}", subject.stem())),
            FileId::FailedSnapshot(subject, slot) => self.0.join(format!("{}.{slot}.failed", subject.stem())),
            FileId::Segment(first) => self.0.join(format!("{first:020}.segment")),
            FileId::Quarantined(Quarantined { number, from, pages }) => {
                self.0.join(format!("{number}-{from}-{pages:x}.unread"))
            }
        }
    }
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<(FileId, usize)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            let path = entry?.path();
            let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
            let other = Quarantined::parse(stem).map_or(FileId::Checkpoint, FileId::Quarantined);
            let file = stem.parse().map_or(other, FileId::Segment);
            let snapshots = [Subject::Sessions, Subject::Unparked]
                .map(|subject| [0, 1].map(|slot| FileId::Snapshot(subject, slot)));
            if let Some(&file) = [file].iter().chain(snapshots.as_flattened()).find(|file| path == self.path(**file)) {
                files.push((file, fs::metadata(path)?.len() as usize));
            }
        }
        Ok(files)
    }

    fn read(&self, file: FileId, offset: usize, buffer: &mut [u8]) -> Result<(), ReadError> {
        let file = match File::open(self.path(file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            file => file.map_err(ReadError::Open)?,
        };
        let len = file.metadata().map_err(ReadError::Open)?.len() as usize;
        let available = len.saturating_sub(offset).min(buffer.len());

        let mut read =
            || (&file).seek(SeekFrom::Start(offset as u64)).and_then(|_| (&file).read_exact(&mut buffer[..available]));
        if read().is_ok() {
            return Ok(());
        }

        #[cfg(target_os = "wasi")]
        stop_readahead(&file);
        // On a node older than 0.6.0, a read repeats its failure until a seek changes the position.
        (&file).seek(SeekFrom::End(0)).map_err(ReadError::Open)?;
        read().map_err(|_| ReadError::Medium)
    }

    fn write(&self, file: FileId, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let file = File::options().write(true).create(true).truncate(false).open(self.path(file))?;
        write_at(&file, bytes, offset)?;
        sync_data(&file)
    }

    fn remove(&self, file: FileId) -> io::Result<()> {
        match fs::remove_file(self.path(file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    fn rename(&self, from: FileId, to: FileId) -> io::Result<()> {
        match fs::rename(self.path(from), self.path(to)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(&self.0)?.sync_all()
    }
}

/// Makes the kernel read single pages. It fails a whole folio of the page cache for one bad sector.
#[cfg(target_os = "wasi")]
fn stop_readahead(file: &File) {
    use std::os::fd::AsRawFd as _;

    for advice in [libc::POSIX_FADV_RANDOM, libc::POSIX_FADV_DONTNEED] {
        // SAFETY: the descriptor is open, and the call accesses no memory.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, advice) };
    }
}

/// Calls `pwrite`. In a component, `write` reports a full disk as `EIO`, like a bad sector.
#[cfg(target_os = "wasi")]
fn write_at(file: &File, bytes: &[u8], offset: usize) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;

    let mut done = 0;
    while done < bytes.len() {
        let rest = &bytes[done..];
        // SAFETY: the descriptor is open, and the call reads only `rest`.
        match unsafe {
            libc::pwrite(file.as_raw_fd(), rest.as_ptr().cast(), rest.len(), (offset + done) as libc::off_t)
        } {
            ..0 => return Err(io::Error::last_os_error()),
            0 => return Err(ErrorKind::WriteZero.into()),
            count => done += count.unsigned_abs(),
        }
    }
    Ok(())
}

#[cfg(not(target_os = "wasi"))]
fn write_at(file: &File, bytes: &[u8], offset: usize) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, bytes, offset as u64)
}

/// Calls `fdatasync`. On WASI, `File::sync_data` calls `fsync`, which also writes the modification time to the journal.
#[cfg(target_os = "wasi")]
fn sync_data(file: &File) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;

    // SAFETY: the descriptor is open, and the call accesses no memory.
    if unsafe { libc::fdatasync(file.as_raw_fd()) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(not(target_os = "wasi"))]
fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}
