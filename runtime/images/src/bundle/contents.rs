//! Access to the manifests and images of a bundle that is not installed, for `husk run` and `husk check`.

use husk_engine::Image;

use super::error::BundleError;
use super::pods::PodFile;
use super::read::Bundle;
use crate::store::import::Origin;
use crate::{Digest, ImageStore, Reference, StoreError};

impl Bundle {
    /// Returns the manifest files.
    pub fn manifests(&self) -> &[PodFile] {
        &self.pods
    }

    /// Returns the digest of the image that a pod of the bundle means by `name`, if the bundle contains it.
    pub fn image_digest(&self, name: &str) -> Option<Digest> {
        let wanted: Reference = name.parse().ok()?;
        let is_wanted = |image: &&super::read::Image| match wanted.digest() {
            Some(digest) => image.descriptor.digest == digest || image.indexes.contains(&digest),
            None => image.name.tagged() == wanted.tagged(),
        };
        self.images.iter().find(is_wanted).map(|image| image.descriptor.digest)
    }

    /// Copies the images into a store, and returns each with its name in the bundle.
    ///
    /// The copies have no names, so only their digests select them. They count as unsigned, so the store takes none of
    /// their precompiled code.
    ///
    /// # Errors
    /// Fails if an image is invalid, or if the store cannot be written.
    pub fn unpack_images(&self, store: &ImageStore) -> Result<Vec<(Reference, Image)>, BundleError> {
        let mut unpacked = Vec::new();
        for image in &self.images {
            let origin = Origin::Layout(self.layout(), image.descriptor.clone());
            let digest = store.import_as(&origin, &[], None)?.digest;

            let held = store.open_leased(&image.name.with_digest(digest))?;
            let held = held.ok_or_else(|| StoreError::Unknown(image.name.tagged()))?;
            unpacked.push((image.name.clone(), held.image));
        }
        Ok(unpacked)
    }
}
