//! Copies the image store into a backup, and out of one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use husk_util::spare;

use super::ImageStore;
use crate::digest::{Digest, Hashing};
use crate::index::{self, Index, ReadError};
use crate::{files, parity};

/// Read access to a store, whose blobs stay while this value exists. It works on a read-only disk.
pub struct Export {
    pub(crate) store: ImageStore,
    _lock: Option<File>,
}

/// The place from which a blob can be copied.
pub struct BlobSource {
    /// Path of the blob, or of its second copy.
    pub path: PathBuf,
    /// The offset and the right content of a sector that could not be repaired in the file.
    pub patch: Option<(u64, Vec<u8>)>,
}

impl Export {
    /// Repairs the small files of the store in a data directory if possible, and locks it.
    pub fn begin(data_dir: &Path) -> Self {
        let _ = super::redundancy::protect_images(data_dir);
        let store = ImageStore::of(data_dir);
        Self { _lock: store.lock_shared().ok().flatten(), store }
    }

    /// Returns the current index, or `None` if the store has never had one.
    pub fn index(&self) -> io::Result<Option<SavedIndex>> {
        let path = index::current_path(self.store.folder());
        let has_existed = || spare::is_held(&path) || files::may_exist(&index::previous_path(self.store.folder()));

        match spare::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !has_existed() => Ok(None),
            bytes => SavedIndex::parse(bytes?).map(Some),
        }
    }

    /// Returns the index as it was before its last change, if that is usable.
    pub fn previous_index(&self) -> Option<SavedIndex> {
        fs::read(index::previous_path(self.store.folder())).and_then(SavedIndex::parse).ok()
    }

    /// Repairs a blob if possible, and returns its source. Fails if the blob is beyond repair.
    pub fn blob(&self, digest: Digest) -> io::Result<BlobSource> {
        let path = self.store.repaired_blob(digest);
        let error = match Digest::of_file(&path) {
            Ok(found) if found == digest => return Ok(BlobSource { path, patch: None }),
            Ok(_) => io::ErrorKind::InvalidData.into(),
            Err(error) => error,
        };

        let patch = parity::recover(&path, &self.store.parity().join(digest.hex())).ok_or(error)?;
        Ok(BlobSource { path, patch: Some(patch) })
    }
}

/// The image index of a backup.
pub struct SavedIndex {
    bytes: Vec<u8>,
    pub(crate) index: Index,
}

impl SavedIndex {
    /// Parses the content of `index.json`.
    pub fn parse(bytes: Vec<u8>) -> io::Result<Self> {
        match index::decode(&bytes) {
            Ok(index) => Ok(Self { bytes, index }),
            Err(ReadError::Newer(_)) => Err(io::Error::other("it needs a newer husk")),
            Err(_) => Err(io::Error::other("it is damaged")),
        }
    }

    /// Returns the content of `index.json`.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the digests of all blobs, each once.
    pub fn blobs(&self) -> Vec<Digest> {
        let mut blobs = Vec::new();
        for blob in self.index.images.values().flat_map(|record| &record.blobs) {
            if !blobs.contains(blob) {
                blobs.push(*blob);
            }
        }
        blobs
    }

    /// Returns the files with the pods of bundles, relative to the data directory.
    pub fn pod_files(&self) -> impl Iterator<Item = PathBuf> {
        let with_pods = self.index.bundles.iter().filter(|(_, bundle)| bundle.pods.is_some());
        with_pods.map(|(name, _)| crate::paths::pods_path(Path::new(""), name))
    }

    /// Returns the paths and contents of the pod files that the backup lacks and that `data_dir` has. Any other bundle
    /// without its file is accepted from the inbox again.
    pub fn replace_lost_pods(&mut self, data_dir: &Path, is_saved: &dyn Fn(&Path) -> bool) -> Vec<(String, Vec<u8>)> {
        let mut found = Vec::new();
        for (name, bundle) in &self.index.bundles {
            let path = crate::paths::pods_path(Path::new(""), name);
            if bundle.pods.is_none() || is_saved(&path) || name.contains('/') {
                continue;
            }

            match spare::read(&data_dir.join(&path)) {
                Ok(pods) if Some(Digest::of(&pods)) == bundle.pods => found.push((path.display().to_string(), pods)),
                _ => self.index.inbox.retain(|_, processed| *processed != bundle.digest),
            }
        }
        found
    }

    /// Describes each image that needs a blob which is not among the intact ones.
    pub fn damaged_images(&self, intact: &[Digest]) -> Vec<String> {
        let mut messages = Vec::new();
        for (image, record) in &self.index.images {
            if let Some(blob) = record.blobs.iter().find(|blob| !intact.contains(blob)) {
                let names = self.index.names(*image);
                let name = if names.is_empty() { image.to_string() } else { names.join(", ") };
                messages
                    .push(format!("the image {name}, whose blob {blob} is damaged; pull, import or apply it again"));
            }
        }
        messages
    }

    /// Completes the store whose blobs were unpacked in the data directory `staged`.
    ///
    /// A blob that is not intact comes from the store in `data_dir`. If that lacks it too, its images are left out, so
    /// that they are pulled again.
    ///
    /// `verify` may edit the index before it is saved. It also gets the staged store and the current one.
    pub(crate) fn install_with(
        mut self,
        intact: &[Digest],
        staged: &Path,
        data_dir: &Path,
        verify: impl FnOnce(&mut Index, &ImageStore, &ImageStore) -> io::Result<Vec<String>>,
    ) -> io::Result<Vec<String>> {
        let store = ImageStore::of(staged);
        let current = ImageStore::of(data_dir);
        files::make_dir(&store.blobs())?;

        for blob in self.blobs().into_iter().filter(|blob| !intact.contains(blob)) {
            files::remove(&store.blob(blob))?;
            match current.checked_blob(blob) {
                Ok(path) => drop(fs::copy(path, store.blob(blob))?),
                Err(_) => self.forget_blob(blob),
            }
        }

        let missing = verify(&mut self.index, &store, &current)?;

        store.set_signed_only(current.is_signed_only()).map_err(io::Error::other)?;
        files::write(&index::current_path(store.folder()), &serde_json::to_vec_pretty(&self.index)?)?;
        Ok(missing)
    }

    fn forget_blob(&mut self, blob: Digest) {
        let mut lost = Vec::new();
        for (image, record) in &mut self.index.images {
            // Precompiled code for one target is no reason to give up the module or the other code.
            if record.code.iter().any(|code| code.blob == blob) {
                record.code.retain(|code| code.blob != blob);
                record.blobs.retain(|known| *known != blob);
            } else if record.blobs.contains(&blob) {
                lost.push(*image);
            }
        }
        lost.into_iter().for_each(|image| self.index.forget(image));

        // The inbox would ignore an installed bundle that is delivered again.
        let Index { inbox, bundles, .. } = &mut self.index;
        inbox.retain(|_, processed| bundles.values().all(|bundle| bundle.digest != *processed));
    }
}

/// Returns the digest of the bytes that `write` sends to `output`.
pub fn hash_output(
    output: &mut dyn Write,
    write: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
) -> io::Result<Digest> {
    let mut hashing = Hashing::new(output);
    write(&mut hashing)?;
    Ok(hashing.finish().0)
}
