//! The redb tables, and how the database is opened, written and rebuilt.

use std::io;
use std::sync::Arc;

use redb::{Database, DatabaseError, ReadableDatabase, ReadableTable, StorageError, TableDefinition, TableError};

use crate::cipher::ENCRYPTED_VERSION;
use crate::error::{DiskError, OpenError, is_full};
use crate::key::ObjectKey;
use crate::medium::{Medium, RawFile};
use crate::meter::{Meter, Metered};
use crate::object::Object;
use crate::overlay::Overlay;
use crate::secrets::{ENCRYPTED_FACT, Secrets};

/// Format version of the store. A newer agent reads all earlier versions; an older one quarantines the store.
const FORMAT: u8 = 1;

/// Maps `resource NUL namespace NUL name` to an [`Object`].
const OBJECTS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("husk.objects");
/// Maps a pod's UID to its record.
const RECORDS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("husk.records");
/// Maps a name to a metadata entry of the node, called a fact. [`FORMAT_KEY`] exists in every format version.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("husk.meta");

pub(crate) const FORMAT_KEY: &str = "store.format";

/// Size of redb's cache. All data is in memory anyway, so it only has to hold the pages of one transaction.
const CACHE: usize = 1 << 20;

/// Unused space that a file may have before it is compacted. Small values take up to four times their size in redb's
/// pages.
const SLACK: u64 = 4 << 20;

/// Magic bytes at the start of every redb file.
const MAGIC: &[u8] = b"redb\x1A\x0A\xA9\x0D\x0A";

/// A row to write, or to delete if the value is `None`.
#[derive(Clone, Debug)]
pub(crate) enum Row {
    Object(ObjectKey, Option<Arc<Object>>),
    Record(Arc<str>, Option<Arc<[u8]>>),
    Fact(Arc<str>, Option<Arc<[u8]>>),
}

impl Row {
    /// Returns the pod's UID if this row is a pod record.
    pub(crate) fn record(&self) -> Option<Arc<str>> {
        match self {
            Self::Record(uid, _) => Some(uid.clone()),
            Self::Object(..) | Self::Fact(..) => None,
        }
    }
}

/// The contents loaded from disk.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    /// Size of the file in bytes.
    pub(crate) size: u64,
    pub(crate) objects: Vec<Arc<Object>>,
    /// The stored bytes of the objects that are still encrypted.
    pub(crate) encrypted: Vec<(ObjectKey, Vec<u8>)>,
    pub(crate) records: Vec<(Arc<str>, Arc<[u8]>)>,
    pub(crate) facts: Vec<(Arc<str>, Arc<[u8]>)>,
}

impl Loaded {
    /// Returns whether most of the file is unused. redb releases space only on a clean shutdown, which is rare on a
    /// device.
    pub(crate) fn is_sparse(&self) -> bool {
        let objects = self.objects.iter().map(|object| object.weight() as u64);
        let records = self.records.iter().map(|(_, record)| record.len() as u64);
        self.size > SLACK + 6 * objects.chain(records).sum::<u64>()
    }

    pub(crate) fn fact(&self, name: &str) -> Option<&[u8]> {
        self.facts.iter().find(|(fact, _)| &**fact == name).map(|(_, value)| &**value)
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        Some(u64::from_le_bytes(self.fact(name)?.try_into().ok()?))
    }
}

/// The store's file is unusable because of its contents. Holds a human-readable reason.
#[derive(Debug)]
pub(crate) struct Corruption(pub(crate) String);

/// The reason why a file could not be loaded.
#[derive(Debug)]
enum LoadError {
    Damaged(Corruption),
    Disk(io::Error),
}

#[derive(Debug)]
pub(crate) struct Disk {
    /// `None` after a failure, because redb's memory and the disk may then differ. Declared first, so that it is
    /// dropped and flushed before the medium's lock is released.
    database: Option<Database>,
    medium: Box<dyn Medium>,
    meter: Arc<Meter>,
    pub(crate) secrets: Secrets,
}

impl Disk {
    pub(crate) fn new(medium: Box<dyn Medium>, meter: Arc<Meter>) -> Self {
        Self { database: None, medium, meter, secrets: Secrets::default() }
    }

    pub(crate) fn medium(&self) -> &dyn Medium {
        &*self.medium
    }

    /// Opens the existing file and reads all of it. Returns `None` if there is no file.
    pub(crate) fn load(&mut self) -> Result<Result<Option<Loaded>, Corruption>, OpenError> {
        let file = match self.medium.open() {
            Ok(Some(file)) => file,
            Ok(None) => return Ok(Ok(None)),
            Err(error) => return Err(self.open_error("open it", error)),
        };
        match self.load_file(file) {
            Ok((database, loaded)) => {
                self.database = Some(database);
                Ok(Ok(Some(loaded)))
            }
            Err(LoadError::Damaged(damage)) => Ok(Err(damage)),
            Err(LoadError::Disk(error)) if is_full(&error) => self.load_without_writing(),
            Err(LoadError::Disk(error)) => Err(self.open_error("open it", error)),
        }
    }

    /// Loads from a full disk, because pods must still run. redb's recovery writes go to memory, and the database stays
    /// closed.
    fn load_without_writing(&self) -> Result<Result<Option<Loaded>, Corruption>, OpenError> {
        let file = self.medium.open().map_err(|error| self.open_error("open it", error))?;
        match file.map(|file| self.load_file(Box::new(Overlay::new(file)))).transpose() {
            Ok(loaded) => Ok(Ok(loaded.map(|(_, loaded)| loaded))),
            Err(LoadError::Damaged(damage)) => Ok(Err(damage)),
            Err(LoadError::Disk(error)) => Err(self.open_error("open it", error)),
        }
    }

    /// Returns whether the database is open for writing.
    pub(crate) fn is_open(&self) -> bool {
        self.database.is_some()
    }

    /// Writes all rows in one transaction. They are durable when this returns. After an error they may or may not be
    /// stored, and the database must be rebuilt.
    pub(crate) fn write(&mut self, rows: &[Row]) -> Result<(), DiskError> {
        let Some(database) = &self.database else {
            return Err(self.error(io::Error::other("it is closed").into()));
        };
        // This failure leaves the file untouched, so the database stays open.
        self.secrets.prepare(&*self.medium, rows).map_err(|error| self.error(error.into()))?;
        match write(database, rows, &self.secrets, false) {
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
    pub(crate) fn reserve(&self) -> Result<(), DiskError> {
        match self.medium.reserve() {
            Err(error) if is_full(&error) => Err(self.error(error.into())),
            // Any other fault is reported by the write that follows.
            _ => Ok(()),
        }
    }

    /// Extends the reserve after the file has grown, or restores it after redb has truncated the file.
    fn renew_reserve(&self) {
        // The next ordinary commit tries again and reports the error.
        let _ = self.reserve();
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

    /// Closes the database cleanly.
    pub(crate) fn close(&mut self) -> Result<(), DiskError> {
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

    fn load_file(&self, file: Box<dyn RawFile>) -> Result<(Database, Loaded), LoadError> {
        let size = check_magic(&*file)?;
        let database = self.open_database(file)?;
        let loaded = Loaded { size, ..read(&database)? };
        Ok((database, loaded))
    }

    fn build(&mut self, rows: &[Row], retires_old: bool) -> Result<Database, redb::Error> {
        self.secrets.prepare(&*self.medium, rows)?;
        let database = self.open_database(self.medium.create()?)?;
        write(&database, rows, &self.secrets, true)?;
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

/// Checks that the file is a redb file, and returns its size.
fn check_magic(file: &dyn RawFile) -> Result<u64, LoadError> {
    let len = file.size().map_err(LoadError::Disk)?;
    if len == 0 {
        return Err(damaged("it is empty"));
    }
    let mut start = [0; MAGIC.len()];
    if len < MAGIC.len() as u64 {
        return Err(damaged(format!("it is truncated after {len} bytes")));
    }
    file.read(0, &mut start).map_err(|error| damaged(format!("it can't be read: {error}")))?;
    match start {
        start if start == MAGIC => Ok(len),
        [0, 0, 0, 0, 0, 0, 0, 0, 0] => Err(damaged("its header is all zeros")),
        _ => Err(damaged("it is not a Husk store")),
    }
}

fn read(database: &Database) -> Result<Loaded, LoadError> {
    let transaction = database.begin_read().map_err(redb::Error::from)?;
    let meta = transaction.open_table(META).map_err(|error| match error {
        TableError::Storage(error) => LoadError::from(redb::Error::from(error)),
        _ => damaged("it is a database of another application"),
    })?;
    let format = meta.get(FORMAT_KEY).map_err(redb::Error::from)?.map(|value| value.value().to_vec());
    match format.as_deref() {
        Some([FORMAT]) => {}
        Some([version]) => {
            return Err(damaged(format!(
                "it has format version {version}, this agent supports {FORMAT}: it is from a newer agent"
            )));
        }
        _ => return Err(damaged("it has no format version")),
    }
    let facts = meta.iter().map_err(redb::Error::from)?;
    let facts = facts.map(|row| row.map(|(name, value)| (name.value().into(), value.value().into())));
    let facts = facts.collect::<Result<_, _>>().map_err(redb::Error::from)?;
    let records = transaction.open_table(RECORDS).map_err(redb::Error::from)?;
    let records = records.iter().map_err(redb::Error::from)?;
    let records = records.map(|row| row.map(|(uid, record)| (uid.value().into(), record.value().into())));
    let records = records.collect::<Result<_, _>>().map_err(redb::Error::from)?;
    let (mut objects, mut encrypted) = (Vec::new(), Vec::new());
    for row in transaction.open_table(OBJECTS).map_err(redb::Error::from)?.iter().map_err(redb::Error::from)? {
        let (key, value) = row.map_err(redb::Error::from)?;
        let unreadable = || damaged(format!("its object {} is unreadable", String::from_utf8_lossy(key.value())));
        let name = ObjectKey::from_bytes(key.value()).ok_or_else(unreadable)?;
        if value.value().first() == Some(&ENCRYPTED_VERSION) {
            encrypted.push((name, value.value().to_vec()));
        } else {
            objects.push(Arc::new(Object::from_bytes(name, value.value()).ok_or_else(unreadable)?));
        }
    }
    Ok(Loaded { size: 0, objects, encrypted, records, facts })
}

/// Writes one transaction. That of a new file also has the marker of encryption and the locked objects.
fn write(database: &Database, rows: &[Row], secrets: &Secrets, is_new_file: bool) -> Result<(), redb::Error> {
    // One sync per transaction suffices: a page that did not reach the disk fails its checksum, and the previous
    // transaction is used. Quick repair would add 50 % to every write, and the whole file is read and checked at
    // startup anyway.
    let transaction = database.begin_write()?;
    {
        let mut objects = transaction.open_table(OBJECTS)?;
        let mut records = transaction.open_table(RECORDS)?;
        let mut meta = transaction.open_table(META)?;
        if is_new_file {
            if secrets.is_encrypted {
                meta.insert(ENCRYPTED_FACT, &[ENCRYPTED_VERSION][..])?;
            }
            for (key, bytes) in &secrets.locked {
                objects.insert(&*key.to_bytes(), bytes.as_slice())?;
            }
        }
        for row in rows {
            match row {
                Row::Object(key, Some(object)) => drop(objects.insert(&*key.to_bytes(), &*secrets.encode(object)?)?),
                Row::Object(key, None) => drop(objects.remove(&*key.to_bytes())?),
                Row::Record(uid, Some(record)) => drop(records.insert(&**uid, &**record)?),
                Row::Record(uid, None) => drop(records.remove(&**uid)?),
                Row::Fact(name, Some(value)) => drop(meta.insert(&**name, &**value)?),
                Row::Fact(name, None) => drop(meta.remove(&**name)?),
            }
        }
    }
    Ok(transaction.commit()?)
}

/// Returns the row that records the format version.
pub(crate) fn format_row() -> Row {
    Row::Fact(FORMAT_KEY.into(), Some([FORMAT].into()))
}

fn damaged(why: impl Into<String>) -> LoadError {
    LoadError::Damaged(Corruption(why.into()))
}

impl From<DatabaseError> for LoadError {
    fn from(error: DatabaseError) -> Self {
        redb::Error::from(error).into()
    }
}

impl From<redb::Error> for LoadError {
    fn from(error: redb::Error) -> Self {
        match error {
            // This error kind comes from redb itself or from a failed read: see `Metered`.
            redb::Error::Io(error) if error.kind() == io::ErrorKind::InvalidData => damaged(error.to_string()),
            redb::Error::Io(error) => Self::Disk(error),
            redb::Error::Corrupted(why) => damaged(format!("it is damaged: {why}")),
            other => damaged(other.to_string()),
        }
    }
}

impl From<StorageError> for LoadError {
    fn from(error: StorageError) -> Self {
        redb::Error::from(error).into()
    }
}
