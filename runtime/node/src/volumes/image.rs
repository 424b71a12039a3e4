//! `image` volumes, which mount the files of an image read-only. The image is pulled if necessary.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use husk_core::spec::PullPolicy;
use husk_images::{Images, PullContext, ResolvedImage};
use k8s_openapi::api::core::v1::{PodSpec, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{FieldError, volumes};
use crate::references::pinned;

/// The images that a pod mounts, by volume name. They are not garbage-collected while this value exists.
#[derive(Clone, Debug, Default)]
pub(crate) struct MountedImages(BTreeMap<String, Result<Files, String>>);

#[derive(Clone, Debug)]
enum Files {
    /// The files of an image in the node's store.
    Image(ResolvedImage),
    /// A directory relative to the manifest. It can be mounted without containing a module.
    Directory(PathBuf),
}

impl MountedImages {
    /// Resolves the image of each of the pod's `image` volumes, pulling it if its pull policy requires that. A failure
    /// is stored and reported when that volume is created. `base` is the directory of the manifest.
    pub(crate) async fn ensure_pulled(
        metadata: &ObjectMeta,
        spec: &PodSpec,
        base: &Path,
        images: &Images,
        pull_context: &PullContext,
    ) -> Self {
        let mut found = BTreeMap::new();
        for volume in volumes(Some(spec)) {
            let Some(source) = &volume.image else { continue };
            let name = source.reference.as_deref().unwrap_or_default();
            let kept = pinned(metadata, "images", name);
            let policy = match source.pull_policy.as_deref() {
                Some("Always") if kept.is_none() => PullPolicy::Always,
                Some("Never") => PullPolicy::Never,
                _ => PullPolicy::IfNotPresent,
            };
            let files = if name.starts_with(['.', '/']) && base.join(name).is_dir() {
                Ok(Files::Directory(base.join(name)))
            } else {
                let ensured = images.ensure(kept.as_deref().unwrap_or(name), base, policy, pull_context).await;
                ensured.map(Files::Image).map_err(|error| format!("failed to pull image {name:?}: {error}"))
            };
            found.insert(volume.name.clone(), files);
        }
        Self(found)
    }

    /// Returns the directory with the files of a volume's image.
    pub(super) fn dir(&self, volume: &Volume) -> Result<PathBuf, FieldError> {
        let invalid = |why: String| ("image.reference", why);
        match self.0.get(&volume.name) {
            Some(Ok(Files::Directory(dir))) => Ok(dir.clone()),
            Some(Ok(Files::Image(found))) => match found.image.root() {
                Some(root) => Ok(root.to_owned()),
                None => Err(invalid("the image is a module and has no files; use an image that is a directory".into())),
            },
            Some(Err(why)) => Err(invalid(why.clone())),
            None => Err(invalid("the image has not been resolved".into())),
        }
    }
}
