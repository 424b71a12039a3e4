//! Ends the effect of a signature when the node no longer trusts its key.
//!
//! The index keeps the signer, so the image counts as signed again if the key returns.

use std::path::PathBuf;
use std::sync::PoisonError;

use super::ImageStore;
use crate::Digest;
use crate::bundle::{Trust, is_read_failure, managed};
use crate::index::Record;

impl ImageStore {
    /// Makes an image count as signed only while its key is in one of these files or directories.
    pub(crate) fn trust_only(&self, paths: Vec<PathBuf>) {
        *self.0.trusted_keys.lock().unwrap_or_else(PoisonError::into_inner) = Some(paths);
    }

    /// Returns the paths of the trusted keys, if they are known. A settings document may replace them at any time.
    pub(crate) fn trusted_keys(&self) -> Option<Vec<PathBuf>> {
        let own = self.0.trusted_keys.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        Some(managed::or(own, husk_util::internal::parent_dir(self.folder())))
    }

    /// Returns the key that has signed an image, if the node trusts none of its signers any more.
    pub(super) fn removed_key(&self, record: &Record) -> Option<Digest> {
        let key = record.signed_by?;
        let (trust, problems) = Trust::read(&self.trusted_keys()?);
        let is_trusted = record.also_signed_by.iter().chain([&key]).any(|key| trust.knows(*key));

        // A failing disk or a lack of descriptors must not stop every pod.
        (!is_trusted && !problems.iter().any(is_read_failure)).then_some(key)
    }
}
