//! Adds a signature to a bundle.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::slice;

use husk_api::go_json;
use husk_util::{Durability, FileMode, Replacement, parent_dir};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

use super::build::{blob_name, io_error_at};
use super::error::BundleError;
use super::keys::PrivateKey;
use super::read::Bundle;
use super::version::SIGNED_AT;
use super::write::{Content, Contents, write_tar};
use super::{SIGNATURE_SUFFIX, SIGNATURES};
use crate::Digest;
use crate::oci::DOCUMENT;

const INDEX_FILE: &str = "index.json";

/// Signs a bundle with one key at the current time, and returns the key ID. See [`sign_with`].
pub fn sign(path: &Path, key: &PrivateKey) -> Result<Digest, BundleError> {
    sign_with(path, slice::from_ref(key), Some(Timestamp::now())).map(|_| key.public().id())
}

/// Signs a bundle, and returns its signing time. The bundle is verified first, so that a corrupt one is never signed.
///
/// All signatures cover one signing time. It becomes `time`, unless another key has signed the bundle, whose signature is
/// kept. The bundle also keeps its file mode.
pub fn sign_with(path: &Path, keys: &[PrivateKey], time: Option<Timestamp>) -> Result<Option<Timestamp>, BundleError> {
    let bundle = Bundle::open(path)?;
    let signers = || bundle.header.signatures.iter().map(|signature| signature.key);
    let time = time.filter(|_| signers().all(|signer| keys.iter().any(|key| key.public().id() == signer)));

    let mut index = bundle.layout().index_text().to_vec();
    if let Some(time) = time {
        index = with_time(&index, time).map_err(|error| bundle.refused(error.to_string()))?;
    }

    let signatures = keys.iter().map(|key| (signature_name(key.public().id()), key.sign(&index).to_vec()));
    let mut changed = Vec::from_iter(signatures);
    changed.push((INDEX_FILE.to_owned(), index));

    let original = if path.is_dir() { path.join(INDEX_FILE) } else { path.to_owned() };
    let mode = FileMode::Exact(original.metadata().map_err(io_error_at(path))?.permissions().mode() & 0o777);

    if path.is_dir() {
        // An interruption leaves an invalid signature, which signing again replaces.
        changed.iter().try_for_each(|(name, bytes)| write_atomically(&path.join(name), bytes, mode))?;
    } else {
        let blobs = bundle.blobs.iter().copied().map(blob_name);
        let kept = blobs.chain(signers().map(signature_name)).chain(["oci-layout".to_owned()]);
        let mut contents: Contents<'_> = kept.map(|name| (name, Content::FromLayout(bundle.layout()))).collect();
        contents.extend(changed.into_iter().map(|(name, bytes)| (name, Content::Bytes(bytes))));
        write_tar(&contents, path, mode)?;
    }
    Ok(time.or(bundle.signed_at()))
}

/// Returns the text of a bundle's index with this signing time.
fn with_time(index: &[u8], time: Timestamp) -> Result<Vec<u8>, serde_json::Error> {
    let mut index: Value = go_json::from_slice(index, DOCUMENT)?;
    let Some(annotations) = index.get_mut("annotations").and_then(Value::as_object_mut) else {
        return Err(serde::de::Error::missing_field("annotations"));
    };

    annotations.insert(SIGNED_AT.to_owned(), format!("{time:.6}").into());
    serde_json::to_vec(&index)
}

pub(super) fn signature_name(key: Digest) -> String {
    format!("{SIGNATURES}/{}{SIGNATURE_SUFFIX}", key.hex())
}

/// Writes a file atomically, creating its directory if needed.
fn write_atomically(path: &Path, bytes: &[u8], mode: FileMode) -> Result<(), BundleError> {
    let replacement = Replacement::new(path, mode, Durability::New);
    let written = std::fs::create_dir_all(parent_dir(path)).and_then(|()| replacement.write(bytes));
    written.map_err(io_error_at(path))
}
