//! The signature of an image in a registry.
//!
//! The image's tag refers to an OCI index with the image's manifest as its only entry. The annotations of that index
//! hold the `index.json` of the bundle that the image came from, and the bundle's signatures. A bundle is therefore
//! signed once for both ways to a node, and pushing it needs no private key.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::read::{Bundle, Image};
use super::trust::Trust;
use crate::layout::Layout;
use crate::oci::{Descriptor, INDEX, Index, MANIFEST, Manifest, Platform, REF_NAME};
use crate::proof::Proof;
use crate::{Digest, Reference};

/// Annotation that holds the bundle's `index.json` in Base64.
const SIGNED_INDEX: &str = "dev.husk.signed.index";
/// Prefix of the annotations that hold a signature in Base64. The key's ID follows in hexadecimal.
const SIGNATURE: &str = "dev.husk.signed.by.";

/// Returns whether the annotations of an index are those of a pushed bundle.
pub(crate) fn is_attested(annotations: &BTreeMap<String, String>) -> bool {
    annotations.contains_key(SIGNED_INDEX)
}

/// Returns the tags that the bundle in these annotations gives a manifest. It checks no signature.
pub(crate) fn signed_tags(annotations: &BTreeMap<String, String>, name: &Reference, manifest: Digest) -> Vec<String> {
    let index = annotations.get(SIGNED_INDEX).and_then(|text| STANDARD.decode(text).ok());
    tags(&index.unwrap_or_default(), name, manifest)
}

/// Returns the tags that a bundle's index gives a manifest in the repository of `name`, on any host.
fn tags(index: &[u8], name: &Reference, manifest: Digest) -> Vec<String> {
    let index: Index = husk_api::go_json::from_slice(index, crate::oci::DOCUMENT).unwrap_or_default();
    let entries = index.manifests.iter().filter(|entry| entry.digest == manifest);
    let names = entries.filter_map(|entry| entry.annotations.get(REF_NAME)?.parse::<Reference>().ok());
    names.filter(|signed| signed.path() == name.path()).map(|signed| signed.tag().to_owned()).collect()
}

impl Proof {
    /// Returns the proof for a pulled image, from the annotations of its index and the keys that have signed it.
    pub(crate) fn from_annotations(annotations: &BTreeMap<String, String>, image: Digest, keys: &[Digest]) -> Self {
        let signature = |key: &Digest| Some((*key, annotations.get(&format!("{SIGNATURE}{}", key.hex()))?.clone()));
        Self {
            index: annotations.get(SIGNED_INDEX).cloned().unwrap_or_default(),
            signatures: keys.iter().filter_map(signature).collect(),
            blobs: [image].into(),
            manifests: Vec::new(),
        }
    }
}

/// An image of a bundle in the form in which it is pushed.
pub(crate) struct SignedImage<'a> {
    pub(crate) layout: &'a Layout,
    pub(crate) name: &'a Reference,
    pub(crate) digest: Digest,
    pub(crate) manifest: &'a Manifest,
    /// The index that the image's tag refers to.
    pub(crate) index: Index,
}

impl Bundle {
    /// Returns the names of the bundle's images.
    pub fn image_names(&self) -> impl Iterator<Item = &Reference> {
        self.images.iter().map(|image| &image.name)
    }

    /// Returns whether the bundle has a signature by any key.
    pub fn has_signature(&self) -> bool {
        !self.header.signatures.is_empty()
    }

    /// Returns the named image with the bundle's signatures.
    pub(crate) fn signed_image(&self, name: &Reference) -> Option<SignedImage<'_>> {
        let Image { name, descriptor, manifest, .. } = self.images.iter().find(|image| image.name == *name)?;
        let mut annotations = BTreeMap::from([(SIGNED_INDEX.to_owned(), STANDARD.encode(self.layout().index_text()))]);
        for signature in &self.header.signatures {
            annotations.insert(format!("{SIGNATURE}{}", signature.key.hex()), STANDARD.encode(signature.bytes));
        }
        let platform = Some(Platform { architecture: "wasm".into(), os: "wasip2".into() });
        let manifests = vec![Descriptor { platform, ..Descriptor::new(MANIFEST, descriptor.digest, descriptor.size) }];
        let index = Index { schema_version: 2, media_type: INDEX.into(), manifests, annotations };
        Some(SignedImage { layout: self.layout(), name, digest: descriptor.digest, manifest, index })
    }
}

impl Trust {
    /// Returns the trusted key that signed `manifest` as the image `name`, or else the reason why none did.
    ///
    /// `annotations` are those of the image's index. The signed name must have the same path and tag, so that a registry
    /// cannot serve one signed image as another. Its host may differ, which permits mirrors.
    pub(crate) fn check_image(
        &self,
        annotations: &BTreeMap<String, String>,
        name: &Reference,
        manifest: Digest,
    ) -> Result<Vec<Digest>, String> {
        let decoded = |annotation: &str| STANDARD.decode(annotations.get(annotation)?).ok();
        let text = decoded(SIGNED_INDEX).ok_or("the image is not signed")?;
        let signatures = self.keys().filter_map(|key| Some((key, decoded(&format!("{SIGNATURE}{}", key.id().hex()))?)));
        let mut signers = Vec::new();
        for (key, signature) in signatures {
            if !signature.try_into().is_ok_and(|signature| key.verifies(&text, &signature)) {
                return Err(format!("the image's signature by key {} is invalid", key.id()));
            }
            signers.push(key.id());
        }
        if signers.is_empty() {
            return Err("the image is not signed by a key in husk.trustedKeys".into());
        }

        match tags(&text, name, manifest).iter().any(|tag| !name.has_tag() || tag == name.tag()) {
            true => Ok(signers),
            false => Err("the image's signature is for another name or other content".into()),
        }
    }
}
