//! Operations on a store as a whole: verifying its files, and copying its contents. All but [`contents`] may block.

use std::io;
use std::sync::Arc;

use super::Store;
use crate::contents::Contents;
use crate::disk::{Disk, Follow};
use crate::error::DiskError;
use crate::report::Finding;

impl Store {
    /// Returns a consistent copy of the contents, including the records that are not written yet.
    pub fn contents(&self) -> Contents {
        let rows = self.read().all_rows();
        let mut contents = Contents::default();
        rows.into_iter().for_each(|row| contents.push(row));
        contents
    }

    /// Reads the journal from the disk, repairs it, and updates the database. [`take_findings`](Self::take_findings) returns the outcome.
    pub fn maintain(&self) {
        let mut disk = self.disk();
        self.maintain_disk(&mut disk);
        if disk.may_have_damaged_body() && self.drop_damaged(&mut disk) {
            self.maintain_disk(&mut disk);
        }
    }

    pub(super) fn maintain_disk(&self, disk: &mut Disk) {
        let rows = self.read().all_rows();
        disk.maintain(&rows);
        self.write().evict(&mut disk.evictable);
        self.bodies.sweep();
    }

    /// Returns whether a copy is known to be incomplete, so that [`maintain`](Self::maintain) should be called soon.
    pub fn needs_maintenance(&self) -> bool {
        self.disk().needs_maintenance()
    }

    /// Removes and returns the findings of opening and maintaining the store.
    pub fn take_findings(&self) -> Vec<Finding> {
        std::mem::take(&mut self.disk().findings)
    }

    /// Sets when the database is updated.
    ///
    /// # Errors
    /// Fails if the database cannot be updated now. The setting takes effect regardless.
    pub fn set_follow(&self, follow: Follow) -> Result<(), DiskError> {
        self.disk().set_follow(follow)
    }

    /// Encrypts data with the device key, which is created if necessary.
    ///
    /// # Errors
    /// Fails if the key file is unusable.
    pub fn seal(&self, plain: Vec<u8>) -> io::Result<Vec<u8>> {
        crate::secrets::seal(self.disk().medium(), plain)
    }

    /// Decrypts the result of [`seal`](Self::seal).
    ///
    /// # Errors
    /// Fails if the key file is unusable, or if the data or the key has changed.
    pub fn unseal(&self, sealed: Vec<u8>) -> io::Result<Arc<[u8]>> {
        crate::secrets::unseal(self.disk().medium(), sealed)
    }
}
