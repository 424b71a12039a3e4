//! The redb tables, and how their rows are read and written.

use std::io;

use redb::{Database, DatabaseError, ReadableDatabase, ReadableTable, StorageError, TableDefinition, TableError};

use super::Corruption;
use crate::contents::Row;
use crate::medium::RawFile;
use crate::meter::Meter;
use crate::rows::{Detail, Edit, RowKey, Rows, Table};
use crate::value::{Value, digest};

/// Format version of the store. A newer agent reads all earlier versions; an older one quarantines the store.
const FORMAT: u8 = 1;

/// Maps `resource NUL namespace NUL name` to an object.
const OBJECTS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("husk.objects");
/// Maps a pod's UID to its record.
const RECORDS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("husk.records");
/// Maps a name to a metadata entry of the node, called a fact. [`FORMAT_KEY`] exists in every format version.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("husk.meta");

const FORMAT_KEY: &str = "store.format";

/// Unused space that a file may have before it is compacted. Small values take up to four times their size in redb's
/// pages.
const SLACK: u64 = 4 << 20;

/// Magic bytes at the start of every redb file.
const MAGIC: &[u8] = b"redb\x1A\x0A\xA9\x0D\x0A";

/// The reason why a file could not be loaded.
#[derive(Debug)]
pub(super) enum LoadError {
    Damaged(Corruption),
    Disk(io::Error),
}

/// Returns whether most of a file is unused. redb releases space only on a clean shutdown, which is rare on a device.
pub(super) fn is_sparse(rows: &Rows, file_size: u64) -> bool {
    file_size > SLACK + 6 * rows.values().map(|value| value.size() as u64 + 128).sum::<u64>()
}

/// Checks that the file is a redb file, and returns its size.
pub(super) fn check_magic(file: &dyn RawFile, meter: &Meter) -> Result<u64, LoadError> {
    let len = file.size().map_err(LoadError::Disk)?;
    if len == 0 {
        return Err(damaged("it is empty"));
    }
    let mut start = [0; MAGIC.len()];
    if len < MAGIC.len() as u64 {
        return Err(damaged(format!("it is truncated after {len} bytes")));
    }
    meter.read_file(file, 0, &mut start).map_err(|error| damaged(format!("it can't be read: {error}")))?;
    match start {
        start if start == MAGIC => Ok(len),
        [0, 0, 0, 0, 0, 0, 0, 0, 0] => Err(damaged("its header is all zeros")),
        _ => Err(damaged("it is not a Husk store")),
    }
}

pub(super) fn read(database: &Database, detail: Detail) -> Result<Rows, LoadError> {
    let transaction = database.begin_read().map_err(redb::Error::from)?;
    let meta = transaction.open_table(META).map_err(|error| match error {
        TableError::Storage(error) => LoadError::from(redb::Error::from(error)),
        _ => damaged("it is a database of another application"),
    })?;
    let format = meta.get(FORMAT_KEY).map_err(redb::Error::from)?.map(|value| value.value().to_vec());
    match format.as_deref() {
        Some([FORMAT]) => {}
        Some(&[found]) => return Err(LoadError::Damaged(Corruption::NewerFormat { found, supported: FORMAT })),
        _ => return Err(damaged("it has no format version")),
    }

    let mut rows = Rows::new();
    let mut insert = |key: RowKey, bytes: &[u8]| {
        let value = match detail.keeps(&key, bytes.len()) {
            true => Value::Inline(bytes.into()),
            false => Value::Skipped { len: bytes.len(), digest: digest(bytes) },
        };
        rows.insert(key, value);
    };

    let records = transaction.open_table(RECORDS).map_err(redb::Error::from)?;
    for (table, stored) in [(Table::Facts, meta), (Table::Records, records)] {
        for row in stored.iter()? {
            let (name, value) = row?;
            insert(RowKey(table, name.value().into()), value.value());
        }
    }
    for row in transaction.open_table(OBJECTS).map_err(redb::Error::from)?.iter()? {
        let (key, value) = row?;
        let key = str::from_utf8(key.value()).map_err(|_| damaged("the key of an object is unreadable"))?;
        insert(RowKey(Table::Objects, key.into()), value.value());
    }
    Ok(rows)
}

/// Writes one transaction.
pub(super) fn write(database: &Database, edits: &mut dyn Iterator<Item = io::Result<Edit>>) -> Result<(), redb::Error> {
    // One sync per transaction suffices: a page that did not reach the disk fails its checksum, and the previous
    // transaction is used. Quick repair would add 50 % to every write, and the whole file is read and checked at
    // startup anyway.
    let transaction = database.begin_write()?;
    {
        let mut objects = transaction.open_table(OBJECTS)?;
        let mut records = transaction.open_table(RECORDS)?;
        let mut meta = transaction.open_table(META)?;
        for edit in edits {
            let (RowKey(table, name), value) = edit?;
            match (table, value.as_deref()) {
                (Table::Objects, Some(value)) => objects.insert(name.as_bytes(), value)?,
                (Table::Objects, None) => objects.remove(name.as_bytes())?,
                (Table::Records, Some(value)) => records.insert(&*name, value)?,
                (Table::Records, None) => records.remove(&*name)?,
                (Table::Facts, Some(value)) => meta.insert(&*name, value)?,
                (Table::Facts, None) => meta.remove(&*name)?,
            };
        }
    }
    Ok(transaction.commit()?)
}

/// Returns the row that records the format version.
pub(crate) fn format_row() -> Row {
    Row::Fact(FORMAT_KEY.into(), Some([FORMAT].into()))
}

fn damaged(why: impl Into<String>) -> LoadError {
    LoadError::Damaged(Corruption::Damaged(why.into()))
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
