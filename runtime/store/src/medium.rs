//! Storage backend of a store: a file, or a test double.

mod file;
mod overlay;
mod unread;

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use husk_util::{Durability, FileMode, Replacement, lost_found, separate_inode, spare};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use self::file::PlainFile;
pub(crate) use self::overlay::Overlay;
use self::unread::UnreadFiles;
use crate::erase::erase;
use crate::error::{OpenError, is_fault, is_full};

/// The number that stands for the store's own files among the sets of unread files.
pub(crate) const IN_PLACE: u64 = 0;

/// Number of quarantined stores to keep. The newest are kept.
const MAX_QUARANTINED: usize = 3;

/// Suffix of the second name under which a file waits to be erased.
const RETIRED: &str = ".retired";

/// Maximum size of the key file in bytes.
const MAX_KEY_FILE: u64 = 1 << 16;

/// Bytes that are reserved in addition to twice the length of the file.
const RESERVE_MARGIN: u64 = 1 << 20;

/// An open file of a store.
pub trait RawFile: Debug + Send + Sync {
    /// Returns the length of the file.
    fn size(&self) -> io::Result<u64>;
    /// Fills `out` with the bytes at `offset`.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    /// Writes all of `data` at `offset`, extending the file if necessary.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Blocks until everything written is durable.
    fn sync(&self) -> io::Result<()>;
}

/// A named location that holds one store.
pub trait Medium: Debug + Send + Sync {
    /// Returns the name of the store for use in messages.
    fn name(&self) -> String;
    /// Opens the store's file, if it exists.
    fn open(&self) -> io::Result<Option<Box<dyn RawFile>>>;
    /// Creates an empty temporary file that can later replace the store's file.
    fn create(&self) -> io::Result<Box<dyn RawFile>>;
    /// Atomically and durably replaces the store's file with the created one. Open files are unaffected.
    fn publish(&self) -> io::Result<()>;
    /// Removes the created file.
    fn discard(&self);
    /// Quarantines the store's file by renaming it with the next free number, and returns the new name.
    fn set_aside(&self) -> io::Result<String>;
    /// Returns the highest number of any quarantined file, or 0 if there is none.
    fn set_aside_number(&self) -> io::Result<u64>;
    /// Allocates disk space for the store's file and for its next growth. The default reserves nothing.
    fn reserve(&self) -> io::Result<()> {
        Ok(())
    }
    /// Returns the name of the key file for use in messages.
    fn key_name(&self) -> String {
        format!("of {}", self.name())
    }
    /// Returns the contents of the key file, if it exists. The default has none.
    fn read_key(&self) -> io::Result<Option<String>> {
        Ok(None)
    }
    /// Atomically and durably creates the key file. The default fails.
    fn create_key(&self, _contents: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Durably marks the store's file to be erased once it has been replaced. The default does nothing.
    fn retire(&self) -> io::Result<()> {
        Ok(())
    }
    /// Overwrites and removes the retired file if it has been replaced, and otherwise removes the mark. The default
    /// does nothing.
    fn erase_retired(&self) -> io::Result<()> {
        Ok(())
    }
    /// Returns whether a file of the journal exists.
    fn has_journal(&self) -> bool {
        false
    }
    /// Returns the name of copy 0 or 1 of the journal for use in messages.
    fn journal_name(&self, copy: usize) -> String {
        format!("{}.journal-{copy}", self.name())
    }
    /// Opens or durably creates a copy of the journal.
    fn open_journal(&self, _copy: usize) -> io::Result<Box<dyn RawFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Returns whether a copy of the journal is marked as lacking frames.
    fn is_stale(&self, _copy: usize) -> bool {
        false
    }
    /// Durably sets or removes that mark.
    fn set_stale(&self, _copy: usize, _is_stale: bool) -> io::Result<()> {
        Ok(())
    }
    /// Waits before failed reads are repeated.
    fn pause(&self, _delay: Duration) {}
    /// Returns the numbers of the sets of unread files in ascending order. It includes 0 after an interrupted move.
    fn unread(&self) -> io::Result<Vec<u64>> {
        Ok(Vec::new())
    }
    /// Moves the database, the journal and its marks into a new set of unread files.
    fn keep_unread(&self, _number: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Opens a set for reading. Set 0 consists of the store's own files.
    fn open_unread(&self, _number: u64) -> io::Result<Box<dyn Medium>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Erases a set, if it exists.
    fn discard_unread(&self, _number: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A file in a directory, locked against other agents while this value exists. It is created with mode 0600 because it
/// holds secrets.
#[derive(Debug)]
pub(crate) struct FileMedium {
    path: PathBuf,
    directory: PathBuf,
    /// The held lock file. The lock is released however the process exits. While the disk prevents its creation,
    /// nothing is written.
    lock: OnceLock<File>,
}

impl FileMedium {
    pub(crate) fn new(path: &Path) -> Result<Self, OpenError> {
        let directory = match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
            _ => PathBuf::from("."),
        };
        let medium = Self { path: path.to_owned(), directory, lock: OnceLock::new() };
        match medium.lock() {
            Err(OpenError::Io { error, .. }) if is_fault(&error) => Ok(medium),
            // `e2fsck` may have removed the lock file from a disk that has no room for another.
            Err(OpenError::Io { error, .. }) if is_full(&error) && medium.has_journal() => Ok(medium),
            result => result.map(|()| medium),
        }
    }

    fn lock(&self) -> Result<(), OpenError> {
        if self.lock.get().is_some() {
            return Ok(());
        }

        let path = &self.path;
        let failed =
            |operation| move |error| OpenError::Io { name: path.display().to_string(), doing: operation, error };
        // Lock a separate file, because the store's file can be replaced while it is in use.
        let name = with_suffix(path, ".lock");
        let opened = match options().open(&name) {
            // After the loss of an inode, `e2fsck` can leave this name on a directory, which can be locked as well.
            Err(error) if is_fault(&error) || error.kind() == io::ErrorKind::IsADirectory => {
                File::open(&name).or(Err(error))
            }
            opened => opened,
        };
        let mut lock = opened.map_err(failed("create its lock file"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut pid = String::new();
                let _ = lock.take(16).read_to_string(&mut pid);
                return Err(OpenError::InUse { path: path.to_owned(), by: pid.trim().parse().ok() });
            }
            Err(TryLockError::Error(error)) => return Err(failed("lock it")(error)),
        }

        // `e2fsck` can also leave the name on another file, whose content must survive.
        if lock.metadata().is_ok_and(|file| file.nlink() == 1) {
            // The PID is only for a second agent's error message, so ignore write errors such as a full disk.
            let _ =
                lock.set_len(0).and_then(|()| lock.rewind()).and_then(|()| writeln!(lock, "{}", std::process::id()));
        }
        self.lock.get_or_init(|| lock);
        Ok(())
    }

    fn check_locked(&self) -> io::Result<()> {
        self.lock().map_err(|error| match error {
            OpenError::Io { error, .. } => error,
            in_use => io::Error::other(in_use.to_string()),
        })
    }

    fn open_journal_for_writing(&self, copy: usize) -> io::Result<File> {
        self.check_locked()?;
        let path = self.journal_path(copy);
        if options().open(&path)?.metadata()?.len() == 0 {
            self.sync_directory()?;
        }

        if copy == 1 {
            separate_inode(&path, &self.journal_path(0));
        }
        lost_found::label(&path);
        options().open(path)
    }

    fn unread_files(&self, number: u64) -> UnreadFiles {
        UnreadFiles { store: self.path.clone(), number }
    }

    /// Returns whether any process holds the lock. Creates and writes nothing.
    pub(crate) fn is_locked(path: &Path) -> bool {
        let Ok(lock) = File::open(with_suffix(path, ".lock")) else { return false };
        let is_locked = matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
        // Unlock explicitly, for the same reason as in `drop`.
        let _ = lock.unlock();
        is_locked
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(&self.directory)?.sync_all()
    }

    /// Returns the numbers of the quarantined files in ascending order.
    fn quarantine_numbers(&self) -> io::Result<Vec<u64>> {
        self.numbers(&with_suffix(&self.path, ".corrupt-"))
    }

    /// Returns the numbers that follow `prefix` in the directory's entries, in ascending order.
    fn numbers(&self, prefix: &Path) -> io::Result<Vec<u64>> {
        let prefix = prefix.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            numbers.extend(name.to_str().and_then(|name| name.strip_prefix(&prefix)?.parse::<u64>().ok()));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn journal_path(&self, copy: usize) -> PathBuf {
        journal_path(&self.path, copy)
    }

    fn key_path(&self) -> PathBuf {
        self.path.with_extension("key")
    }

    fn quarantine_path(&self, number: u64) -> PathBuf {
        with_suffix(&self.path, &format!(".corrupt-{number}"))
    }
}

impl Drop for FileMedium {
    fn drop(&mut self) {
        // Unlock explicitly: a process that has just been forked also has the file open, so closing it would not
        // release the lock.
        let _ = self.lock.get().map(File::unlock);
    }
}

impl Medium for FileMedium {
    fn name(&self) -> String {
        self.path.display().to_string()
    }

    fn open(&self) -> io::Result<Option<Box<dyn RawFile>>> {
        if !may_exist(&self.path) {
            return Ok(None);
        }

        let opened = self.check_locked().and_then(|()| OpenOptions::new().read(true).write(true).open(&self.path));
        let Some(file) = if_exists(or_read_only(opened, &self.path))? else { return Ok(None) };
        Ok(Some(Box::new(file)))
    }

    fn create(&self) -> io::Result<Box<dyn RawFile>> {
        self.check_locked()?;
        let file = options().truncate(true).open(with_suffix(&self.path, ".new"))?;
        Ok(Box::new(PlainFile::writable(file)))
    }

    fn publish(&self) -> io::Result<()> {
        fs::rename(with_suffix(&self.path, ".new"), &self.path)?;
        lost_found::label(&self.path);
        self.sync_directory()
    }

    fn discard(&self) {
        let _ = fs::remove_file(with_suffix(&self.path, ".new"));
    }

    fn set_aside(&self) -> io::Result<String> {
        let mut numbers = self.quarantine_numbers()?;
        let next = numbers.last().map_or(1, |last| last.saturating_add(1));
        let path = self.quarantine_path(next);
        fs::rename(&self.path, &path)?;
        self.sync_directory()?;
        numbers.push(next);
        for old in &numbers[..numbers.len().saturating_sub(MAX_QUARANTINED)] {
            let _ = fs::remove_file(self.quarantine_path(*old));
        }
        Ok(path.display().to_string())
    }

    fn set_aside_number(&self) -> io::Result<u64> {
        Ok(self.quarantine_numbers()?.last().copied().unwrap_or(0))
    }

    /// redb grows its file by doubling it, as a sparse file. The blocks are allocated beyond the end of the file
    /// instead of in a separate file, which would have to be released first: whatever fills the disk would take that
    /// space at once.
    fn reserve(&self) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(&self.path)?;
        let metadata = file.metadata()?;
        let wanted = metadata.len().saturating_mul(2).saturating_add(RESERVE_MARGIN);
        if metadata.blocks().saturating_mul(512) >= wanted {
            return Ok(());
        }
        match rustix::io::retry_on_intr(|| fallocate(&file, FallocateFlags::KEEP_SIZE, 0, wanted)) {
            // UBIFS and JFFS2 cannot preallocate.
            Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn key_name(&self) -> String {
        self.key_path().display().to_string()
    }

    fn read_key(&self) -> io::Result<Option<String>> {
        let path = self.key_path();
        match fs::metadata(&path) {
            // A dangling symlink is an error, because its target may be on a disk that is not mounted yet.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => Ok(None),
            // Reading a FIFO or a device might never end.
            Ok(file) if !file.is_file() || file.len() > MAX_KEY_FILE => {
                Err(io::Error::other("expected a small regular file"))
            }
            _ => String::from_utf8(spare::read(&path)?).map(Some).map_err(io::Error::other),
        }
    }

    fn create_key(&self, contents: &str) -> io::Result<()> {
        let path = self.key_path();
        if self.has_journal() && spare::is_held(&path) {
            return Err(io::Error::other("it is missing, and has not been restored from its spare yet"));
        }

        let replacement =
            Replacement::new(&path, FileMode::PRIVATE, Durability::OldOrNew).via(with_suffix(&path, ".new"));
        let staged = replacement.stage(&mut |mut file| file.write_all(contents.as_bytes()))?;
        if self.has_journal() { spare::update(&path, || staged.commit()) } else { staged.commit() }?;
        // The caller does not use a key that may not be durable, so a later attempt must not find it.
        self.sync_directory().inspect_err(|_| drop(fs::remove_file(self.key_path())))
    }

    /// A hard link keeps the file's blocks allocated when it is replaced, even across a power cut.
    fn retire(&self) -> io::Result<()> {
        self.erase_retired()?;
        match fs::hard_link(&self.path, with_suffix(&self.path, RETIRED)) {
            Ok(()) => self.sync_directory(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            // Some file systems, such as FAT, have no hard links. Encrypting without erasing is still an improvement.
            Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    fn erase_retired(&self) -> io::Result<()> {
        let path = with_suffix(&self.path, RETIRED);
        if fs::symlink_metadata(&path).is_err() {
            return Ok(());
        }
        // The replacement must be durable first, or a power cut could bring back the erased file as the store.
        self.sync_directory()?;
        erase(&path)
    }

    fn has_journal(&self) -> bool {
        (0..2).any(|copy| may_exist(&self.journal_path(copy)))
    }

    fn journal_name(&self, copy: usize) -> String {
        self.journal_path(copy).display().to_string()
    }

    fn open_journal(&self, copy: usize) -> io::Result<Box<dyn RawFile>> {
        let opened = if_exists(or_read_only(self.open_journal_for_writing(copy), &self.journal_path(copy)))?;
        let file = opened.ok_or(Errno::ROFS)?;
        file.drop_cache();
        Ok(Box::new(file))
    }

    fn is_stale(&self, copy: usize) -> bool {
        may_exist(&stale_path(&self.path, copy))
    }

    fn set_stale(&self, copy: usize, is_stale: bool) -> io::Result<()> {
        let path = stale_path(&self.path, copy);
        if is_stale {
            options().open(path)?;
        } else {
            if_exists(fs::remove_file(path))?;
        }
        self.sync_directory()
    }

    fn pause(&self, delay: Duration) {
        std::thread::sleep(delay);
    }

    fn unread(&self) -> io::Result<Vec<u64>> {
        self.numbers(&self.path.with_extension("unread-"))
    }

    fn keep_unread(&self, number: u64) -> io::Result<()> {
        self.check_locked()?;
        self.unread_files(number).fill()
    }

    fn open_unread(&self, number: u64) -> io::Result<Box<dyn Medium>> {
        Ok(Box::new(self.unread_files(number)))
    }

    fn discard_unread(&self, number: u64) -> io::Result<()> {
        self.check_locked()?;
        self.unread_files(number).erase()
    }
}

/// Opens a file for reading if the disk has refused to open it for writing.
fn or_read_only(opened: io::Result<File>, path: &Path) -> io::Result<PlainFile> {
    match opened {
        Err(error) if is_fault(&error) || (is_full(&error) && may_exist(path)) => {
            PlainFile::read_only(path, Errno::from_io_error(&error).unwrap_or(Errno::IO))
        }
        opened => opened.map(PlainFile::writable),
    }
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

fn journal_path(store: &Path, copy: usize) -> PathBuf {
    store.with_extension(format!("journal-{copy}"))
}

fn stale_path(store: &Path, copy: usize) -> PathBuf {
    store.with_extension(format!("stale-{copy}"))
}

fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).mode(0o600);
    options
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
