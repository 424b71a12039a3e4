//! Content digests, by which blobs are named and looked up.

use std::fmt;
use std::io::{self, Read, Write};
use std::path::Path;
use std::str::FromStr;

use husk_engine::Sha256;
use serde::{Deserialize, Serialize};

use crate::files;

/// A SHA-256 digest, written as `sha256:` followed by 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest([u8; 32]);

/// Error returned when a string is not a valid digest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid digest: expected `sha256:` followed by 64 lower case hexadecimal digits")]
pub struct NoDigest(String);

impl Digest {
    /// Computes the digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes))
    }

    /// Computes the digest of a regular file.
    pub(crate) fn of_file(path: &Path) -> io::Result<Self> {
        let mut reader = Hashing::new(files::open(path)?);
        io::copy(&mut reader, &mut io::sink())?;
        Ok(reader.finish().0)
    }

    /// Returns the raw bytes, the form that the engine uses.
    pub(crate) fn bytes(self) -> [u8; 32] {
        self.0
    }

    /// Returns the hexadecimal digits without the prefix. This is a blob's file name.
    pub fn hex(&self) -> String {
        husk_util::hex(&self.0)
    }
}

impl From<[u8; 32]> for Digest {
    fn from(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.hex())
    }
}

impl FromStr for Digest {
    type Err = NoDigest;

    fn from_str(text: &str) -> Result<Self, NoDigest> {
        let refused = || NoDigest(text.to_owned());
        let hex = text.strip_prefix("sha256:").ok_or_else(refused)?;
        let is_valid = hex.len() == 64 && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        if !is_valid {
            return Err(refused());
        }
        let mut bytes = [0; 32];
        for (byte, at) in bytes.iter_mut().zip((0..64).step_by(2)) {
            *byte = u8::from_str_radix(&hex[at..at + 2], 16).map_err(|_| refused())?;
        }
        Ok(Self(bytes))
    }
}

impl TryFrom<String> for Digest {
    type Error = NoDigest;

    fn try_from(text: String) -> Result<Self, NoDigest> {
        text.parse()
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        digest.to_string()
    }
}

/// A reader or writer adapter that hashes and counts the bytes passing through it.
pub(crate) struct Hashing<T> {
    inner: T,
    hash: Sha256,
    bytes: u64,
}

impl<T> Hashing<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self { inner, hash: Sha256::default(), bytes: 0 }
    }

    /// Replaces the inner reader or writer, keeping the hash state and the byte count.
    #[cfg(feature = "pull")]
    pub(crate) fn with_inner<U>(self, inner: U) -> Hashing<U> {
        Hashing { inner, hash: self.hash, bytes: self.bytes }
    }

    /// Returns the number of bytes processed so far.
    #[cfg(feature = "pull")]
    pub(crate) fn byte_count(&self) -> u64 {
        self.bytes
    }

    /// Returns the digest of the bytes processed so far.
    #[cfg(feature = "pull")]
    pub(crate) fn digest(&self) -> Digest {
        Digest(self.hash.clone().finalize())
    }

    /// Returns the inner reader or writer.
    #[cfg(feature = "pull")]
    pub(crate) fn inner(&self) -> &T {
        &self.inner
    }

    /// Returns the digest and the number of the bytes processed.
    pub(crate) fn finish(self) -> (Digest, u64) {
        (Digest(self.hash.finalize()), self.bytes)
    }

    fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
    }
}

impl<T: Read> Read for Hashing<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.update(&buffer[..read]);
        Ok(read)
    }
}

impl<T: Write> Write for Hashing<T> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(buffer)?;
        self.update(&buffer[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
