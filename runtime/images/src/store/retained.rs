//! The uploads that API objects refer to. No source could supply them again, so they are never removed. Neither
//! are the images that a bundle's pods and revisions were shipped with, or those of the last good version of a workload.
//!
//! The agent derives the list from its objects, also at each start. It is a file so that it binds `husk image gc` and
//! imports too, even while no agent runs.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use husk_engine::Image;
use husk_util::{Durability, FileMode, Replacement};

use super::ImageStore;
use crate::digest::Digest;
use crate::error::{StoreError, io_error_at};
use crate::files;
use crate::index::Index;

/// Maximum size of the file in bytes.
const MAX_SIZE: u64 = 64 << 20;

impl ImageStore {
    /// Replaces the list with these digests of uploads, shipments and manifests, one per line. Calls must not overlap.
    pub fn retain_uploads(&self, digests: &str) -> Result<(), StoreError> {
        if !self.folder().exists() || self.retained_uploads().is_ok_and(|current| current == digests) {
            return Ok(());
        }

        let path = self.retained_path();
        let new = path.with_extension("new");
        let replacement = Replacement::new(&path, FileMode::PRIVATE, Durability::New).via(&new);
        files::remove(&new).and_then(|()| replacement.write(digests.as_bytes())).map_err(io_error_at(&path))
    }

    /// Returns the manifest digests of the retained images.
    pub(crate) fn retained_images(&self, index: &Index) -> Result<Vec<Digest>, StoreError> {
        Ok(Self::listed_images(index, &self.retained_uploads()?))
    }

    /// Returns the SHA-256 of the modules that a list of digests refers to, in the format of
    /// [`retain_uploads`](Self::retain_uploads). A digest may also be that of a module itself.
    pub fn listed_modules(&self, digests: &str) -> Result<Vec<[u8; 32]>, StoreError> {
        let _lock = self.lock_shared()?;
        let index = self.index()?;

        let mut modules = Vec::from_iter(digests.lines().filter_map(|line| line.parse().ok()).map(Digest::bytes));
        for digest in Self::listed_images(&index, digests) {
            let Some(record) = index.images.get(&digest) else { continue };
            let found = self.manifest(digest).and_then(|(_, manifest)| match manifest.only_module() {
                // Opening an image reads its modules, which may be large.
                Some(module) if is_binary(&self.blob(module.digest)) => Ok(vec![module.digest.bytes()]),
                _ => {
                    let image = self.open_image(digest, record)?;
                    Ok(image.iter().flat_map(Image::module_files).map(|(_, module)| module).collect())
                }
            });

            match found {
                Ok(mut found) => modules.append(&mut found),
                // One such image must not keep the code of all others on the disk.
                Err(StoreError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(modules)
    }

    fn listed_images(index: &Index, uploads: &str) -> Vec<Digest> {
        // Until the agent rewrites a damaged list, any upload may have been on it.
        let is_damaged = uploads.bytes().any(|byte| !byte.is_ascii_graphic() && byte != b'\n');
        let is_retained =
            |name: &str| name.rsplit_once('@').is_some_and(|(_, digest)| is_damaged || uploads.contains(digest));

        let named = index.references.iter().filter(|(name, _)| is_retained(name)).map(|(_, image)| image);
        let kept = index.images.keys().filter(|image| uploads.contains(&image.to_string()));
        let bindings = index.bindings.iter().filter(|it| is_damaged || uploads.contains(&it.content.to_string()));
        let shipped = bindings.flat_map(|binding| &binding.images).map(|(_, image)| image);
        named.chain(kept).chain(shipped).copied().collect()
    }

    fn retained_uploads(&self) -> Result<String, StoreError> {
        let path = self.retained_path();
        match files::read(&path, MAX_SIZE) {
            Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            Err(error) => Err(io_error_at(&path)(error)),
        }
    }

    fn retained_path(&self) -> PathBuf {
        self.folder().join("retained")
    }
}

/// Returns whether a file is a binary module. The code of one in the text format is named after its binary form.
fn is_binary(module: &Path) -> bool {
    let mut magic = [0; 4];
    File::open(module).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic == *b"\0asm"
}
