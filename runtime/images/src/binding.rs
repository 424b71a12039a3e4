//! Binds the pods of bundles to the images that they were shipped with.
//!
//! Each pod and pod template of a bundle has an annotation with a digest of the content of its images. Controllers copy
//! it to revisions, Jobs and pods. The index maps it back to those images, so a pod does not depend on where a later
//! import moves their tags. Precompiled code is not part of the content.

use husk_api::bundle::IMAGES_ANNOTATION;
use husk_api::k8s::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::index::{Binding, Index};
use crate::oci::Manifest;
use crate::{Digest, Reference};

/// The identity of the images that a pod was shipped with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shipment {
    /// The digest of their content.
    pub(crate) content: Digest,
    /// The full name of each image that the pod uses: those of init containers, containers and volumes, in that order.
    pub(crate) names: Vec<String>,
}

impl Shipment {
    /// Creates a shipment from the value of the annotation, and the images as the pod names them.
    pub fn new(content: &str, images: &[String]) -> Option<Self> {
        Some(Self { content: content.parse().ok()?, names: images.iter().map(|image| full_name(image)).collect() })
    }

    /// Returns the shipment of a pod, if it comes from a bundle.
    pub fn from_pod(metadata: &ObjectMeta, spec: &PodSpec) -> Option<Self> {
        let content = metadata.annotations.as_ref()?.get(IMAGES_ANNOTATION)?;
        Self::new(content, &image_names(spec))
    }
}

/// Returns the images of a pod's init containers, containers and volumes, in that order.
pub(crate) fn image_names(spec: &PodSpec) -> Vec<String> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers).map(|it| &it.image);
    let volumes = spec.volumes.iter().flatten().filter_map(|volume| Some(&volume.image.as_ref()?.reference));
    containers.chain(volumes).flatten().cloned().collect()
}

/// The meaning of an image name for a pod with a shipment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    /// It stands for these images, which differ only in their precompiled code. The latest import is last.
    To(Vec<Digest>),
    /// It stands for an image that the node no longer has.
    Lost,
    /// No bundle has given it a meaning, as after `kubectl set image`.
    Not,
}

impl Binding {
    fn names(&self) -> impl Iterator<Item = &String> {
        self.images.iter().map(|(name, _)| name)
    }
}

impl Index {
    /// Adds a binding, in place of one for the same pod from an earlier import of that bundle.
    pub(crate) fn bind(&mut self, binding: Binding) {
        let is_same = |known: &Binding| {
            known.content == binding.content
                && (known.bundle == binding.bundle || known.bundle.is_empty())
                && known.names().eq(binding.names())
        };

        self.bindings.retain(|known| !is_same(known));
        self.bindings.push(binding);
    }

    pub(crate) fn is_bound(&self, content: Digest) -> bool {
        self.bindings.iter().any(|binding| binding.content == content)
    }

    /// Resolves the full name of an image for a pod.
    pub(crate) fn bound(&self, shipment: &Shipment, name: &str) -> Bound {
        let mut bindings = Vec::from_iter(self.bindings.iter().filter(|it| it.content == shipment.content));
        if bindings.is_empty() {
            let is_shipped =
                self.bundles.values().flat_map(|bundle| &bundle.names).any(|names| names.contains_key(name))
                    || self.bindings.iter().flat_map(Binding::names).any(|known| known == name);
            return if is_shipped { Bound::Lost } else { Bound::Not };
        }

        // The digest covers no names, so another pod may have the same images under exchanged names.
        let has_same_names = |binding: &&Binding| binding.names().eq(&shipment.names);
        if bindings.iter().any(has_same_names) {
            bindings.retain(has_same_names);
        }

        let images = bindings.iter().flat_map(|binding| &binding.images).filter(|(known, _)| known == name);
        let mut images = Vec::from_iter(images.map(|(_, image)| *image));
        if images.is_empty() {
            return Bound::Not;
        }

        images.retain(|image| self.images.contains_key(image));
        if images.is_empty() { Bound::Lost } else { Bound::To(images) }
    }

    /// Returns whether a bundle has brought an image.
    pub(crate) fn is_from_bundle(&self, image: Digest) -> bool {
        self.bundles.values().any(|bundle| bundle.images.contains(&image))
            || self.bindings.iter().flat_map(|binding| &binding.images).any(|(_, known)| *known == image)
    }
}

/// Describes the content of an image. The digest of a pod's images is that of their descriptions, joined in order.
pub(crate) fn describe_content(manifest: &Manifest) -> String {
    manifest.blobs().map(|blob| format!("{} {}\n", blob.digest, blob.title().unwrap_or_default())).collect()
}

/// Returns the name with its registry and tag, or an empty string if it is not a valid name.
pub(crate) fn full_name(image: &str) -> String {
    image.parse::<Reference>().map(|name| name.tagged()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::Record;

    fn digest(text: &str) -> Digest {
        Digest::of(text.as_bytes())
    }

    fn binding(bundle: &str, images: &[(&str, &str)]) -> Binding {
        let images = images.iter().map(|(name, image)| ((*name).to_owned(), digest(image))).collect();
        Binding { content: digest("content"), bundle: bundle.into(), images }
    }

    fn shipment(content: &str, names: &[&str]) -> Shipment {
        Shipment { content: digest(content), names: names.iter().map(|name| (*name).to_owned()).collect() }
    }

    fn index(images: &[&str]) -> Index {
        let record: Record = serde_json::from_str(r#"{"imported": 0, "bytes": 0, "blobs": []}"#).expect("a record");
        let mut index = Index::default();
        index.images.extend(images.iter().map(|image| (digest(image), record.clone())));
        index
    }

    #[test]
    fn exchanged_names_keep_their_images() {
        let mut index = index(&["a", "b"]);
        index.bind(binding("one", &[("x", "a"), ("y", "b")]));
        index.bind(binding("two", &[("y", "a"), ("x", "b")]));

        assert_eq!(index.bound(&shipment("content", &["x", "y"]), "x"), Bound::To(vec![digest("a")]));
        assert_eq!(index.bound(&shipment("content", &["y", "x"]), "x"), Bound::To(vec![digest("b")]));
    }

    #[test]
    fn edited_template_keeps_only_the_shipped_names() {
        let mut index = index(&["a", "b"]);
        index.bind(binding("one", &[("x", "a"), ("y", "b")]));

        let edited = shipment("content", &["x", "z"]);
        assert_eq!(index.bound(&edited, "x"), Bound::To(vec![digest("a")]));
        assert_eq!(index.bound(&edited, "z"), Bound::Not);
    }

    #[test]
    fn other_content_is_never_a_substitute() {
        let mut index = index(&["b"]);
        index.bind(binding("one", &[("x", "a"), ("y", "b")]));

        assert_eq!(index.bound(&shipment("content", &["x", "y"]), "x"), Bound::Lost);
        assert_eq!(index.bound(&shipment("unknown", &["y"]), "y"), Bound::Lost);
        assert_eq!(index.bound(&shipment("unknown", &["z"]), "z"), Bound::Not);
    }
}
