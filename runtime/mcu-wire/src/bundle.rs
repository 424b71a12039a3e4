//! A bundle for a board: one flat image, which is run where it is in flash.
//!
//! ```text
//!   0  "HUSKMCU" and the version of the format
//!   8  bytes of the whole, and where the code begins: 32 bits each, little-endian
//!  16  SHA-256 of all from 112 on
//!  48  Ed25519 signature of the 48 bytes before; zeros if there is none
//! 112  the manifest, in the postcard format; then code, each module at a multiple of 16
//! ```

use alloc::vec::Vec;
use core::ops::Range;

use ed25519_dalek::{Signature, VerifyingKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::manifest::{Manifest, Module};

/// What a bundle begins with.
pub const MAGIC: &[u8] = b"HUSKMCU";
/// Grows with every change of the manifest, of the lifecycle engine's specs, or of what code has to be like.
pub const VERSION: u8 = 1;
/// Code begins at a multiple of it.
pub const ALIGNMENT: usize = 16;
/// Where the digest is.
pub const DIGEST: Range<usize> = 16..48;
/// Where the signature of all before it is.
pub const SIGNATURE: Range<usize> = 48..112;

/// Why bytes are not taken for a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "their messages say it")]
pub enum BundleError {
    #[error("it is no bundle for a microcontroller: make one with `husk bundle build --target mcu:BOARD`")]
    NoBundle,
    #[error("its format has version {0}: build it with the husk that the firmware is of")]
    Version(u8),
    #[error("it is cut off: copy or build it again")]
    Truncated,
    #[error("it is not what its digest says: copy or build it again")]
    Digest,
    #[error("it is not signed: `husk bundle sign` does that")]
    Unsigned,
    #[error("it is not signed by the key that is trusted: sign it with that one")]
    Signature,
    #[error("its manifest can't be read: build it again")]
    Malformed,
    #[error("it is for another kind of board: build it with the --target of this one")]
    OtherBoard,
}

/// A bundle that is whole.
#[derive(Clone, Copy, Debug)]
pub struct Bundle<'a> {
    /// What is in it.
    pub manifest: Manifest<'a>,
    code: &'a [u8],
}

impl<'a> Bundle<'a> {
    /// The bundle that bytes begin with, whoever has made it.
    ///
    /// # Errors
    /// They are none, or a damaged one.
    pub fn read(bytes: &'a [u8]) -> Result<Self, BundleError> {
        let header = header(bytes)?;
        let number = |at: usize| u32::from_le_bytes(core::array::from_fn(|byte| header[at + byte])) as usize;
        let body = bytes.get(SIGNATURE.end..number(8)).ok_or(BundleError::Truncated)?;
        if Sha256::digest(body)[..] != header[DIGEST] {
            return Err(BundleError::Digest);
        }
        let code = bytes.get(number(12)..number(8)).ok_or(BundleError::Malformed)?;
        Ok(Self { manifest: postcard::from_bytes(body).map_err(|_| BundleError::Malformed)?, code })
    }

    /// The same if this key has signed it, which is looked at first.
    ///
    /// # Errors
    /// As [`read`](Self::read), or it hasn't.
    pub fn verify(bytes: &'a [u8], key: &[u8]) -> Result<Self, BundleError> {
        let (signed, signature) = header(bytes)?.split_at(SIGNATURE.start);
        if signature.iter().all(|byte| *byte == 0) {
            return Err(BundleError::Unsigned);
        }
        let verify = || VerifyingKey::try_from(key)?.verify_strict(signed, &Signature::from_slice(signature)?);
        verify().map_err(|_| BundleError::Signature)?;
        Self::read(bytes)
    }

    /// The code of a module.
    pub fn code(&self, module: Module) -> Option<&'a [u8]> {
        self.code.get(module.offset as usize..)?.get(..module.length as usize)
    }
}

fn header(bytes: &[u8]) -> Result<&[u8], BundleError> {
    match bytes.strip_prefix(MAGIC).and_then(<[u8]>::first) {
        None => Err(BundleError::NoBundle),
        Some(&VERSION) => bytes.get(..SIGNATURE.end).ok_or(BundleError::Truncated),
        Some(&other) => Err(BundleError::Version(other)),
    }
}

/// A bundle that is not signed yet.
pub fn write(manifest: &Manifest<'_>, code: &[u8]) -> Vec<u8> {
    let mut body = postcard::to_allocvec(manifest).unwrap_or_default();
    body.resize(body.len().next_multiple_of(ALIGNMENT), 0);
    let place = |in_body: usize| ((SIGNATURE.end + in_body) as u32).to_le_bytes();
    let code_begins = place(body.len());
    body.extend(code);
    [MAGIC, &[VERSION], &place(body.len()), &code_begins, &Sha256::digest(&body), &[0; 64], &body].concat()
}
