//! Resolves the images of a bundle's pod to those that it was shipped with.

use std::sync::Arc;

use husk_api::k8s::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{ImageUnavailable, Images, PullRequest, ResolvedImage, damaged, missing, present, signed_only};
use crate::access::Workload;
use crate::binding::{Bound, Shipment};
use crate::reference::Reference;

impl Images {
    /// Returns a handle that resolves names for this pod.
    #[must_use]
    pub fn for_pod(&self, metadata: &ObjectMeta, spec: Option<&PodSpec>) -> Self {
        let shipment = spec.and_then(|spec| Shipment::from_pod(metadata, spec));
        let images = Self { shipment: shipment.map(Arc::new), ..self.for_workload(metadata, spec) };
        match self.host_paths.for_pod(metadata, spec) {
            std::borrow::Cow::Owned(host_paths) => images.with_host_paths(host_paths),
            std::borrow::Cow::Borrowed(_) => images,
        }
    }

    /// Like [`for_pod`](Self::for_pod), but ignores the images that the pod was shipped with.
    #[must_use]
    pub fn for_workload(&self, metadata: &ObjectMeta, spec: Option<&PodSpec>) -> Self {
        Self { workload: spec.and_then(|spec| Workload::from_pod(metadata, spec)), ..self.clone() }
    }

    /// Returns the `imageID` of the image that the pod was shipped with under this name, if the store has it.
    pub async fn shipped_id(&self, name: &str) -> Option<String> {
        let shipment = self.shipment.clone()?;
        let reference: Reference = name.parse().ok()?;
        let store = self.inner.store.clone();

        let find = move || Some(reference.image_id(store.find_for_pod(Some(&shipment), &reference.to_string())?));
        husk_util::task::spawn_blocking(find).await.ok()?
    }

    /// Returns the image that the pod was shipped with, or `None` if the name is resolved as for any other pod.
    pub(super) fn find_shipped(&self, request: &PullRequest) -> Result<Option<ResolvedImage>, ImageUnavailable> {
        let PullRequest { name, policy, .. } = request;
        let Some(shipment) = self.shipment.as_ref().filter(|_| !self.is_mapped(name)) else { return Ok(None) };
        let Some(reference) = name.parse().ok().filter(|it: &Reference| it.digest().is_none()) else { return Ok(None) };

        let lost = || {
            let cause = "the node no longer has the image that this pod was shipped with";
            let remedy = "import that release again, or remove the annotation husk.dev/config.images to run the latest";
            missing(*policy, format!("no image `{name}`: {cause}; {remedy}"))
        };
        let image = match self.inner.store.bound(shipment, &reference).map_err(|error| damaged(&error))? {
            Bound::To(images) => images.last().copied().ok_or_else(lost)?,
            Bound::Lost => return Err(lost()),
            Bound::Not => return Ok(None),
        };

        let held = self.inner.store.open_leased(&reference.with_digest(image)).map_err(|error| damaged(&error))?;
        let held = held.ok_or_else(lost)?;
        if !self.is_permitted(&held) {
            return Err(signed_only::unsigned(name, &held));
        }
        Ok(Some(present(&reference, held)))
    }

    /// Returns the shipped image in place of the result of a pull under `Always`, unless that has come from a registry
    /// or an image source.
    pub(super) fn unless_shipped(
        &self,
        request: &PullRequest,
        pulled: Result<ResolvedImage, ImageUnavailable>,
    ) -> Result<ResolvedImage, ImageUnavailable> {
        let digest = pulled.as_ref().ok().and_then(|found| found.id.parse::<Reference>().ok()?.digest());
        if let Some(digest) = digest
            && !self.inner.store.is_from_bundle(digest).map_err(|error| damaged(&error))?
        {
            return pulled;
        }
        self.find_shipped(request)?.map_or(pulled, Ok)
    }
}
