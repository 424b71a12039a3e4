//! The files of a queue.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

/// The unit in which file systems write, and in which a power cut can therefore destroy data.
pub(crate) const PAGE: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileId {
    Checkpoint,
    /// The segment that starts with this sequence number.
    Segment(u64),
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
    /// Opens a subdirectory of `parent`, and creates it durably if necessary.
    pub(crate) fn create(parent: &Path, name: &str) -> io::Result<Self> {
        let path = parent.join(name);
        if !path.is_dir() {
            fs::create_dir(&path)?;
        }

        File::open(parent)?.sync_all()?;
        Ok(Self(path))
    }

    fn path(&self, file: FileId) -> PathBuf {
        match file {
            FileId::Checkpoint => self.0.join("checkpoint"),
            FileId::Segment(first) => self.0.join(format!("{first:020}.segment")),
        }
    }
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<(FileId, usize)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            let path = entry?.path();
            let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
            let file = number.map_or(FileId::Checkpoint, FileId::Segment);
            if path == self.path(file) {
                files.push((file, fs::metadata(path)?.len() as usize));
            }
        }
        Ok(files)
    }

    fn read(&self, file: FileId, offset: usize, buffer: &mut [u8]) -> Result<(), ReadError> {
        let mut file = match File::open(self.path(file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            file => file.map_err(ReadError::Open)?,
        };
        let len = file.metadata().map_err(ReadError::Open)?.len() as usize;
        let available = len.saturating_sub(offset).min(buffer.len());

        file.seek(SeekFrom::Start(offset as u64)).map_err(ReadError::Open)?;
        file.read_exact(&mut buffer[..available]).map_err(|_| ReadError::Medium)
    }

    fn write(&self, file: FileId, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let mut file = File::options().write(true).create(true).truncate(false).open(self.path(file))?;
        file.seek(SeekFrom::Start(offset as u64))?;
        file.write_all(bytes)?;
        sync_data(&file)
    }

    fn remove(&self, file: FileId) -> io::Result<()> {
        match fs::remove_file(self.path(file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(&self.0)?.sync_all()
    }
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
