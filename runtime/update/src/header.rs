//! The signed header of an update file.
//!
//! ```text
//! "HUSKUP1\n"       the digit is the version of the format
//! length            of the manifest: 4 bytes, little-endian
//! manifest          JSON; it has the size and the digest of each of the parts below
//! key, signature    Ed25519, 32 and 64 bytes; the signature covers the three fields above
//! payload           the instructions that produce the system image, compressed with Deflate
//! bundles           tar files with native code
//! ```
//!
//! The header comes first, so that a board can refuse an update before downloading it.

use std::io::{self, Read};
use std::ops::Range;

use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use husk_text::text::hex;
use semver::Version;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{Error, Release};

const MAGIC: &[u8; 8] = b"HUSKUP1\n";
/// The part of [`MAGIC`] that all versions of the format share.
pub(crate) const MAGIC_PREFIX: &[u8] = b"HUSKUP";
const MANIFEST_OFFSET: usize = MAGIC.len() + 4;
/// The bytes that precede an Ed25519 key in its DER encoding (RFC 8410).
const DER_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// The size and the digest of a sequence of bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub(crate) size: u64,
    pub(crate) sha256: String,
}

impl Blob {
    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        Self { size: bytes.len() as u64, sha256: hex(&Sha256::digest(bytes)) }
    }

    pub(crate) fn from_reader(reader: &mut dyn Read) -> io::Result<Self> {
        let mut hasher = Sha256::new();
        let size = io::copy(reader, &mut hasher)?;
        Ok(Self { size, sha256: hex(&hasher.finalize()) })
    }
}

/// The system image that a delta applies to.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Base {
    pub(crate) version: Version,
    pub(crate) image: Blob,
}

/// The description of an update's content.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) release: Release,
    /// The system image that the payload produces.
    pub(crate) image: Blob,
    /// The base of a delta, or `None` for a full update.
    pub(crate) base: Option<Base>,
    pub(crate) payload: Blob,
    pub(crate) bundles: Vec<Blob>,
}

/// The header of an update file.
#[derive(Clone, Debug)]
pub struct Header {
    pub(crate) manifest: Manifest,
    /// The header as it is stored.
    pub(crate) bytes: Vec<u8>,
}

/// The fields of a header whose manifest has not been parsed.
struct Fields<'a> {
    signed: &'a [u8],
    key: &'a [u8; 32],
    signature: &'a [u8; 64],
}

impl Header {
    /// Maximum size of a header in bytes.
    pub const MAX_SIZE: usize = 16 << 10;

    /// Parses the header at the start of `file`, without verifying its signature.
    pub fn parse_unverified(file: &[u8]) -> Result<Self, Error> {
        Fields::split(file)?.parse()
    }

    /// Verifies the signature of the header at the start of `file`, and only then parses it.
    pub(crate) fn verify(file: &[u8], is_trusted: &dyn Fn(&[u8; 32]) -> bool) -> Result<Self, Error> {
        let fields = Fields::split(file)?;
        let key = VerifyingKey::from_bytes(fields.key).map_err(|_| Error::BadSignature)?;
        key.verify_strict(fields.signed, &Signature::from_bytes(fields.signature)).map_err(|_| Error::BadSignature)?;
        if !is_trusted(fields.key) {
            let der = [&DER_PREFIX[..], &fields.key[..]].concat();
            return Err(Error::UntrustedKey(Blob::from_bytes(&der).sha256));
        }
        fields.parse()
    }

    /// Creates the header for a manifest.
    pub(crate) fn sign(manifest: Manifest, key: &SigningKey) -> Result<Self, Error> {
        let json = serde_json::to_vec(&manifest).map_err(|error| Error::Invalid(error.to_string()))?;
        let length = u32::try_from(json.len()).unwrap_or(u32::MAX).to_le_bytes();
        let mut bytes = [&MAGIC[..], &length[..], &json[..]].concat();
        let signature = key.sign(&bytes).to_bytes();
        bytes.extend_from_slice(key.verifying_key().as_bytes());
        bytes.extend_from_slice(&signature);
        if bytes.len() > Self::MAX_SIZE {
            return Err(Error::Invalid("the update's header is too large; include fewer bundles".into()));
        }
        Ok(Self { manifest, bytes })
    }

    /// Returns the description of the update's system image.
    pub fn release(&self) -> &Release {
        &self.manifest.release
    }

    /// Returns the version that the update is a delta against, or `None` for a full update.
    pub fn base(&self) -> Option<&Version> {
        self.manifest.base.as_ref().map(|base| &base.version)
    }

    /// Returns the size of the whole update file in bytes.
    pub fn file_size(&self) -> u64 {
        self.bundles().last().map_or(self.payload().end, |(range, _)| range.end)
    }

    /// Returns the position of the payload in the file.
    pub(crate) fn payload(&self) -> Range<u64> {
        let start = self.bytes.len() as u64;
        start..start.saturating_add(self.manifest.payload.size)
    }

    /// Returns the bundles with their positions in the file.
    pub(crate) fn bundles(&self) -> impl Iterator<Item = (Range<u64>, &Blob)> {
        self.manifest.bundles.iter().scan(self.payload().end, |end, bundle| {
            let start = *end;
            *end = start.saturating_add(bundle.size);
            Some((start..*end, bundle))
        })
    }
}

impl<'a> Fields<'a> {
    fn split(file: &'a [u8]) -> Result<Self, Error> {
        let invalid = |message: &str| Error::Invalid(message.to_owned());
        let truncated = |expected: usize| Error::Truncated { size: file.len() as u64, expected: expected as u64 };
        if !file.starts_with(MAGIC) && !MAGIC.starts_with(file) {
            return Err(invalid(match file.strip_prefix(MAGIC_PREFIX) {
                Some([b'1', b'\r', ..]) => "the update file's line endings were converted; copy it again as binary",
                Some(_) => {
                    "the update file has a newer format than this husk reads; install an intermediate version first"
                }
                None => "not a Husk update file; use the .huskup file that `husk card build` writes",
            }));
        }
        let length = file.get(MAGIC.len()..).and_then(<[u8]>::first_chunk::<4>);
        let length = u32::from_le_bytes(*length.ok_or_else(|| truncated(MANIFEST_OFFSET))?);
        let signed_size = MANIFEST_OFFSET + crate::range::at_most(length.into(), Header::MAX_SIZE);
        let size = signed_size + 32 + 64;
        if size > Header::MAX_SIZE {
            return Err(invalid("the update's header is too large: the file is corrupt; get a new copy"));
        }
        let split = || {
            let (signed, rest) = file.split_at_checked(signed_size)?;
            let (key, rest) = rest.split_first_chunk()?;
            Some(Self { signed, key, signature: rest.first_chunk()? })
        };
        split().ok_or_else(|| truncated(size))
    }

    fn parse(&self) -> Result<Header, Error> {
        let manifest = serde_json::from_slice(&self.signed[MANIFEST_OFFSET..])
            .map_err(|error| Error::Invalid(format!("the update's manifest is invalid: {error}; get a new copy")))?;
        Ok(Header { manifest, bytes: [self.signed, &self.key[..], &self.signature[..]].concat() })
    }
}
