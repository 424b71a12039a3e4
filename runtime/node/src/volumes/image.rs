//! `image` volumes, which mount the files of an image read-only. The image is pulled if necessary.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use husk_core::spec::PullPolicy;
use husk_images::{HostPaths, Images, PathUse, PullContext, ResolvedImage};
use k8s_openapi::api::core::v1::{PodSpec, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::host_path::HostPath;
use super::{FieldError, volumes};
use crate::references::pinned_image;

/// The images that a pod mounts, by volume name. They are not garbage-collected while this value exists.
#[derive(Clone, Debug, Default)]
pub(crate) struct MountedImages(BTreeMap<String, Files>);

#[derive(Clone, Debug)]
struct Files {
    /// The directory of the manifest, if the reference is a path. It can be mounted without containing a module.
    base: Option<PathBuf>,
    /// The image to mount unless the reference is the path of a directory.
    image: Result<ResolvedImage, String>,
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
        let images = images.for_pod(metadata, Some(spec));
        let unused = husk_api::unused_volumes(metadata, Some(spec));
        let mut found = BTreeMap::new();
        for volume in volumes(Some(spec)) {
            let Some(source) = &volume.image else { continue };
            let name = source.reference.as_deref().unwrap_or_default();
            let kept = pinned_image(metadata, name);
            let policy = match source.pull_policy.as_deref() {
                _ if unused.contains(&volume.name.as_str()) => PullPolicy::Never,
                Some("Always") if kept.is_none() => PullPolicy::Always,
                Some("Never") => PullPolicy::Never,
                _ => PullPolicy::IfNotPresent,
            };

            let is_path = name.starts_with(['.', '/']);
            let image = if is_path && !images.is_mapped(name) {
                Err(format!("{} does not exist or is not a directory", base.join(name).display()))
            } else {
                let ensured =
                    images.ensure(kept.as_deref().unwrap_or(name), None, base, policy, pull_context, &mut None).await;
                ensured.map_err(|error| error.to_string())
            };
            found.insert(volume.name.clone(), Files { base: is_path.then(|| base.to_owned()), image });
        }
        Self(found)
    }

    /// Returns the directory with the files of a volume's image.
    pub(super) fn dir(&self, volume: &Volume, host_paths: &HostPaths) -> Result<HostPath, FieldError> {
        let invalid = |why: String| ("image.reference", why);
        let files = self.0.get(&volume.name).ok_or_else(|| invalid("the image has not been resolved".into()))?;
        let name = volume.image.as_ref().and_then(|source| source.reference.as_deref()).unwrap_or_default();

        if let Some(base) = &files.base {
            let path = base.join(name);
            match host_paths.resolve(&path, PathUse::Image { base }).and_then(|beneath| HostPath::open(path, beneath)) {
                Ok(opened) if opened.path.is_dir() => return Ok(opened),
                Err(error) if files.image.is_err() => return Err(invalid(error.to_string())),
                _ => {}
            }
        }

        let found = files.image.as_ref().map_err(|why| invalid(format!("failed to pull image {name:?}: {why}")))?;
        match found.image.root() {
            Some(root) => Ok(HostPath { path: root.to_owned(), held: None }),
            None => Err(invalid("the image is a module and has no files; use an image that is a directory".into())),
        }
    }
}
