//! Runs the pods of bundles with the images that those bundles contain.
//!
//! Each pod names its images by digest, and the run's private store has them under no name. So neither another bundle,
//! nor a built-in image, nor a file can take the place of one.

use std::path::PathBuf;

use husk_api::Problem;
use husk_api::manifest::Entry;
use husk_images::{ImageStore, ImageTable};
use serde_json::json;

use crate::manifest::{InputBundle, ManifestPod, Manifests, file_problem};

/// Adds the objects of the bundles at `paths`. `aliases` has the mappings of `--image`.
pub(super) fn read(paths: &[PathBuf], aliases: &ImageTable, manifests: &mut Manifests) {
    for path in paths {
        let bundle = match InputBundle::open(path) {
            Ok(bundle) => bundle,
            Err(problems) => {
                manifests.errors.extend(problems);
                continue;
            }
        };

        let first_pod = manifests.pods.len();
        for (file, text) in bundle.manifests() {
            manifests.add_replicated(&file, text);
        }
        for found in &mut manifests.pods[first_pod..] {
            manifests.errors.extend(pin_images(found, &bundle, aliases));
        }

        if bundle.manifests().next().is_none() {
            let message = "contains only images, and a bundle's images are used only by its own pods: use `husk bundle \
                           import` with `husk agent`";
            manifests.warnings.push(file_problem(path, message.into()));
        }
        manifests.bundles.push(bundle);
    }
}

/// Copies the images of the bundles into the run's private store, and records the errors. This blocks.
///
/// `store` is `None` if the run started without a bundle, because its store may then be that of an agent.
pub(super) fn unpack(manifests: &mut Manifests, store: Option<&ImageStore>) {
    for bundle in &manifests.bundles {
        let message = "was not a bundle when the run started: start the run again";
        let store = store.ok_or_else(|| file_problem(bundle.path(), message.into()));
        manifests.errors.extend(store.and_then(|store| bundle.unpack(store)).err());
    }
}

/// Appends the bundle's digest to each image name of a pod. Returns the errors.
fn pin_images(found: &mut ManifestPod, bundle: &InputBundle, aliases: &ImageTable) -> Vec<Problem> {
    let mut errors = Vec::new();
    let mut pod = json!(found.pod);

    Entry::visit_images(&mut pod, &mut |field, image| match pinned_name(image, bundle, aliases) {
        Ok(name) => *image = name,
        Err(message) => errors.push(found.problem(&field, message)),
    });

    match husk_api::from_json(&pod) {
        Ok(pod) => found.pod = pod,
        Err(error) => errors.push(found.problem("spec", error.to_string())),
    }
    errors
}

fn pinned_name(image: &str, bundle: &InputBundle, aliases: &ImageTable) -> Result<String, String> {
    // A digest in the manifest may be that of a multi-platform index, which the private store does not record.
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    let pinned = format!("{name}@{}", bundle.image_digest(image)?);

    // A mapping matches any tag and digest.
    if aliases.is_mapped(image) || aliases.is_mapped(&pinned) {
        return Err(format!("--image cannot replace {image:?}, because a bundle runs its own images; omit the flag"));
    }
    Ok(pinned)
}
