//! The files of a store, and how the database is opened, written and rebuilt.

mod journaled;
mod recovery;
mod stamp;
mod stubs;
mod tables;
mod unread;

use std::io;
use std::sync::Arc;

use redb::{Database, DatabaseError};

use self::journaled::Journaled;
pub(crate) use self::stamp::Digests;
pub(crate) use self::stubs::Evictable;
use self::tables::LoadError;
pub(crate) use self::tables::format_row;
pub(crate) use self::unread::{Progress, Salvaged};
use crate::bodies::Summarize;
use crate::contents::{Loaded, Row};
use crate::error::{DiskError, OpenError, is_fault, is_full};
use crate::medium::{Medium, Overlay, RawFile};
use crate::meter::{Meter, Metered};
use crate::object::Object;
use crate::report::Finding;
use crate::rows::{Detail, Edit, Rows};
use crate::secrets::{Secrets, Stubs};

/// Size of redb's cache. No read is served from it, so it only has to hold the pages of one transaction.
const CACHE: usize = 1 << 20;

/// When the database, which is all that earlier agents read, is updated from the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Follow {
    /// Before a transaction is acknowledged.
    EveryCommit,
    /// When the store is opened, maintained or closed.
    Periodically,
}

/// The reason why the contents of the store's file are unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Corruption {
    #[error("{0}")]
    Damaged(String),
    #[error("it has format version {found}, this agent supports {supported}: it is from a newer agent")]
    NewerFormat { found: u8, supported: u8 },
}

/// The rows and the size of the database's file, or `None` if there is no file.
type Stored = Result<Option<(Rows, u64)>, Corruption>;

#[derive(Debug)]
pub(crate) struct Disk {
    /// `None` after a failure, because redb's memory and the disk may then differ. Declared first, so that it is
    /// dropped and flushed before the medium's lock is released.
    database: Option<Database>,
    medium: Box<dyn Medium>,
    meter: Arc<Meter>,
    pub(crate) secrets: Secrets,
    journaled: Option<Journaled>,
    /// Without it, all bodies stay in memory.
    pub(crate) summarize: Option<Summarize>,
    /// The objects whose bodies have been written since the state last took this list.
    pub(crate) evictable: Vec<Evictable>,
    pub(crate) findings: Vec<Finding>,
    /// Describes the data that could not be recovered at opening.
    pub(crate) losses: Vec<String>,
    /// The number of the set in which the opening has kept unread files, and the extent to which it has read them.
    pub(crate) kept: Option<(u64, Progress)>,
    /// The number of that set while its files are still in place.
    unmoved: Option<u64>,
}

impl Disk {
    pub(crate) fn new(medium: Box<dyn Medium>, meter: Arc<Meter>) -> Self {
        Self {
            database: None,
            medium,
            meter,
            secrets: Secrets::default(),
            journaled: None,
            summarize: None,
            evictable: Vec::new(),
            findings: Vec::new(),
            losses: Vec::new(),
            kept: None,
            unmoved: None,
        }
    }

    pub(crate) fn medium(&self) -> &dyn Medium {
        &*self.medium
    }

    /// Opens the existing file and reads all of it. Returns `None` if there is no file.
    pub(crate) fn load(&mut self) -> Result<Result<Option<Loaded>, Corruption>, OpenError> {
        let load = |(rows, size)| Loaded { is_sparse: tables::is_sparse(&rows, size), ..Loaded::new(rows) };
        let loaded = self.read_rows(Detail::Whole)?.map(|found| found.map(load));
        if let Some(why) = loaded.iter().flatten().find_map(|loaded| loaded.unreadable.first()) {
            self.database = None;
            return Ok(Err(Corruption::Damaged(why.clone())));
        }
        Ok(loaded)
    }

    /// Decrypts the objects from [`load`](Self::load).
    pub(crate) fn decrypt(&mut self, loaded: &mut Loaded) {
        self.secrets.open(&*self.medium, loaded, Stubs::default());
    }

    /// Opens the database and reads its rows.
    fn read_rows(&mut self, detail: Detail) -> Result<Stored, OpenError> {
        let file = match self.medium.open() {
            Ok(Some(file)) => file,
            Ok(None) => return Ok(Ok(None)),
            Err(error) => return Err(self.open_error("open it", error)),
        };
        match self.load_file(file, detail) {
            Ok((database, loaded)) => {
                self.database = Some(database);
                Ok(Ok(Some(loaded)))
            }
            Err(LoadError::Damaged(damage)) => Ok(Err(damage)),
            Err(LoadError::Disk(error)) if is_full(&error) || is_fault(&error) || self.medium.has_journal() => {
                self.load_without_writing(detail)
            }
            Err(LoadError::Disk(error)) => Err(self.open_error("open it", error)),
        }
    }

    /// Loads from a disk that refuses writes, because pods must still run. redb's recovery writes go to memory, and the
    /// database stays closed.
    fn load_without_writing(&self, detail: Detail) -> Result<Stored, OpenError> {
        let file = self.medium.open().map_err(|error| self.open_error("open it", error))?;
        match file.map(|file| self.load_file(Box::new(Overlay::new(file)), detail)).transpose() {
            Ok(loaded) => Ok(Ok(loaded.map(|(_, loaded)| loaded))),
            Err(LoadError::Damaged(damage)) => Ok(Err(damage)),
            Err(LoadError::Disk(error)) => Err(self.open_error("open it", error)),
        }
    }

    /// Returns whether the journal or the database is open for writing.
    pub(crate) fn is_open(&self) -> bool {
        self.has_journal() || self.database.is_some()
    }

    /// Writes all rows in one transaction. They are durable when this returns. After an error they may or may not be
    /// stored, and the database must be rebuilt.
    pub(crate) fn write(&mut self, rows: &[Row]) -> Result<(), DiskError> {
        let Some(database) = &self.database else {
            return Err(self.error(io::Error::other("it is closed").into()));
        };
        // This failure leaves the file untouched, so the database stays open.
        self.secrets.prepare(&*self.medium, rows).map_err(|error| self.error(error.into()))?;
        let written = tables::write(database, &mut self.secrets.encode_rows(rows));
        match written {
            Ok(()) => {
                self.secrets.written(rows);
                self.meter.transaction();
                self.renew_reserve();
                Ok(())
            }
            Err(error) => {
                self.database = None;
                Err(self.error(error))
            }
        }
    }

    /// Writes a new file with these rows and replaces the existing one with it.
    ///
    /// After a failed write or sync, the state of the disk is unknown: the page cache may hold data that the disk
    /// lacks, and a later sync does not report that. The rebuild therefore uses nothing from the old file.
    pub(crate) fn rebuild(&mut self, rows: &[Row]) -> Result<(), DiskError> {
        self.database = None;
        self.replace(rows, false)
    }

    /// Replaces the file by one in which the current key encrypts all Secrets, and erases the old file. Does nothing
    /// but complete an interrupted erasure if the file already is such a one.
    pub(crate) fn encrypt(&mut self, rows: impl FnOnce() -> Vec<Row>) -> Result<(), DiskError> {
        if self.has_journal() {
            return self.encrypt_journal(rows);
        }

        let was_encrypted = self.secrets.is_encrypted;
        if !was_encrypted || self.secrets.uses_old_key {
            // Only a transaction may reopen the database, because it also reserves versions.
            if !self.is_open() {
                return Err(self.error(io::Error::other("an earlier write failed").into()));
            }
            self.secrets.is_encrypted = true;
            if let Err(error) = self.replace(&rows(), true) {
                self.secrets.is_encrypted = was_encrypted;
                return Err(error);
            }
        }
        self.medium.erase_retired().map_err(|error| self.error(error.into()))
    }

    /// Writes a new file with these rows and publishes it. If writing it fails, the old database stays as it is.
    fn replace(&mut self, rows: &[Row], retires_old: bool) -> Result<(), DiskError> {
        let built = self.build(rows, retires_old);
        if built.is_err() {
            self.medium.discard();
        }
        self.database = Some(built.map_err(|error| self.error(error))?);
        self.secrets.written(rows);
        self.secrets.uses_old_key = false;
        self.meter.transaction();
        self.renew_reserve();
        Ok(())
    }

    /// Allocates the space that is reserved for deletions and pod records. A failure leaves the database open.
    pub(crate) fn reserve(&mut self) -> Result<(), DiskError> {
        let reserved = match &mut self.journaled {
            Some(Journaled { journal, .. }) if journal.exists() => journal.reserve(),
            _ => self.medium.reserve(),
        };
        match reserved {
            Err(error) if is_full(&error) => Err(self.error(error.into())),
            // Any other fault is reported by the write that follows.
            _ => Ok(()),
        }
    }

    /// Extends the reserve after the file has grown, or restores it after redb has truncated the file.
    fn renew_reserve(&self) {
        // The next ordinary commit tries again and reports the error.
        let _ = self.medium.reserve();
    }

    /// Replaces a mostly empty file by a new one with these rows. Without space for that, it writes `changed` to the
    /// old file.
    pub(crate) fn compact(&mut self, rows: &[Row], changed: &[Row]) -> Result<(), DiskError> {
        match self.rebuild(rows) {
            Err(error) if error.is_full() && matches!(self.load(), Ok(Ok(Some(_)))) && self.is_open() => {
                self.write(changed)
            }
            rebuilt => rebuilt,
        }
    }

    /// Makes the next transaction write all rows.
    pub(crate) fn invalidate(&mut self) {
        self.database = None;
        self.invalidate_journal();
    }

    /// Makes the journal's next frame a snapshot.
    pub(crate) fn invalidate_journal(&mut self) {
        if let Some(journaled) = &mut self.journaled {
            journaled.journal.invalidate();
        }
    }

    /// Returns the locked objects that the key file decrypts now.
    pub(crate) fn unlock(&mut self) -> Vec<Arc<Object>> {
        self.secrets.retry(&*self.medium)
    }

    /// Closes the database cleanly.
    pub(crate) fn close(&mut self) -> Result<(), DiskError> {
        self.set_follow(Follow::EveryCommit)?;
        let closed = self.database.take().map(Database::close);
        self.renew_reserve();
        match closed {
            None | Some(Ok(())) => Ok(()),
            Some(Err(error)) => Err(self.error(error.into())),
        }
    }

    pub(crate) fn open_error(&self, operation: &'static str, error: io::Error) -> OpenError {
        OpenError::Io { name: self.medium.name(), doing: operation, error }
    }

    fn load_file(&self, file: Box<dyn RawFile>, detail: Detail) -> Result<(Database, (Rows, u64)), LoadError> {
        let size = tables::check_magic(&*file, &self.meter)?;
        let database = self.open_database(file)?;
        let rows = tables::read(&database, detail)?;
        Ok((database, (rows, size)))
    }

    fn build(&mut self, rows: &[Row], retires_old: bool) -> Result<Database, redb::Error> {
        self.secrets.prepare(&*self.medium, rows)?;
        let database = self.create_database(&mut self.secrets.encode_store(rows))?;
        self.publish(database, retires_old)
    }

    fn create_database(&self, edits: &mut dyn Iterator<Item = io::Result<Edit>>) -> Result<Database, redb::Error> {
        let database = self.open_database(self.medium.create()?)?;
        tables::write(&database, edits)?;
        Ok(database)
    }

    fn publish(&mut self, database: Database, retires_old: bool) -> Result<Database, redb::Error> {
        if retires_old {
            self.medium.retire()?;
        }
        self.database = None;
        self.medium.publish()?;
        Ok(database)
    }

    fn open_database(&self, file: Box<dyn RawFile>) -> Result<Database, DatabaseError> {
        Database::builder()
            .set_cache_size(CACHE)
            // Without this, a cleanly closed file is trusted, and redb may panic if it is corrupt.
            .set_check_integrity_on_open(true)
            .create_with_backend(Metered::new(file, self.meter.clone()))
    }

    fn error(&self, error: redb::Error) -> DiskError {
        let error = match error {
            redb::Error::Io(error) => error,
            other => io::Error::other(other.to_string()),
        };
        DiskError { name: self.medium.name(), error }
    }
}
