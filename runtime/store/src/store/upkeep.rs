//! Operations on a store as a whole: verifying its files, and copying its contents. All but [`contents`] may block.

use std::io;
use std::sync::Arc;

use super::Store;
use crate::contents::Contents;
use crate::disk::{Disk, Follow};
use crate::error::DiskError;
use crate::report::Finding;

/// Returns a consistent copy of the contents, including the records that are not written yet.
pub fn contents(store: &Store) -> Contents {
    let rows = store.read().all_rows();
    let mut contents = Contents::default();
    rows.into_iter().for_each(|row| contents.push(row));
    contents
}

/// Reads the journal from the disk, repairs it, and updates the database. [`findings`] returns the outcome.
pub fn maintain(store: &Store) {
    let mut disk = store.disk();
    store.maintain(&mut disk);
    if disk.may_have_damaged_body() && store.drop_damaged(&mut disk) {
        store.maintain(&mut disk);
    }
}

impl Store {
    pub(super) fn maintain(&self, disk: &mut Disk) {
        let rows = self.read().all_rows();
        disk.maintain(&rows);
        self.write().evict(&mut disk.evictable);
        self.bodies.sweep();
    }
}

/// Returns whether a copy is known to be incomplete, so that [`maintain`] should be called soon.
pub fn needs_maintenance(store: &Store) -> bool {
    store.disk().needs_maintenance()
}

/// Removes and returns the findings of opening and maintaining the store.
pub fn findings(store: &Store) -> Vec<Finding> {
    std::mem::take(&mut store.disk().findings)
}

/// Sets when the database is updated.
///
/// # Errors
/// Fails if the database cannot be updated now. The setting takes effect regardless.
pub fn set_follow(store: &Store, follow: Follow) -> Result<(), DiskError> {
    store.disk().set_follow(follow)
}

/// Encrypts data with the device key, which is created if necessary.
///
/// # Errors
/// Fails if the key file is unusable.
pub fn seal(store: &Store, plain: Vec<u8>) -> io::Result<Vec<u8>> {
    crate::secrets::seal(store.disk().medium(), plain)
}

/// Decrypts the result of [`seal`].
///
/// # Errors
/// Fails if the key file is unusable, or if the data or the key has changed.
pub fn unseal(store: &Store, sealed: Vec<u8>) -> io::Result<Arc<[u8]>> {
    crate::secrets::unseal(store.disk().medium(), sealed)
}
