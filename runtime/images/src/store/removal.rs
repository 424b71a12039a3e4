//! Removes images, and the files that no image refers to.

use std::collections::BTreeSet;
use std::fs;

use super::{ImageStore, resolve};
use crate::digest::Digest;
use crate::error::StoreError;
use crate::index::Index;
use crate::reference::Reference;
use crate::store::staging::Staging;
use crate::{files, lease, partials};

impl ImageStore {
    /// Removes a name from its image. Removing the last name also removes the image, and fails if it is in use. Given a
    /// digest, removes the image with all its names.
    pub fn remove(&self, name: &str) -> Result<Vec<String>, StoreError> {
        let _lock = self.lock_exclusive()?;
        let mut index = self.index_copy()?;
        let digest = resolve(&index, name)?;
        let names = index.names(digest);
        let tagged = name.parse().ok().filter(Reference::has_tag).map(|name| name.tagged()).unwrap_or_default();
        let removed = match names.len() > 1 && index.references.get(&tagged) == Some(&digest) {
            true => {
                index.references.remove(&tagged);
                vec![tagged]
            }
            false => {
                if lease::is_held(&self.leases(), digest) {
                    return Err(StoreError::InUse(name.into()));
                }
                if self.retained_images(&index)?.contains(&digest) {
                    return Err(StoreError::Retained(name.into()));
                }
                index.forget(digest);
                names.into_iter().chain([digest.to_string()]).collect()
            }
        };
        index.save(self.folder())?;
        self.sweep(&index);
        Ok(removed)
    }

    /// Removes the given images unless they are in use, are retained or belong to a bundle. Returns the removed images
    /// and the bytes freed.
    pub(crate) fn remove_unused(&self, digests: &[Digest]) -> Result<(Vec<Digest>, u64), StoreError> {
        let _lock = self.lock_exclusive()?;
        let mut index = self.index_copy()?;
        let before = self.bytes();
        let retained = self.retained_images(&index)?;
        let removed: Vec<Digest> = digests
            .iter()
            .copied()
            .filter(|digest| !retained.contains(digest))
            // A bundle's pods hold no lease while the agent is down, and its images could not be pulled again.
            .filter(|digest| !index.bundles.values().any(|bundle| bundle.images.contains(digest)))
            .filter(|digest| index.images.contains_key(digest) && !lease::is_held(&self.leases(), *digest))
            .collect();
        removed.iter().for_each(|digest| index.forget(*digest));
        if !removed.is_empty() {
            // No object refers to these, or their images would have been retained.
            index.bindings.retain(|binding| binding.images.iter().all(|(_, image)| !removed.contains(image)));
            index.save(self.folder())?;
        }
        self.sweep(&index);
        Ok((removed, before.saturating_sub(self.bytes())))
    }

    /// Removes unreferenced files, left by a power loss or by a removed image. The store must be locked.
    pub(super) fn sweep(&self, index: &Index) {
        let blobs: BTreeSet<String> = index.images.values().flat_map(|record| &record.blobs).map(Digest::hex).collect();
        let images: BTreeSet<String> = index.images.keys().map(Digest::hex).collect();
        for (folder, referenced) in [
            (self.blobs(), &blobs),
            (self.parity(), &blobs),
            (self.copies(), &blobs),
            (self.roots(), &images),
            (self.leases(), &images),
        ] {
            for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
                let is_referenced = entry.file_name().to_str().is_some_and(|name| referenced.contains(name));
                if !is_referenced && let Err(error) = files::remove(&entry.path()) {
                    tracing::warn!("failed to remove {}: {error}", entry.path().display());
                }
            }
        }
        Staging::sweep(&self.staging());
        partials::sweep(&self.partials(), false);
        self.opened().retain(|digest, _| index.images.contains_key(digest));
    }

    fn bytes(&self) -> u64 {
        files::dir_size(&self.blobs()) + files::dir_size(&self.copies()) + files::dir_size(&self.roots())
    }
}
