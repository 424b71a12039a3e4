//! Opens stored images, and verifies them against their digests.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, Weak};
use std::time::{Duration, Instant};

use husk_engine::{Image, ImageConfig};

use super::{ImageStore, LeasedImage, Opened, resolve};
use crate::digest::Digest;
use crate::error::{StoreError, io_error_at};
use crate::index::Record;
use crate::layout::MAX_DOCUMENT;
use crate::lease::Lease;
use crate::oci::{Descriptor, Manifest};
use crate::reference::Reference;
use crate::store::staging::Staging;
use crate::{files, tree};

/// Age at which an opened image is verified again on its next use, because a sector may have failed meanwhile.
const VERIFY_AFTER: Duration = Duration::from_secs(3600);

impl ImageStore {
    /// Opens and leases the named image, if it exists. It stays in the store until the result is dropped.
    pub(crate) fn open_leased(&self, reference: &Reference) -> Result<Option<LeasedImage>, StoreError> {
        let lock = self.lock_shared()?;
        let index = self.index()?;
        let digest = index.resolve(reference);
        let Some((digest, record)) = digest.and_then(|digest| Some((digest, index.images.get(&digest)?))) else {
            return Ok(None);
        };
        let removed_key = self.removed_key(record);
        let unsigned = removed_key.map(|_| Record { signed_by: None, code: Vec::new(), ..record.clone() });
        let record = unsigned.as_ref().unwrap_or(record);

        let (lease, bytes, is_signed) = (self.lease(digest)?, record.bytes, record.signed_by.is_some());
        let access = record.access.clone().unwrap_or_default();
        let known = self.opened().get(&digest).filter(|opened| opened.code == record.code).cloned();
        if let Some(Opened { image, verified, code }) = known {
            if verified.elapsed() > VERIFY_AFTER {
                self.opened().insert(digest, Opened { image: image.clone(), code, verified: Instant::now() });
                self.verify_in_background(digest, record.clone(), lease.clone());
            }
            return Ok(Some(LeasedImage { image, digest, bytes, is_signed, removed_key, access, lease }));
        }

        // The lease protects the image from removal while the lock is released.
        drop(lock);
        let image = self.open_verified(digest, record)?;
        Ok(Some(LeasedImage { image, digest, bytes, is_signed, removed_key, access, lease }))
    }

    fn verify_in_background(&self, digest: Digest, record: Record, lease: Option<Arc<Lease>>) {
        let store = self.clone();
        let _ = std::thread::Builder::new().spawn(move || {
            let _lease = lease;
            if let Err(error) = store.open_verified(digest, &record) {
                tracing::warn!("cannot verify image {digest}: {error}");
            }
        });
    }

    /// Verifies, repairs, opens and caches a leased image.
    fn open_verified(&self, digest: Digest, record: &Record) -> Result<Image, StoreError> {
        let lock = self.lock_shared()?;
        let image = self.open_image(digest, record)?;
        drop(lock);
        let image = image.map_or_else(|| self.unpack_again(digest, record), Ok)?;

        let entry = Opened { image: image.clone(), code: record.code.clone(), verified: Instant::now() };
        self.opened().insert(digest, entry);
        Ok(image)
    }

    /// Leases those of the named images that exist. They stay in the store until the result is dropped.
    pub(crate) fn reserve(&self, names: &[String]) -> Result<Vec<Arc<Lease>>, StoreError> {
        let _lock = self.lock_shared()?;
        let index = self.index()?;
        let digests = names.iter().filter_map(|name| resolve(&index, name).ok());
        let leases: Vec<_> = digests.map(|digest| self.lease(digest)).collect::<Result<_, _>>()?;
        Ok(leases.into_iter().flatten().collect())
    }

    /// Acquires a lease on an image. The store must be locked.
    fn lease(&self, digest: Digest) -> Result<Option<Arc<Lease>>, StoreError> {
        let mut leases = self.0.leases.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(lease) = leases.get(&digest).and_then(Weak::upgrade) {
            lease.touch();
            return Ok(Some(lease));
        }
        let lease = Lease::acquire(&self.leases(), digest).map_err(io_error_at(&self.leases()))?;
        leases.retain(|_, lease| lease.strong_count() > 0);
        leases.extend(lease.iter().map(|lease| (digest, Arc::downgrade(lease))));
        Ok(lease)
    }

    /// Opens an image and verifies it against its recorded digests. Returns `None` if its files must be unpacked again.
    pub(super) fn open_image(&self, digest: Digest, record: &Record) -> Result<Option<Image>, StoreError> {
        let (_, manifest) = self.manifest(digest)?;
        let config = self.document(manifest.config.digest)?;
        let stop_signal = crate::stop_signal::parse(&manifest, &config);
        let config = manifest.image_config(&config).map_err(|detail| StoreError::damaged(digest, detail))?;
        let config = ImageConfig { code: self.code(record), ..config };

        let path = match manifest.only_module() {
            Some(module) => self.checked_blob(module.digest)?,
            None if tree::digest(&self.root(digest)).is_ok_and(|found| Some(found) == record.files) => {
                self.root(digest)
            }
            None => return Ok(None),
        };
        let image = Image::open_with(path, config)?.with_stop_signal(stop_signal);
        Ok(Some(image.with_release_1_modules(&self.release_1_modules(record))))
    }

    fn unpack_again(&self, digest: Digest, record: &Record) -> Result<Image, StoreError> {
        tracing::warn!("files of image {digest} are missing or damaged; unpacking them again");
        let staging = Staging::begin(self)?;
        let (_, manifest) = self.manifest(digest)?;
        let config = self.document(manifest.config.digest)?;
        let config = manifest.image_config(&config).map_err(|detail| StoreError::damaged(digest, detail))?;
        let layer = |layer: &Descriptor| self.checked_blob(layer.digest);
        let found = staging.unpack(&manifest, config.working_dir.as_deref(), layer)?;
        if record.files.is_some_and(|recorded| recorded != found) {
            tracing::warn!("files of image {digest} differ from the original import, although its layers are intact");
        }
        let lock = self.lock_exclusive()?;
        let mut index = self.index_copy()?;
        staging.move_root_into_store(&self.root(digest), found)?;
        if let Some(record) = index.images.get_mut(&digest).filter(|record| record.files != Some(found)) {
            record.files = Some(found);
            index.save(self.folder())?;
        }
        drop(lock);
        let record = Record { files: Some(found), ..record.clone() };
        let changed_error =
            || StoreError::Damaged { what: "the root".into(), detail: "it changed during verification".into() };
        self.open_image(digest, &record)?.ok_or_else(changed_error)
    }

    /// Verifies the digest of a blob and returns its path.
    pub(crate) fn checked_blob(&self, digest: Digest) -> Result<PathBuf, StoreError> {
        let path = self.repaired_blob(digest);
        match Digest::of_file(&path) {
            Ok(found) if found == digest => Ok(path),
            Ok(found) => Err(StoreError::damaged(digest, format!("its content has the digest {found}"))),
            Err(error) => Err(StoreError::unreadable(digest, &self.blob(digest), &error)),
        }
    }

    pub(crate) fn document(&self, digest: Digest) -> Result<Vec<u8>, StoreError> {
        let bytes = files::read(&self.repaired_blob(digest), MAX_DOCUMENT);
        let bytes = bytes.map_err(|error| StoreError::unreadable(digest, &self.blob(digest), &error))?;
        match Digest::of(&bytes) {
            found if found == digest => Ok(bytes),
            found => Err(StoreError::damaged(digest, format!("its content has the digest {found}"))),
        }
    }

    pub(crate) fn manifest(&self, digest: Digest) -> Result<(Vec<u8>, Manifest), StoreError> {
        let text = self.document(digest)?;
        let manifest = Manifest::parse(&text).map_err(|detail| StoreError::damaged(digest, detail))?;
        Ok((text, manifest))
    }
}
