//! Keeps the redundant data from which damaged files of the store are repaired.

use std::path::{Path, PathBuf};

use husk_util::internal::spare::{self, Removal};

use super::ImageStore;
use crate::digest::Digest;
use crate::error::StoreError;
use crate::index::Index;
use crate::{files, parity};

/// Repairs the index and the pods of bundles, and creates the spares and parity files that are missing.
///
/// # Errors
/// Fails if the index is unusable.
pub fn protect_images(data_dir: &Path) -> Result<(), StoreError> {
    let store = ImageStore::of(data_dir);
    let _lock = store.lock_shared()?;
    Index::protect(store.folder());

    let index = store.index()?;
    for (name, _) in index.bundles.iter().filter(|(_, bundle)| bundle.pods.is_some()) {
        spare::protect(&crate::bundle::pods_path(data_dir, name), Removal::IsDamage, |text| text.contains("kind"));
    }
    store.add_parity(&index);

    // A restored store has only its index and its blobs.
    if index.images.is_empty() { Ok(()) } else { store.create_dirs() }
}

impl ImageStore {
    /// Replaces missing or damaged parity files. Images work without them, so it gives up silently on a full disk.
    pub(super) fn add_parity(&self, index: &Index) {
        let blobs = index.images.values().flat_map(|record| &record.blobs);
        let unprotected = blobs.filter(|blob| parity::load(&self.parity().join(blob.hex())).is_none());
        let _ =
            unprotected.filter(|blob| Digest::of_file(&self.blob(**blob)).ok() == Some(**blob)).try_for_each(|blob| {
                files::make_dir(&self.parity())?;
                parity::create(&self.blob(*blob), &self.parity().join(blob.hex()))
            });
    }

    /// Returns the path of a blob, after repairing it if that is necessary and possible.
    pub(super) fn repaired_blob(&self, digest: Digest) -> PathBuf {
        let path = self.blob(digest);
        parity::repair(&path, &self.parity().join(digest.hex()));
        path
    }

    pub(super) fn parity(&self) -> PathBuf {
        self.folder().join("parity")
    }
}
