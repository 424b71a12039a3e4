//! The modes of new files, and the access of user 0 to its own. The functions block.

use std::fs::File;
use std::sync::Arc;

use rustix::fs::{FileType, Mode, OFlags};
use rustix::io::{Errno, Result};

use super::credentials::Credentials;
use super::entry::proc_path;
use super::intent::Place;

/// The settings with which an instance creates files.
pub(super) struct Creation {
    /// The instance's umask. Without one, that of the agent applies.
    pub(super) umask: Option<u32>,
    pub(super) credentials: Arc<Credentials>,
}

impl Creation {
    /// Opens a file, and with `O_CREAT` creates it if it is missing.
    pub(super) fn open(&self, place: &Place, flags: OFlags) -> Result<File> {
        let mode = self.mode(FileType::RegularFile, 0o666);
        if self.umask.is_some()
            && flags.contains(OFlags::CREATE)
            && let Ok(file) = place.open(flags | OFlags::EXCL, mode)
        {
            correct_mode(&file, mode);
            return Ok(file);
        }

        match place.open(flags, mode) {
            Err(Errno::ACCESS) if flags.intersects(OFlags::RWMODE) && self.credentials.is_emulated_root() => {
                self.open_read_only_file(place, flags).map_err(|_| Errno::ACCESS)
            }
            opened => opened,
        }
    }

    pub(super) fn create_directory(&self, place: &Place) -> Result<()> {
        let mode = self.mode(FileType::Directory, 0o777);
        rustix::fs::mkdirat(&place.dir, &place.name, mode)?;

        if self.umask.is_some()
            && let Ok(dir) = place.open(OFlags::PATH | OFlags::DIRECTORY, Mode::empty())
        {
            correct_mode(&dir, mode);
        }
        Ok(())
    }

    fn mode(&self, kind: FileType, widest: u32) -> Mode {
        Mode::from_raw_mode(widest & !self.umask.unwrap_or(0) | self.credentials.kept_bits(kind))
    }

    /// Opens one of the container's own files for writing although its mode forbids that, as user 0 can on Linux.
    fn open_read_only_file(&self, place: &Place, flags: OFlags) -> Result<File> {
        let file = place.pin()?;
        let stat = rustix::fs::fstat(&file)?;
        if stat.st_uid != self.credentials.user || FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
            return Err(Errno::ACCESS);
        }

        let path = proc_path(&file);
        let mode = Mode::from_raw_mode(stat.st_mode & 0o777);
        rustix::fs::chmod(&path, mode | Mode::RUSR | Mode::WUSR)?;
        let opened = rustix::fs::open(&path, flags - OFlags::CREATE, Mode::empty());
        rustix::fs::chmod(&path, mode)?;
        Ok(opened?.into())
    }
}

/// Adds the permissions that the agent's umask has removed from a new file.
fn correct_mode(file: &File, wanted: Mode) {
    let Ok(current) = rustix::fs::fstat(file).map(|stat| Mode::from_raw_mode(stat.st_mode)) else { return };
    if !current.contains(wanted) {
        // Some file systems, such as FAT, have no modes.
        let _ = rustix::fs::chmod(proc_path(file), current | wanted);
    }
}
