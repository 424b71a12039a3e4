//! Opens the images that pods name by a path.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use husk_api::modules::split_stored_name;

use super::{ImageUnavailable, Images, PullRequest, ResolvedImage, damaged, missing, open};
use crate::digest::Digest;
use crate::host_paths::{Beneath, HostPaths, PathUse};

impl Images {
    /// Returns a handle that opens only the paths that `host_paths` allows.
    #[must_use]
    pub fn with_host_paths(self, host_paths: HostPaths) -> Self {
        Self { host_paths: Arc::new(host_paths), ..self }
    }

    /// Returns the paths that pods may name.
    pub fn host_paths(&self) -> &HostPaths {
        &self.host_paths
    }

    /// Returns whether the node's configuration maps a name to a file.
    pub fn is_mapped(&self, name: &str) -> bool {
        self.settings().table.user_mapping(name).is_some()
    }

    /// Decides whether the name of an image may be opened as a path.
    pub(super) fn decide(&self, request: &PullRequest) -> Result<Option<Beneath<'_>>, ImageUnavailable> {
        let decision = self.host_paths().resolve(&request.path(), PathUse::Image { base: &request.base });
        decision.map_err(|error| missing(request.policy, error.to_string()))
    }

    /// Returns the upload that stands for a path, or else the file.
    pub(super) fn find_path(&self, request: &PullRequest) -> Result<ResolvedImage, ImageUnavailable> {
        let PullRequest { name, pin, policy, .. } = request;
        let absent = |why: &str| missing(*policy, format!("no image `{name}`: {why}"));
        if let Some((path, digest)) = split_stored_name(name) {
            let found = digest.parse().map_or(Ok(None), |digest| self.find_upload(Path::new(path), digest))?;
            return found.ok_or_else(|| absent("the node has no copy with this digest; run `husk apply`"));
        }

        // Without an upload the file is used, because a client may record a digest without storing the module.
        let path = request.path();
        let decision = self.decide(request);
        if let Some(pin) = pin
            && !decision.as_ref().is_ok_and(|beneath| pin.yields_to_file(&path, beneath.as_ref(), &self.inner.store))
            && let Some(found) = self.find_upload(Path::new(name), pin.digest)?
        {
            return Ok(found);
        }

        if decision?.is_none() && !path.exists() {
            // The data directory is the base of a pod that has no manifest on this node.
            if Path::new(name).is_relative() && *request.base == *self.inner.data_dir {
                return Err(absent(
                    "the path does not exist on the node; use `husk apply`, which resolves it against the manifest",
                ));
            }
            return Err(absent(&format!("{} does not exist", path.display())));
        }
        self.open_file(request, path)
    }

    /// Opens the file to which a name has resolved: one of the node's guests, or the path that the name spells.
    pub(super) fn open_file(&self, request: &PullRequest, path: PathBuf) -> Result<ResolvedImage, ImageUnavailable> {
        let beneath = if path == request.path() { self.decide(request)? } else { None };
        let Some(beneath) = beneath else { return open(path) };
        let failed = |why: String| missing(request.policy, format!("no image `{}`: {why}", request.name));

        // The engine opens an image's paths again for each instance. By then a pod may have replaced them with symlinks.
        let (source, _held) = beneath.open().map_err(|error| failed(error.to_string()))?;
        let digest = self.inner.store.import_copy(&path, &source).map_err(|error| failed(error.to_string()))?;

        let copy = self.find_upload(&path, digest)?.ok_or_else(|| failed("its copy was just collected".into()))?;
        Ok(ResolvedImage { id: copy.image.id().to_owned(), ..copy })
    }

    fn find_upload(&self, path: &Path, digest: Digest) -> Result<Option<ResolvedImage>, ImageUnavailable> {
        let held = self.inner.store.open_upload(path, digest).map_err(|error| damaged(&error))?;
        Ok(held.map(|held| ResolvedImage {
            id: digest.to_string(),
            image: held.image,
            pulled: None,
            access: None,
            _lease: held.lease,
        }))
    }
}

impl PullRequest {
    fn path(&self) -> PathBuf {
        self.base.join(&self.name)
    }
}
