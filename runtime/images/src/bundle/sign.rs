//! Adds a signature to a bundle.

use std::path::Path;

use super::error::BundleError;
use super::keys::PrivateKey;
use super::read::Bundle;
use super::write::{Content, Contents, write_tar};
use super::{SIGNATURE_ENDING, SIGNATURES};
use crate::{Digest, StoreError, files};

/// Files of a layout other than its blobs.
const OWN: [&str; 2] = ["index.json", "oci-layout"];

/// Signs a bundle and returns the key ID. The bundle is verified first, so that a corrupt one is never signed.
/// Signatures by other keys are kept.
pub fn sign(path: &Path, key: &PrivateKey) -> Result<Digest, BundleError> {
    let bundle = Bundle::open(path)?;
    let id = key.public().id();
    let signature = key.sign(bundle.layout().index_text());
    let name = signature_name(id);
    if path.is_dir() {
        return beside(&path.join(&name), &signature).map(|()| id);
    }
    let of_blobs = bundle.blobs.iter().map(|digest| format!("blobs/sha256/{}", digest.hex()));
    let of_keys = bundle.outline.signatures.iter().map(|signature| signature_name(signature.key));
    let kept = OWN.into_iter().map(str::to_owned).chain(of_blobs).chain(of_keys);
    let mut contents: Contents<'_> = kept.map(|name| (name, Content::Of(bundle.layout()))).collect();
    contents.insert(name, Content::Bytes(signature.to_vec()));
    write_tar(&contents, path)?;
    Ok(id)
}

fn signature_name(key: Digest) -> String {
    format!("{SIGNATURES}/{}{SIGNATURE_ENDING}", key.hex())
}

/// Writes a file atomically, creating its directory if needed.
fn beside(path: &Path, bytes: &[u8]) -> Result<(), BundleError> {
    let folder = path.parent().unwrap_or(Path::new("."));
    let write = || {
        std::fs::create_dir_all(folder)?;
        let mut new = tempfile::NamedTempFile::new_in(folder)?;
        std::io::Write::write_all(&mut new, bytes)?;
        new.as_file().set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
        new.as_file().sync_all()?;
        new.persist(path).map_err(|error| error.error)?;
        files::sync_folder(folder)
    };
    write().map_err(|source| StoreError::Io { path: path.to_path_buf(), source }.into())
}
