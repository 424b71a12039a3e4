//! Ends the effect of a signature when the node no longer trusts its key.
//!
//! The index keeps the signer, so the image counts as signed again if the key returns.

use std::path::PathBuf;
use std::sync::PoisonError;

use super::ImageStore;
use crate::index::Record;
use crate::paths::managed_keys_or;
use crate::{Digest, Reference, StoreError};

/// Returns whether the keys at these paths include no signer of an image. The store itself parses no keys.
type RevocationCheck = fn(&[PathBuf], &Record) -> bool;

#[derive(Debug)]
pub(super) struct TrustedKeys {
    paths: Vec<PathBuf>,
    is_revoked: RevocationCheck,
}

impl ImageStore {
    /// Makes an image count as signed only while its key is in one of these files or directories.
    pub(crate) fn trust_only(&self, paths: Vec<PathBuf>, is_revoked: RevocationCheck) {
        *self.0.trusted_keys.lock().unwrap_or_else(PoisonError::into_inner) = Some(TrustedKeys { paths, is_revoked });
    }

    /// Returns the paths of the trusted keys, if they are known. A settings document may replace them at any time.
    pub(crate) fn trusted_keys(&self) -> Option<Vec<PathBuf>> {
        let own = self.0.trusted_keys.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.paths.clone();
        Some(managed_keys_or(own, husk_util::parent_dir(self.folder())))
    }

    /// Returns the manifest digest of a stored image, and the keys that are known to have signed it.
    pub(crate) fn signers(&self, name: &Reference) -> Result<Option<(Digest, Vec<Digest>)>, StoreError> {
        let _lock = self.lock_shared()?;
        let index = self.index()?;
        Ok(index.resolve(name).and_then(|digest| {
            let record = index.images.get(&digest)?;
            Some((digest, record.also_signed_by.iter().copied().chain(record.signed_by).collect()))
        }))
    }

    /// Records further keys whose signatures of a stored image have been verified.
    #[cfg(feature = "pull")]
    pub(crate) fn add_signers(&self, digest: Digest, signers: &[Digest]) -> Result<(), StoreError> {
        let _lock = self.lock_exclusive()?;
        let mut index = self.index_copy()?;
        if let Some(record) = index.images.get_mut(&digest) {
            record.also_signed_by.extend(signers);
        }
        index.save(self.folder())
    }

    /// Returns the key that has signed an image, if the node trusts none of its signers any more.
    pub(super) fn removed_key(&self, record: &Record) -> Option<Digest> {
        let key = record.signed_by?;
        let is_revoked = self.0.trusted_keys.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.is_revoked;
        is_revoked(&self.trusted_keys()?, record).then_some(key)
    }
}
