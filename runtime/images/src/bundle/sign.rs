//! Adds a signature to a bundle.

use std::path::Path;

use husk_util::internal::{Durability, FileMode, Replacement, parent_dir};

use super::error::BundleError;
use super::keys::PrivateKey;
use super::read::Bundle;
use super::write::{Content, Contents, write_tar};
use super::{SIGNATURE_SUFFIX, SIGNATURES};
use crate::{Digest, StoreError};

/// Files of a layout other than its blobs.
const METADATA_FILES: [&str; 2] = ["index.json", "oci-layout"];

/// Signs a bundle and returns the key ID. The bundle is verified first, so that a corrupt one is never signed.
/// Signatures by other keys are kept.
pub fn sign(path: &Path, key: &PrivateKey) -> Result<Digest, BundleError> {
    let bundle = Bundle::open(path)?;
    let id = key.public().id();
    let signature = key.sign(bundle.layout().index_text());
    let name = signature_name(id);
    if path.is_dir() {
        return write_atomically(&path.join(&name), &signature).map(|()| id);
    }
    let blob_names = bundle.blobs.iter().map(|digest| format!("blobs/sha256/{}", digest.hex()));
    let signature_names = bundle.header.signatures.iter().map(|signature| signature_name(signature.key));
    let kept = METADATA_FILES.into_iter().map(str::to_owned).chain(blob_names).chain(signature_names);
    let mut contents: Contents<'_> = kept.map(|name| (name, Content::FromLayout(bundle.layout()))).collect();
    contents.insert(name, Content::Bytes(signature.to_vec()));
    write_tar(&contents, path)?;
    Ok(id)
}

pub(super) fn signature_name(key: Digest) -> String {
    format!("{SIGNATURES}/{}{SIGNATURE_SUFFIX}", key.hex())
}

/// Writes a file atomically, creating its directory if needed.
fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), BundleError> {
    let replacement = Replacement::new(path, FileMode::Exact(0o644), Durability::New);
    let written = std::fs::create_dir_all(parent_dir(path)).and_then(|()| replacement.write(bytes));
    written.map_err(|source| StoreError::Io { path: path.to_path_buf(), source }.into())
}
