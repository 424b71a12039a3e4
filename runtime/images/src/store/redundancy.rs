//! Keeps the redundant data from which damaged files of the store are repaired.
//!
//! A parity file covers one sector of a blob. On ext4, a whole copy also covers the blob's inode and a sector that cannot
//! be written.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use std::{fs, io};

use husk_util::spare::Removal;
use husk_util::{lost_found, separate_inode, spare};

use super::ImageStore;
use crate::digest::Digest;
use crate::disk::Disk;
use crate::error::StoreError;
use crate::index::Index;
use crate::parity::Outcome;
use crate::{files, parity};

/// Maximum size in bytes of a blob that has a copy even if space is short.
const SMALL_BLOB: u64 = 1 << 20;
/// Time after which an agent copies larger blobs. They must not delay its start, or outlast a rollback.
const LARGE_COPY_DELAY: Duration = Duration::from_secs(1800);

/// Repairs the index and the pods of bundles, and creates the spares, parity files and copies that are missing.
///
/// # Errors
/// Fails if the index is unusable.
pub fn protect_images(data_dir: &Path) -> Result<(), StoreError> {
    static FIRST_CALL: OnceLock<Instant> = OnceLock::new();
    let max_copy =
        if FIRST_CALL.get_or_init(Instant::now).elapsed() < LARGE_COPY_DELAY { SMALL_BLOB } else { u64::MAX };

    let store = ImageStore::of(data_dir);
    let _lock = store.lock_shared()?;
    Index::protect(store.folder());

    let index = store.index()?;
    for (name, _) in index.bundles.iter().filter(|(_, bundle)| bundle.pods.is_some()) {
        spare::protect(&crate::paths::pods_path(data_dir, name), Removal::IsDamage, |text| text.contains("kind"));
    }
    store.protect_blobs_up_to(&index, max_copy);

    // A restored store has only its index and its blobs.
    if index.images.is_empty() { Ok(()) } else { store.create_dirs() }
}

impl ImageStore {
    /// Restores missing blobs, parity files and copies. Images work without the latter two, so failures are silent.
    pub(super) fn protect_blobs(&self, index: &Index) {
        self.protect_blobs_up_to(index, u64::MAX);
    }

    fn protect_blobs_up_to(&self, index: &Index, max_copy: u64) {
        for blob in index.images.values().flat_map(|record| &record.blobs) {
            if !self.blob(*blob).exists() {
                self.repaired_blob(*blob);
            }
            let _ = self.protect_blob(*blob, max_copy);
        }
        self.label_blobs();
    }

    /// Lets the blobs return from `lost+found`. The directories of blobs and of copies can share a block of inodes.
    fn label_blobs(&self) {
        for dir in [self.folder().to_owned(), self.blobs(), self.copies()] {
            lost_found::label_entries(&dir);
        }
    }

    fn protect_blob(&self, digest: Digest, max_copy: u64) -> io::Result<()> {
        let blob = self.blob(digest);
        let parity = self.parity().join(digest.hex());
        let copy = self.copies().join(digest.hex());

        let len = blob.metadata()?.len();
        let needs_parity = parity::load(&parity).is_none();
        let needs_copy =
            !copy.metadata().is_ok_and(|copy| copy.len() == len) && len <= max_copy && self.affords_copy(len);
        if (needs_parity || needs_copy) && !has_digest(&blob, digest) {
            return Ok(());
        }

        if needs_parity {
            files::make_dir(&self.parity())?;
            parity::create(&blob, &parity)?;
        }
        if needs_copy {
            files::make_dir(&self.copies())?;
            write_copy(&blob, &copy).inspect_err(|_| drop(fs::remove_file(&copy)))?;
        }
        separate_inode(&copy, &blob);
        Ok(())
    }

    /// Removes the copies of large, intact blobs if space is short. Returns the number of bytes freed.
    pub(crate) fn release_copies(&self, disk: Disk) -> u64 {
        if stays_spacious(disk, 0) {
            return 0;
        }

        let release = |copy: fs::DirEntry| {
            let len = copy.metadata().ok().filter(|copy| copy.len() >= SMALL_BLOB)?.len();
            let digest = Digest::of_file(&self.blobs().join(copy.file_name())).ok()?;
            (copy.file_name() == *digest.hex() && fs::remove_file(copy.path()).is_ok()).then_some(len)
        };
        fs::read_dir(self.copies()).into_iter().flatten().map_while(Result::ok).filter_map(release).sum()
    }

    /// Returns whether the store is on ext4, and a copy of this size would not cause a garbage collection.
    fn affords_copy(&self, len: u64) -> bool {
        let has_room = |disk: Disk| stays_spacious(disk, len) || len < SMALL_BLOB.min(disk.available / 16);
        let is_ext4 = rustix::fs::statfs(self.folder()).is_ok_and(|stat| stat.f_type == 0xef53);
        is_ext4 && Disk::from_path(self.folder()).is_ok_and(has_room)
    }

    /// Returns the path of a blob, after repairing it if that is necessary and possible. If the disk rejects the repair,
    /// returns the path of its copy.
    pub(crate) fn repaired_blob(&self, digest: Digest) -> PathBuf {
        let blob = self.blob(digest);
        let copy = self.copies().join(digest.hex());
        let is_lost = match parity::repair(&blob, &self.parity().join(digest.hex())) {
            Outcome::Intact | Outcome::Repaired => false,
            Outcome::Unwritable => true,
            Outcome::Unknown => copy.exists() && !has_digest(&blob, digest),
        };
        if !is_lost || !has_digest(&copy, digest) {
            return blob;
        }

        // While the old file is open, the next copy cannot get its bad blocks. The rename needs no free space.
        let _old = files::open(&blob);
        if files::make_dir(&self.blobs()).and_then(|()| fs::rename(&copy, &blob)).is_err() {
            // Another reader may have renamed it.
            return if copy.exists() { copy } else { blob };
        }

        spare::report_repair(&blob);
        let _ = self.protect_blob(digest, u64::MAX);
        self.label_blobs();
        blob
    }

    pub(super) fn copies(&self) -> PathBuf {
        self.folder().join("copies")
    }

    pub(super) fn parity(&self) -> PathBuf {
        self.folder().join("parity")
    }
}

/// Returns whether a third of the disk is free after writing this many bytes.
fn stays_spacious(disk: Disk, bytes: u64) -> bool {
    disk.available.saturating_sub(bytes) > disk.capacity / 3
}

/// Writes the copy of a blob. One that a crash has interrupted is too short, and is written again.
fn write_copy(blob: &Path, copy: &Path) -> io::Result<()> {
    files::remove(copy)?;
    files::create(copy)?;
    // Moving the file to another inode is cheap while it is empty.
    separate_inode(copy, blob);

    let mut file = fs::File::options().write(true).open(copy)?;
    io::copy(&mut files::open(blob)?, &mut file)?;
    file.sync_all()
}

fn has_digest(path: &Path, digest: Digest) -> bool {
    Digest::of_file(path).is_ok_and(|found| found == digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_is_released_unless_it_is_the_last() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = ImageStore::at(dir.path());
        let content = vec![1; SMALL_BLOB as usize];
        let write = |dir: PathBuf| {
            files::make_dir(&dir).and_then(|()| fs::write(dir.join(Digest::of(&content).hex()), &content))
        };
        let release = |available| store.release_copies(Disk { capacity: 100, available });

        write(store.copies()).expect("written");
        assert_eq!(release(10), 0);

        write(store.blobs()).expect("written");
        assert_eq!([50, 10, 10].map(release), [0, SMALL_BLOB, 0]);
    }
}
