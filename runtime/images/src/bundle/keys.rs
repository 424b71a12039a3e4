//! Bundle signing keys: Ed25519, in the format that `openssl genpkey -algorithm ed25519` writes.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use ed25519_dalek::pkcs8::spki::der::pem::LineEnding;
use ed25519_dalek::pkcs8::{
    DecodePrivateKey as _, DecodePublicKey as _, EncodePrivateKey as _, EncodePublicKey as _, KeypairBytes,
};
use ed25519_dalek::{SECRET_KEY_LENGTH, Signature, Signer as _, SigningKey, VerifyingKey};
use husk_util::pem;
use husk_util::pem::Block;

use super::error::BundleError;
use crate::{Digest, files};

/// Maximum size of a key file in bytes.
pub(super) const MAX_KEY_FILE: u64 = 16 << 10;

const PUBLIC: &str = "PUBLIC KEY";
const PRIVATE: &str = "PRIVATE KEY";
const SEVERAL_KEYS: &str = "the file has several keys, but only one can be used here: remove the others";

/// A public key for verifying signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    key: VerifyingKey,
    id: Digest,
}

/// A private key for signing.
#[derive(Debug)]
pub struct PrivateKey(SigningKey);

impl PublicKey {
    /// Reads a file with one key.
    pub fn read(path: &Path) -> Result<Self, BundleError> {
        match Self::read_all(path)?.as_slice() {
            [first, rest @ ..] if rest.iter().all(|key| key == first) => Ok(first.clone()),
            _ => Err(BundleError::Key { path: path.to_path_buf(), detail: SEVERAL_KEYS.into() }),
        }
    }

    /// Reads a file with one or more keys.
    pub(super) fn read_all(path: &Path) -> Result<Vec<Self>, BundleError> {
        Self::from_blocks(&read(path)?).map_err(|detail| BundleError::Key { path: path.to_path_buf(), detail })
    }

    /// Parses the PEM text of one or more keys.
    pub(super) fn parse_all(text: &str) -> Result<Vec<Self>, String> {
        Self::from_blocks(&husk_util::pem::blocks(text.as_bytes()))
    }

    /// Returns the key in PEM.
    pub(super) fn to_pem(&self) -> String {
        // The encoding of a valid key cannot fail.
        self.key.to_public_key_pem(LineEnding::LF).unwrap_or_default()
    }

    fn from_blocks(blocks: &[Block]) -> Result<Vec<Self>, String> {
        if with_label(blocks, PRIVATE).next().is_some() {
            return Err("this is a private key, which must not be stored on a node: use the matching public key".into());
        }
        if with_label(blocks, PUBLIC).next().is_none() {
            return Err(format!("not a public key: expected a PEM file that begins with -----BEGIN {PUBLIC}-----"));
        }

        let parse =
            |pem: String| VerifyingKey::from_public_key_pem(&pem).map_err(|error| not_ed25519("public", &error));
        with_label(blocks, PUBLIC).map(|pem| Self::new(parse(pem)?)).collect()
    }

    fn new(key: VerifyingKey) -> Result<Self, String> {
        let der = key.to_public_key_der().map_err(|error| error.to_string())?;
        Ok(Self { key, id: Digest::of(der.as_bytes()) })
    }

    /// Returns the SHA-256 of the DER-encoded key, as printed by `openssl pkey -pubin -outform DER | sha256sum`.
    pub fn id(&self) -> Digest {
        self.id
    }

    /// Returns the raw Ed25519 key.
    pub fn as_bytes(&self) -> &[u8; 32] {
        self.key.as_bytes()
    }

    /// Returns whether `signature` is a valid signature of `message` by this key.
    pub(crate) fn verifies(&self, message: &[u8], signature: &[u8; 64]) -> bool {
        // Strict verification rejects weak keys and signatures that would be valid for several messages.
        self.key.verify_strict(message, &Signature::from_bytes(signature)).is_ok()
    }
}

/// Returns the 32 bytes from which a private key is derived.
pub fn key_seed(key: &PrivateKey) -> [u8; SECRET_KEY_LENGTH] {
    key.0.to_bytes()
}

impl PrivateKey {
    /// Generates a key from the system's random number generator.
    pub fn generate() -> io::Result<Self> {
        let mut secret = [0; SECRET_KEY_LENGTH];
        // Unlike `/dev/urandom`, this blocks after boot until there is enough entropy.
        File::open("/dev/random")?.read_exact(&mut secret)?;
        Ok(Self(SigningKey::from_bytes(&secret)))
    }

    /// Reads a PEM file (PKCS#8).
    pub fn read(path: &Path) -> Result<Self, BundleError> {
        let refused = |detail: String| BundleError::Key { path: path.to_path_buf(), detail };
        let blocks = read(path)?;
        if blocks.iter().any(|block| block.label().contains("ENCRYPTED")) {
            return Err(refused(
                "the key is encrypted: decrypt it first with `openssl pkey -in KEY -out PLAIN`".into(),
            ));
        }

        let mut keys = with_label(&blocks, PRIVATE);
        let first = keys.next().ok_or_else(|| {
            refused(format!("not a private key: expected a PEM file that begins with -----BEGIN {PRIVATE}-----"))
        })?;
        if keys.any(|other| other != first) {
            return Err(refused(SEVERAL_KEYS.into()));
        }

        let key = SigningKey::from_pkcs8_pem(&first);
        key.map(Self).map_err(|error| refused(not_ed25519("private", &error)))
    }

    /// Returns the matching public key.
    pub fn public(&self) -> PublicKey {
        let key = self.0.verifying_key();
        PublicKey::new(key).unwrap_or_else(|_| PublicKey { key, id: Digest::of(key.as_bytes()) })
    }

    /// Signs a message.
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).to_bytes()
    }

    /// Writes both keys as PEM files, the private key readable only by its owner. Never overwrites an existing file.
    pub fn write(&self, private: &Path, public: &Path) -> Result<(), BundleError> {
        let failed = |path: &Path, error: String| {
            let detail = match path.exists() {
                true => "already exists, and a key is never overwritten: choose another file or move it away".into(),
                false => error,
            };
            BundleError::Key { path: path.to_path_buf(), detail }
        };
        let encoding = |error: ed25519_dalek::pkcs8::Error| failed(private, error.to_string());
        // Omit the public key, which `openssl` does not expect in the private key file.
        let pair = KeypairBytes { secret_key: self.0.to_bytes(), public_key: None };
        let secret = pair.to_pkcs8_pem(LineEnding::LF).map_err(encoding)?;
        let public_pem = self.0.verifying_key().to_public_key_pem(LineEnding::LF);
        let public_pem = public_pem.map_err(|error| failed(public, error.to_string()))?;
        write_new(public, public_pem.as_bytes(), 0o644).map_err(|error| failed(public, error.to_string()))?;
        write_new(private, secret.as_bytes(), 0o600).map_err(|error| {
            let _ = fs::remove_file(public);
            failed(private, error.to_string())
        })
    }
}

/// Writes a new file, and removes it again if the write fails.
fn write_new(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if written.is_err() {
        let _ = fs::remove_file(path);
    }
    written
}

fn read(path: &Path) -> Result<Vec<Block>, BundleError> {
    let failed = |detail: String| BundleError::Key { path: path.to_path_buf(), detail };
    let bytes = files::read(path, MAX_KEY_FILE).map_err(|error| failed(error.to_string()))?;
    Ok(pem::blocks(&bytes))
}

/// Returns the PEM of each block that has this label.
fn with_label(blocks: &[Block], label: &str) -> impl Iterator<Item = String> {
    blocks.iter().filter(move |block| block.label() == label).map(Block::to_string)
}

fn not_ed25519(kind: &str, error: &impl std::fmt::Display) -> String {
    format!("not an Ed25519 {kind} key ({error}): use `husk bundle keygen` or `openssl genpkey -algorithm ed25519`")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// Private key, public key and key ID generated by OpenSSL 3.0.
    const OPENSSL_KEYS: (&str, &str, &str) = (
        "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEICVHhGsYIVVP9R68YfAdYku/UYLt4b57iNFiGLjKdtnq\n-----END PRIVATE KEY-----\n",
        "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA4r2Mna9B7Kg/KqTTWRJu4dDk5sVSfOi5gj98EiK9YSs=\n-----END PUBLIC KEY-----\n",
        "sha256:4e910bb39d726efa5735e437fe7312eee1eebeb56c874c2aa045bddded1d8980",
    );

    #[test]
    fn openssl_keys_round_trip() {
        let (private, public, id) = OPENSSL_KEYS;
        let dir = tempfile::tempdir().expect("temp dir");
        let path = |name: &str| dir.path().join(name);
        fs::write(path("a"), private).expect("written");
        fs::write(path("b"), public).expect("written");
        let key = PrivateKey::read(&path("a")).expect("a key");
        assert_eq!(PublicKey::read(&path("b")).expect("a key"), key.public());
        assert_eq!(key.public().id().to_string(), id);
        key.write(&path("c"), &path("d")).expect("written");
        assert_eq!(fs::read_to_string(path("c")).expect("text"), private);
        assert_eq!(fs::read_to_string(path("d")).expect("text"), public);
    }

    #[test]
    fn pasted_keys_are_read() {
        let (private, public, id) = OPENSSL_KEYS;
        let dir = tempfile::tempdir().expect("temp dir");
        let paste = |pem: &str| {
            let path = dir.path().join("key.pem");
            fs::write(&path, format!("\u{feff}{}\n", pem.replace('\n', " \r\n\n  "))).expect("written");
            path
        };
        assert_eq!(PrivateKey::read(&paste(private)).expect("a key").public().id().to_string(), id);
        assert_eq!(PublicKey::read(&paste(public)).expect("a key").id().to_string(), id);
    }

    #[test]
    fn generated_key_signs_is_private_and_not_overwritten() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = |name: &str| dir.path().join(name);
        let key = PrivateKey::generate().expect("random numbers");
        assert_ne!(key.public(), PrivateKey::generate().expect("random numbers").public());
        key.write(&path("a"), &path("b")).expect("written");
        assert_eq!(fs::metadata(path("a")).expect("there").permissions().mode() & 0o777, 0o600);
        let signature = PrivateKey::read(&path("a")).expect("a key").sign(b"words");
        let public = PublicKey::read(&path("b")).expect("a key");
        assert!(public.verifies(b"words", &signature));
        assert!(!public.verifies(b"swords", &signature));
        for (private, public) in [("a", "new"), ("new", "b")] {
            let error = key.write(&path(private), &path(public)).expect_err("file exists").to_string();
            assert!(error.contains("never overwritten"), "{error}");
            assert!(!path("new").exists());
        }
    }

    #[test]
    fn invalid_key_errors_name_the_cause() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("key.pem");
        let (private, public, _) = OPENSSL_KEYS;
        let rsa = "-----BEGIN PUBLIC KEY-----\nMFwwDQYJKoZIhvcNAQEBBQADSwAwSAJBAKj34GkxFhD90vcNLYLInFEX6Ppy1tPf\n9Cnzj4p4WGeKLs1Pt8QuKUpRKfFLfRYC9AIKjbJTWit+CqvjWYzvQwECAwEAAQ==\n-----END PUBLIC KEY-----\n";
        for (text, as_public, as_private) in [
            (private, "a private key, which must not be stored on a node", ""),
            (public, "", "not a private key: expected a PEM file that begins with"),
            (rsa, "not an Ed25519 public key", "not a private key"),
            ("ssh-ed25519 AAAA me", "not a public key: expected a PEM file that begins with", "not a private key"),
            ("-----BEGIN ENCRYPTED PRIVATE KEY-----", "not a public key", "the key is encrypted"),
            ("-----BEGIN PUBLIC KEY-----\nMCow", "not an Ed25519 public key", "not a private key"),
        ] {
            fs::write(&path, text).expect("written");
            for (expected, found) in [
                (as_public, PublicKey::read(&path).err().map(|error| error.to_string()).unwrap_or_default()),
                (as_private, PrivateKey::read(&path).err().map(|error| error.to_string()).unwrap_or_default()),
            ] {
                assert_eq!(expected.is_empty(), found.is_empty(), "{text}: {found}");
                assert!(found.contains(expected), "{text}: {found}");
            }
        }
        fs::write(&path, vec![b'x'; 1 << 20]).expect("written");
        assert!(PublicKey::read(&path).expect_err("long").to_string().contains("bigger than"));
    }
}
