//! The bundle format for boards: one flat image that executes in place in flash.
//!
//! ```text
//!   0  "HUSKMCU" and the format version
//!   8  total size and offset of the code: 32 bits each, little-endian
//!  16  SHA-256 of everything from offset 112
//!  48  Ed25519 signature of the first 48 bytes; zeros if unsigned
//! 112  the manifest in postcard format, then the code, each module aligned to 16 bytes
//! ```

use alloc::vec::Vec;
use core::ops::Range;

use ed25519_dalek::{Signature, VerifyingKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::manifest::{Manifest, Module};

/// Magic bytes at the start of a bundle.
pub const MAGIC: &[u8] = b"HUSKMCU";
/// Format version. It is incremented on every change to the manifest, the lifecycle engine's specs, or the code's
/// compile settings.
pub const VERSION: u8 = 1;
/// Alignment of each module's code in bytes.
pub const ALIGNMENT: usize = 16;
/// Byte range of the digest.
pub const DIGEST: Range<usize> = 16..48;
/// Byte range of the signature, which covers all bytes before it.
pub const SIGNATURE: Range<usize> = 48..112;

/// Number of bytes that are hashed in one step.
const STEP: usize = 2048;

/// The reason why a bundle is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages document the variants")]
pub enum BundleError {
    #[error("not a microcontroller bundle: build one with `husk bundle build --target mcu:BOARD`")]
    NoBundle,
    #[error("unsupported format version {0}: build it with the husk version of the firmware")]
    Version(u8),
    #[error("it is truncated: copy or build it again")]
    Truncated,
    #[error("it does not match its digest: copy or build it again")]
    Digest,
    #[error("it is not signed: sign it with `husk bundle sign`")]
    Unsigned,
    #[error("it is not signed by the trusted key: sign it with that key")]
    Signature,
    #[error("its manifest can't be read: build it again")]
    Malformed,
    #[error("it is for another kind of board: build it with the --target of this one")]
    OtherBoard,
}

/// A bundle whose digest has been verified.
#[derive(Clone, Copy, Debug)]
pub struct Bundle<'a> {
    /// The bundle's manifest.
    pub manifest: Manifest<'a>,
    code: &'a [u8],
}

impl<'a> Bundle<'a> {
    /// Parses the bundle at the start of `bytes`, without checking its signature.
    ///
    /// # Errors
    /// Fails if the bytes are not a bundle or are corrupt.
    pub fn read(bytes: &'a [u8]) -> Result<Self, BundleError> {
        Self::read_in_steps(bytes, None, &mut || {})
    }

    /// Like [`verify`](Self::verify), or without a key like [`read`](Self::read), and calls `pause` between the steps.
    pub fn read_in_steps(bytes: &'a [u8], key: Option<&[u8]>, pause: &mut dyn FnMut()) -> Result<Self, BundleError> {
        let header = header(bytes)?;
        if let Some(key) = key {
            check_signature(header, key)?;
        }

        let read_u32 = |at: usize| u32::from_le_bytes(core::array::from_fn(|byte| header[at + byte])) as usize;
        let body = bytes.get(SIGNATURE.end..read_u32(8)).ok_or(BundleError::Truncated)?;
        let mut hash = Sha256::new();
        for part in body.chunks(STEP) {
            pause();
            hash.update(part);
        }

        if hash.finalize()[..] != header[DIGEST] {
            return Err(BundleError::Digest);
        }
        let code = bytes.get(read_u32(12)..read_u32(8)).ok_or(BundleError::Malformed)?;
        Ok(Self { manifest: postcard::from_bytes(body).map_err(|_| BundleError::Malformed)?, code })
    }

    /// Verifies that `key` signed the bundle, and then parses it.
    ///
    /// # Errors
    /// Fails if the signature is missing or invalid, and otherwise like [`read`](Self::read).
    pub fn verify(bytes: &'a [u8], key: &[u8]) -> Result<Self, BundleError> {
        Self::read_in_steps(bytes, Some(key), &mut || {})
    }

    /// Returns the address after the bundle's last byte.
    pub fn end_address(&self) -> usize {
        self.code.as_ptr_range().end.addr()
    }

    /// Returns the code of a module.
    pub fn code(&self, module: Module) -> Option<&'a [u8]> {
        self.code.get(module.offset as usize..)?.get(..module.length as usize)
    }
}

#[inline(never)]
fn check_signature(header: &[u8], key: &[u8]) -> Result<(), BundleError> {
    let (signed, signature) = header.split_at(SIGNATURE.start);
    if signature.iter().all(|byte| *byte == 0) {
        return Err(BundleError::Unsigned);
    }

    let verify = || VerifyingKey::try_from(key)?.verify_strict(signed, &Signature::from_slice(signature)?);
    verify().map_err(|_| BundleError::Signature)
}

fn header(bytes: &[u8]) -> Result<&[u8], BundleError> {
    match bytes.strip_prefix(MAGIC).and_then(<[u8]>::first) {
        None => Err(BundleError::NoBundle),
        Some(&VERSION) => bytes.get(..SIGNATURE.end).ok_or(BundleError::Truncated),
        Some(&other) => Err(BundleError::Version(other)),
    }
}

/// Serializes an unsigned bundle.
pub fn write(manifest: &Manifest<'_>, code: &[u8]) -> Vec<u8> {
    let mut body = postcard::to_allocvec(manifest).unwrap_or_default();
    body.resize(body.len().next_multiple_of(ALIGNMENT), 0);
    let encode_offset = |in_body: usize| ((SIGNATURE.end + in_body) as u32).to_le_bytes();
    let code_begins = encode_offset(body.len());
    body.extend(code);
    [MAGIC, &[VERSION], &encode_offset(body.len()), &code_begins, &Sha256::digest(&body), &[0; 64], &body].concat()
}
