//! The kernel lock on a lock directory. The functions block, and must run with the credentials of the container's user.
//!
//! Creating a directory and locking it are two steps, and another instance may lock it in between. The kernel lock alone
//! therefore decides which of them holds it.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;

use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use super::database::{Database, Evidence};
use super::{FileId, database_name};
use crate::host::fs::intent::Place;

/// The mode bit of a directory whose holder has a kernel lock. Without it, the directory may belong to a program that
/// takes none, such as an earlier release. Unlike an extended attribute, it is set atomically with the creation.
const MARK: Mode = Mode::SVTX;

/// The `statfs` types of NFS, SMB, CIFS, SMB2, FUSE, 9P and Ceph, where the holder may be on another machine.
const REMOTE_FILE_SYSTEMS: [u32; 7] = [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x6573_5546, 0x0102_1997, 0x00c3_6400];

/// The `statfs` types of FAT and exFAT, which cannot store the [`MARK`].
const FAT_FILE_SYSTEMS: [u32; 2] = [0x4d44, 0x2011_bab0];

/// The identity of a [`Place`], which keeps no descriptor open.
pub(super) type Key = (FileId, OsString);

impl Place {
    pub(super) fn key(&self) -> io::Result<Key> {
        Ok((FileId::from_file(&self.dir)?, self.name.clone()))
    }

    /// Opens the entry, or returns `None` if it is not a directory that the user can read.
    fn open_directory(&self, flags: OFlags) -> io::Result<Option<File>> {
        match self.open(flags | OFlags::DIRECTORY, Mode::empty()) {
            Ok(directory) => Ok(Some(directory)),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether the database has a rollback journal.
    fn has_journal(&self) -> io::Result<bool> {
        let mut journal = database_name(&self.name).unwrap_or_default().to_owned();
        journal.push("-journal");
        match rustix::fs::statat(&self.dir, journal, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => Ok(true),
            Err(Errno::NOENT | Errno::NAMETOOLONG) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

/// A locked directory. Dropping it releases the kernel lock and leaves the directory.
pub(super) struct Lock {
    directory: File,
    pub(super) key: Key,
    pub(super) database: FileId,
    /// Whether the database had a rollback journal when the lock was acquired.
    pub(super) is_beside_journal: bool,
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a child process that is being started has a copy of the descriptor.
        let _ = rustix::fs::flock(&self.directory, FlockOperation::Unlock);
    }
}

/// The result of an attempt to lock a database.
pub(super) enum Attempt {
    Locked(Lock),
    /// The directory has been created on a file system where it is never taken over.
    Ordinary,
    /// The name exists, and cannot be taken over.
    Busy,
    /// The directory lacks the [`MARK`]. It can be taken over if no other process has the database open.
    Unmarked(Candidate),
}

/// An open lock directory.
pub(super) struct Candidate {
    directory: File,
    place: Place,
    database: FileId,
}

/// Creates a lock directory or finds an abandoned one, and locks it.
pub(super) fn lock(place: Place, database: Database) -> io::Result<Attempt> {
    let file_system = rustix::fs::fstatfs(&place.dir)?.f_type as u32;
    let is_remote = REMOTE_FILE_SYSTEMS.contains(&file_system);
    let mode = Mode::from_raw_mode(0o777) | if is_remote { Mode::empty() } else { MARK };
    let is_new = match rustix::fs::mkdirat(&place.dir, &place.name, mode) {
        Ok(()) if is_remote => return Ok(Attempt::Ordinary),
        Ok(()) => true,
        Err(Errno::EXIST) => false,
        Err(error) => return Err(error.into()),
    };

    let is_database = || if database.evidence == Evidence::Open { place.has_journal() } else { Ok(true) };
    if !is_new && (is_remote || !is_database()?) {
        return Ok(Attempt::Busy);
    }

    let Some(directory) = place.open_directory(OFlags::RDONLY)? else { return Ok(Attempt::Busy) };
    if !is_new && !is_empty(&directory)? {
        return Ok(Attempt::Busy);
    }

    // Even after `mkdirat`, the directory may be a later one that another program has created.
    let is_marked = Mode::from_raw_mode(directory.metadata()?.mode()).contains(MARK)
        || (is_new && FAT_FILE_SYSTEMS.contains(&file_system));

    // An empty file is too little evidence to take over a directory that Husk has not locked. FAT has no mark to check.
    let is_unproven = database.evidence == Evidence::OpenAndEmpty && !FAT_FILE_SYSTEMS.contains(&file_system);
    if !is_new && !is_marked && is_unproven && !place.has_journal()? {
        return Ok(Attempt::Busy);
    }

    let candidate = Candidate { directory, place, database: database.id };
    Ok(if is_marked { candidate.lock()?.map_or(Attempt::Busy, Attempt::Locked) } else { Attempt::Unmarked(candidate) })
}

impl Candidate {
    /// Takes the kernel lock. Returns `None` if another instance has it, or has removed the directory.
    pub(super) fn lock(self) -> io::Result<Option<Lock>> {
        let Self { directory, place, database } = self;
        match rustix::fs::flock(&directory, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => return Ok(None),
            locked => locked?,
        }

        let metadata = directory.metadata()?;
        let current = place.open_directory(OFlags::PATH)?.map(|current| FileId::from_file(&current)).transpose()?;
        if current != Some(FileId::new(&metadata)) {
            return Ok(None);
        }

        let mode = Mode::from_raw_mode(metadata.mode());
        if !mode.contains(MARK) {
            // Without the mark, the next takeover only checks the other processes again.
            let _ = rustix::fs::fchmod(&directory, mode | MARK);
        }
        Ok(Some(Lock { directory, key: place.key()?, database, is_beside_journal: place.has_journal()? }))
    }
}

fn is_empty(directory: &File) -> io::Result<bool> {
    for entry in rustix::fs::Dir::new(directory.try_clone()?)? {
        if !matches!(entry?.file_name().to_bytes(), b"." | b"..") {
            return Ok(false);
        }
    }
    Ok(true)
}
