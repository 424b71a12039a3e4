//! The Wasm modules that follow a bundle in its file. They are not flashed, and let a later version compile it again.
//!
//! ```text
//! the bundle     its code ends with the SHA-256 of all that follows, so that its signature covers the modules
//! "HUSKWASM1"    the digit is the version of this format
//! the modules    a list of byte strings in postcard format, in the order of the manifest
//! ```

use anyhow::{Context, Result, bail};
use husk_mcu_wire::bundle::{self, Bundle, BundleError};
use husk_mcu_wire::manifest::Manifest;
use sha2::{Digest as _, Sha256};

use crate::modules::Modules;

const MAGIC: &[u8] = b"HUSKWASM1";
/// Offset of the bundle's size in its header.
const SIZE_OFFSET: usize = 8;

/// Serializes an unsigned bundle, followed by its modules.
pub(crate) fn write(manifest: &Manifest<'_>, modules: &Modules) -> Result<Vec<u8>> {
    let binaries: Vec<&[u8]> = modules.all.iter().map(|(binary, _)| binary.as_slice()).collect();
    let sources = [MAGIC, &postcard::to_allocvec(&binaries)?].concat();

    let code = [&modules.code[..], &Sha256::digest(&sources)].concat();
    Ok([bundle::write(manifest, &code), sources].concat())
}

/// Returns the part of a bundle file that a board stores, and the rest. A file that is no bundle has no rest.
pub(crate) fn split(file: &[u8]) -> (&[u8], &[u8]) {
    let size = file.get(SIZE_OFFSET..).and_then(<[u8]>::first_chunk).map(|size| u32::from_le_bytes(*size) as usize);
    let parts = size.and_then(|size| file.split_at_checked(size));
    parts.filter(|(_, rest)| rest.starts_with(MAGIC)).unwrap_or((file, &[]))
}

/// Returns the part of a bundle file that a board stores.
pub fn flashed_part(file: &[u8]) -> &[u8] {
    split(file).0
}

/// Parses a bundle file, and verifies the digests of the bundle and of the modules that follow it, if any.
///
/// # Errors
/// Fails if the bytes are not a bundle or are corrupt.
pub fn read_file(file: &[u8]) -> Result<Bundle<'_>, BundleError> {
    let (flashed, sources) = split(file);
    let bundle = Bundle::read(flashed)?;
    match sources.is_empty() || flashed.ends_with(&Sha256::digest(sources)) {
        true => Ok(bundle),
        false => Err(BundleError::Digest),
    }
}

/// Returns the modules in a bundle file.
pub(crate) fn modules(file: &[u8]) -> Result<Vec<&[u8]>> {
    read_file(file)?;
    let Some(list) = split(file).1.strip_prefix(MAGIC) else {
        bail!(
            "the file has no Wasm modules, because a husk before 0.3.0 built it; it still runs on all firmware, and \
             `husk bundle build` creates one that can be migrated"
        );
    };
    postcard::from_bytes(list).context("its Wasm modules cannot be read: build it again")
}
