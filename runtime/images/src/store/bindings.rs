//! Looks up the images that the pods of bundles were shipped with.

use husk_engine::ENGINE_VERSION;

use super::ImageStore;
use crate::binding::{Bound, Shipment};
use crate::code::metering_name;
use crate::{Digest, Reference, StoreError};

impl ImageStore {
    /// Resolves a name for a pod. Of several images with the same content, the most useful one is last.
    pub(crate) fn bound(&self, shipment: &Shipment, name: &Reference) -> Result<Bound, StoreError> {
        let index = self.snapshot()?;

        let mut bound = index.bound(shipment, &name.tagged());
        if let Bound::To(images) = &mut bound {
            // Another bundle must not cost the pod its signature or its precompiled code.
            let metering = metering_name(self.metering());
            images.sort_by_key(|image| {
                let signed =
                    index.images.get(image).filter(|it| it.signed_by.is_some() && self.removed_key(it).is_none());
                signed.map(|record| record.code.iter().any(|code| code.runs_on(ENGINE_VERSION, metering)))
            });
        }
        Ok(bound)
    }

    /// Returns the manifest digest of the image that a name stands for in a pod, if the store has it.
    pub fn find_for_pod(&self, shipment: Option<&Shipment>, name: &str) -> Option<Digest> {
        match shipment.zip(name.parse::<Reference>().ok()).map(|(shipment, name)| self.bound(shipment, &name)) {
            Some(Ok(Bound::To(images))) => images.last().copied(),
            Some(Ok(Bound::Lost) | Err(_)) => None,
            Some(Ok(Bound::Not)) | None => self.find(name).ok().map(|image| image.digest),
        }
    }

    /// Returns whether a bundle has brought an image.
    pub(crate) fn is_from_bundle(&self, image: Digest) -> Result<bool, StoreError> {
        Ok(self.snapshot()?.is_from_bundle(image))
    }
}
