//! A bundle as the input of `husk run` and `husk check`.

use std::path::{Path, PathBuf};

use husk_api::Problem;
use husk_engine::Image;
use husk_images::bundle::{Bundle, BundleError, Trust};
use husk_images::{Digest, ImageStore, Reference};

use super::packed::problem;

/// A bundle that is intact, and whose manifests a node would accept. Its signatures are not verified.
pub(crate) struct InputBundle(Bundle);

impl InputBundle {
    /// Opens a bundle and verifies all of it against its digests.
    pub(crate) fn open(path: &Path) -> Result<Self, Vec<Problem>> {
        let bundle = Bundle::open(path).map_err(|error| vec![problem(path, &error)])?;

        match bundle.summary(&Trust::default()) {
            Ok(_) => Ok(Self(bundle)),
            Err(BundleError::Pods(problems)) => {
                let locate = |found: Problem| Problem { file: member(path, &found.file), ..found };
                Err(problems.into_iter().map(locate).collect())
            }
            Err(error) => Err(vec![problem(path, &error)]),
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.0.name()
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Returns the text of each manifest, after the name under which its problems are reported.
    pub(crate) fn manifests(&self) -> impl Iterator<Item = (PathBuf, &str)> {
        self.0.manifests().iter().map(|file| (member(self.path(), &file.name).into(), file.text.as_str()))
    }

    /// Returns the digest of an image that a manifest names, or the message if the bundle lacks it.
    pub(crate) fn image_digest(&self, name: &str) -> Result<Digest, String> {
        let digest = self.0.image_digest(name);
        digest.ok_or_else(|| format!("the bundle has no image {name:?}; build it again with `husk bundle build`"))
    }

    /// Copies the images into a private store, without their names and their precompiled code.
    pub(crate) fn unpack(&self, store: &ImageStore) -> Result<Vec<(Reference, Image)>, Problem> {
        self.0.unpack_images(store).map_err(|error| problem(self.path(), &error))
    }
}

/// Names a file inside a bundle as linkers name the member of an archive: `edge.tar(pod.yaml)`.
fn member(bundle: &Path, file: &str) -> String {
    format!("{}({})", bundle.display(), file.escape_debug())
}
