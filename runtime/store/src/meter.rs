//! Adapter between redb and the file. It counts writes, and distinguishes an unreadable file from an unwritable disk.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use redb::{BackendError, StorageBackend};

use crate::medium::RawFile;

/// Minimum write unit of flash in bytes.
const PAGE: u64 = 4096;

/// Number of times that a read is tried at once, if no other file has the data.
pub(crate) const READ_ATTEMPTS: usize = 8;

/// Write statistics since the store was opened, including the writes of opening it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Number of transactions that became durable.
    pub transactions: u64,
    /// Number of bytes passed to the file.
    pub bytes: u64,
    /// Total size in bytes of the 4 KiB pages that syncs flushed. This is the flash wear, excluding file system
    /// overhead.
    pub flash_bytes: u64,
    /// Number of syncs.
    pub syncs: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Meter {
    transactions: AtomicU64,
    bytes: AtomicU64,
    flash_bytes: AtomicU64,
    syncs: AtomicU64,
    failed_reads: AtomicU64,
}

impl Meter {
    pub(crate) fn read(&self) -> Written {
        Written {
            transactions: self.transactions.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
            flash_bytes: self.flash_bytes.load(Relaxed),
            syncs: self.syncs.load(Relaxed),
        }
    }

    /// Returns the number of reads of the database that the disk has failed.
    pub(crate) fn failed_reads(&self) -> u64 {
        self.failed_reads.load(Relaxed)
    }

    /// Reads from the database's file, with retries.
    pub(crate) fn read_file(&self, file: &dyn RawFile, offset: u64, out: &mut [u8]) -> io::Result<()> {
        for _ in 1..READ_ATTEMPTS {
            match file.read(offset, out) {
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => {}
                result => return result,
            }
        }

        let result = file.read(offset, out);
        self.failed_reads.fetch_add(u64::from(result.is_err()), Relaxed);
        result
    }

    pub(crate) fn transaction(&self) {
        self.transactions.fetch_add(1, Relaxed);
    }
}

#[derive(Debug)]
pub(crate) struct Metered {
    pub(crate) file: Box<dyn RawFile>,
    meter: Arc<Meter>,
    unsynced: Mutex<BTreeSet<u64>>,
}

impl Metered {
    pub(crate) fn new(file: Box<dyn RawFile>, meter: Arc<Meter>) -> Self {
        Self { file, meter, unsynced: Mutex::default() }
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync()?;
        let pages = std::mem::take(&mut *self.unsynced.lock().unwrap_or_else(PoisonError::into_inner)).len();
        self.meter.flash_bytes.fetch_add(pages as u64 * PAGE, Relaxed);
        self.meter.syncs.fetch_add(1, Relaxed);
        Ok(())
    }

    pub(crate) fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write(offset, data)?;
        let pages = offset / PAGE..(offset + data.len() as u64).div_ceil(PAGE);
        self.unsynced.lock().unwrap_or_else(PoisonError::into_inner).extend(pages);
        self.meter.bytes.fetch_add(data.len() as u64, Relaxed);
        Ok(())
    }
}

impl StorageBackend for Metered {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.size()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        // The kind distinguishes this from a failed write, and `failed_reads` from damage.
        self.meter
            .read_file(&*self.file, offset, out)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error).into())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.write_at(offset, data)?)
    }
}
