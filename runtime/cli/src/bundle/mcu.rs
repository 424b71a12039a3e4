//! `husk bundle` support for microcontroller bundles.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context, Result, bail};
use husk_images::Digest;
use husk_images::bundle::{PrivateKey, Trust};
use husk_mcu_host::{Declarations, read_file, with_signing_time};
use husk_mcu_wire::bundle::{Bundle, BundleError, MAGIC, SIGNATURE};
use husk_util::{Durability, FileMode, Replacement};
use jiff::Timestamp;

/// Maximum size of a file in bytes. Larger than any board's flash.
const MAX_FILE_SIZE: u64 = 64 << 20;

/// Returns the contents of a file if it starts with the magic number of a microcontroller bundle.
pub(super) fn bundle_at(path: &Path) -> Option<Vec<u8>> {
    let mut magic = [0; MAGIC.len()];
    path.is_file().then(|| File::open(path)?.read_exact(&mut magic))?.ok()?;
    (magic == MAGIC).then(|| read(path).ok())?
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    husk_util::read_file_limited(path, MAX_FILE_SIZE).with_context(|| path.display().to_string())
}

/// Reads the file of `--devices`.
pub(crate) fn read_devices(path: &Path) -> Result<Declarations> {
    Declarations::parse(&read(path)?).with_context(|| path.display().to_string())
}

/// Writes a file atomically.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let mode = fs::metadata(path).map_or(FileMode::DEFAULT, |before| FileMode::Masked(before.permissions().mode()));
    Replacement::new(path, mode, Durability::Volatile).write(bytes).with_context(|| path.display().to_string())
}

/// Writes a file atomically, so that only its owner can read it.
pub(crate) fn write_secret(path: &Path, bytes: &[u8]) -> Result<()> {
    Replacement::new(path, FileMode::PRIVATE, Durability::New).write(bytes).with_context(|| path.display().to_string())
}

/// Signs a bundle. The format holds a single signature, so any previous one is replaced.
pub(super) fn sign(path: &Path, bytes: &[u8], keys: &[PrivateKey], time: Timestamp) -> Result<()> {
    let [key] = keys else { bail!("{}: a microcontroller bundle holds one signature; pass one --key", path.display()) };

    let mut bytes = with_signing_time(bytes, time).with_context(|| path.display().to_string())?;
    add_signature(&mut bytes, key);
    write(path, &bytes)
}

/// Signs a valid bundle in memory.
pub(super) fn add_signature(bytes: &mut [u8], key: &PrivateKey) {
    let signature = key.sign(&bytes[..SIGNATURE.start]);
    bytes[SIGNATURE].copy_from_slice(&signature);
}

/// Verifies a bundle. Returns its name and the ID of the key that signed it.
pub(super) fn verify(bytes: &[u8], trust: &Trust) -> Result<(String, Digest), BundleError> {
    let name = read_file(bytes)?.manifest.name.escape_debug().to_string();
    let results = trust.keys().map(|key| Bundle::verify(bytes, key.as_bytes()).map(|_| key.id()));
    Ok((name, results.reduce(Result::or).ok_or(BundleError::Signature)??))
}
