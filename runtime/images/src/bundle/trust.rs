//! Trusted keys of a node, and verification of bundle signatures against them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::error::BundleError;
use super::keys::PublicKey;
use super::policy::Unsigned;
use super::read::{Bundle, BundleHeader};
use crate::Digest;
use crate::index::Record;

/// Default directory of trusted keys, relative to the data directory.
const DEFAULT_DIR: &str = "trust.d";
/// File extension of the keys in a directory.
const KEY_EXTENSION: &str = "pem";
/// Maximum number of entries read from a key directory.
const MAX_KEYS: usize = 1000;

/// A set of trusted keys, and whether a signature from one of them is required.
#[derive(Clone, Debug, Default)]
pub struct Trust {
    keys: BTreeMap<Digest, PublicKey>,
    signed_only: bool,
    /// The setting of the node that these keys belong to.
    pub(super) unsigned: Unsigned,
    pub(super) allows_downgrade: bool,
}

/// Signature status of a bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Signed {
    /// The bundle is unsigned.
    Not,
    /// The bundle is signed only by these unknown keys.
    Unknown(Vec<Digest>),
    /// The bundle is signed by this trusted key.
    By(Digest),
}

/// Returns the paths of a node's trusted keys: `husk.trustedKeys` if set, otherwise `trust.d` in the data directory.
pub fn trusted_keys(configured: Option<&[PathBuf]>, data_dir: &Path) -> Vec<PathBuf> {
    configured.map_or_else(|| vec![data_dir.join(DEFAULT_DIR)], <[PathBuf]>::to_vec)
}

/// Returns whether the keys at `paths` are known to include no signer of an image.
pub(crate) fn is_revoked(paths: &[PathBuf], record: &Record) -> bool {
    let (trust, problems) = Trust::read(paths);
    let is_trusted = record.also_signed_by.iter().chain(&record.signed_by).any(|key| trust.knows(*key));

    // A failing disk or a lack of descriptors must not stop every pod.
    !is_trusted && !problems.iter().any(is_read_failure)
}

/// Returns whether a problem of [`Trust::read`] may hide a key. A missing or invalid file does not.
pub fn is_read_failure(problem: &BundleError) -> bool {
    let BundleError::Key { path, .. } = problem else { return false };
    let attempt = match path.is_dir() {
        true => files_at(path).map(drop),
        false => crate::files::read(path, super::keys::MAX_KEY_FILE).map(drop),
    };
    attempt.is_err_and(|error| error.raw_os_error().is_some() && error.kind() != io::ErrorKind::NotFound)
}

impl Trust {
    /// Reads keys from files, and from the `.pem` files in directories. An invalid file, or a key with another
    /// extension, is returned as an error and does not affect the other keys.
    pub fn read(paths: &[PathBuf]) -> (Self, Vec<BundleError>) {
        let (mut trust, mut problems) = (Self::default(), Vec::new());
        for key_path in paths {
            match files_at(key_path) {
                Ok(files) => files.iter().for_each(|file| match read_keys(file, key_path) {
                    Ok(keys) => keys.into_iter().for_each(|key| trust.add(key)),
                    Err(problem) => problems.push(problem),
                }),
                // The default directory does not exist on a node without keys.
                Err(error) if error.kind() == io::ErrorKind::NotFound && key_path.ends_with(DEFAULT_DIR) => {}
                Err(error) => problems.push(BundleError::Key { path: key_path.clone(), detail: error.to_string() }),
            }
        }
        (trust, problems)
    }

    /// Returns the keys in a PEM text, or none if it is invalid.
    pub(crate) fn from_pem(text: &str) -> Self {
        let mut trust = Self::default();
        PublicKey::parse_all(text).into_iter().flatten().for_each(|key| trust.add(key));
        trust
    }

    /// Adds a trusted key.
    pub fn add(&mut self, key: PublicKey) {
        self.keys.insert(key.id(), key);
    }

    /// Sets whether bundles without a signature from a trusted key are rejected.
    pub fn signed_only(self, signed_only: bool) -> Self {
        Self { signed_only, ..self }
    }

    /// Sets whether a bundle may replace a later version of itself. By default it may not.
    #[must_use]
    pub fn allow_downgrade(self, allows_downgrade: bool) -> Self {
        Self { allows_downgrade, ..self }
    }

    /// Returns the trusted keys.
    pub fn keys(&self) -> impl Iterator<Item = &PublicKey> {
        self.keys.values()
    }

    pub(crate) fn knows(&self, key: Digest) -> bool {
        self.keys.contains_key(&key)
    }

    /// Returns all trusted keys that have signed a bundle which has passed [`check`](Self::check).
    pub(super) fn signers(&self, bundle: &Bundle) -> Vec<Digest> {
        bundle.header.signatures.iter().map(|signature| signature.key).filter(|key| self.knows(*key)).collect()
    }

    pub(super) fn is_signed_only(&self) -> bool {
        self.signed_only
    }

    /// Returns whether the node accepts unsigned bundles whatever keys it has.
    pub(super) fn is_opted_out(&self) -> bool {
        self.unsigned == Unsigned::Accepted
    }

    /// Returns whether there are no trusted keys.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Verifies the signatures of a bundle.
    ///
    /// # Errors
    /// Fails if a signature from a trusted key is invalid, or if a trusted signature is required and there is none.
    pub fn check(&self, bundle: &Bundle) -> Result<Signed, BundleError> {
        self.check_header(&bundle.header)
    }

    pub(super) fn check_header(&self, bundle: &BundleHeader) -> Result<Signed, BundleError> {
        let path = bundle.layout.path().to_path_buf();
        let (mut trusted_key, mut unknown) = (None, Vec::new());
        for signature in &bundle.signatures {
            match self.keys.get(&signature.key) {
                None => unknown.push(signature.key),
                Some(key) if key.verifies(bundle.layout.index_text(), &signature.bytes) => {
                    trusted_key.get_or_insert(signature.key);
                }
                Some(_) => return Err(BundleError::WrongSignature { path, key: signature.key }),
            }
        }
        match (trusted_key, unknown.is_empty()) {
            (Some(key), _) => Ok(Signed::By(key)),
            (None, false) if self.signed_only => {
                let keys = unknown.iter().map(|key| format!("key {key}")).collect::<Vec<_>>().join(", ");
                Err(BundleError::UnknownKey { path, keys })
            }
            (None, true) if self.signed_only => Err(BundleError::NotSigned { path }),
            (None, false) => Ok(Signed::Unknown(unknown)),
            (None, true) => Ok(Signed::Not),
        }
    }
}

impl Signed {
    /// Returns the ID of the signing key, if it is trusted.
    pub fn key(&self) -> Option<Digest> {
        match self {
            Self::By(key) => Some(*key),
            Self::Not | Self::Unknown(_) => None,
        }
    }
}

fn files_at(key_path: &Path) -> io::Result<Vec<PathBuf>> {
    if !fs::metadata(key_path)?.is_dir() {
        return Ok(vec![key_path.to_path_buf()]);
    }
    // Each key may have a spare.
    let entries = fs::read_dir(key_path)?.take(2 * MAX_KEYS).collect::<io::Result<Vec<_>>>()?;
    let mut files: Vec<PathBuf> = entries.iter().map(fs::DirEntry::path).collect();
    files.retain(|file| file.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b".")));
    files.sort();
    Ok(files)
}

/// Reads a file that is `key_path` or is in that directory.
fn read_keys(file: &Path, key_path: &Path) -> Result<Vec<PublicKey>, BundleError> {
    let keys = PublicKey::read_all(file);
    if file == key_path || file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(KEY_EXTENSION)) {
        return keys;
    }

    // The file may have been renamed to revoke its key.
    let detail =
        format!("the key is not trusted, because the name does not end with .{KEY_EXTENSION}: rename or remove it");
    keys.map_or(Ok(Vec::new()), |_| Err(BundleError::Key { path: file.to_owned(), detail }))
}

#[cfg(test)]
mod tests {
    use super::super::keys::PrivateKey;
    use super::*;

    #[test]
    fn invalid_key_file_does_not_block_other_keys() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = |name: &str| dir.path().join(name);
        fs::create_dir(path("trust.d")).expect("made");
        let key = |private: &str, public: &str| {
            let key = PrivateKey::generate().expect("random numbers");
            key.write(&path(private), &path(public)).expect("written");
            key.public().id()
        };
        let ids = [key("a.key", "trust.d/a.pem"), key("b.key", "b.pem")];
        fs::write(path("trust.d/readme.txt"), "of no interest").expect("written");
        fs::write(path("trust.d/bad.pem"), "no key").expect("written");
        let (trust, problems) = Trust::read(&[path("trust.d"), path("b.pem"), path("gone.pem")]);
        assert_eq!(trust.keys.keys().copied().collect::<std::collections::BTreeSet<_>>(), ids.into());
        let messages = problems.iter().map(BundleError::to_string).collect::<Vec<_>>().join("\n");
        assert!(messages.contains("bad.pem: not a public key") && messages.contains("gone.pem: "), "{messages}");
        assert_eq!(problems.len(), 2);
        let (none, problems) = Trust::read(&trusted_keys(None, &path("data")));
        assert!(none.is_empty() && problems.is_empty());
    }

    #[test]
    fn saved_keys_are_trusted_or_reported() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = |name: &str| dir.path().join(name);
        let [a, b, c] = ["a", "b", "c"].map(|name| {
            let key = PrivateKey::generate().expect("random numbers");
            key.write(&path(&format!("{name}.key")), &path(name)).expect("written");
            fs::read_to_string(path(name)).expect("text")
        });

        fs::create_dir(path("keys")).expect("made");
        let two = husk_util::text::Encoding::Utf16Le.encode(&format!("\u{feff}{a}{b}sent from my phone"));
        fs::write(path("keys/TWO.PEM"), two).expect("written");
        fs::write(path("keys/c.pem.txt"), c).expect("written");

        let (trust, problems) = Trust::read(&[path("keys")]);
        assert_eq!((trust.keys.len(), problems.len()), (2, 1));
        assert!(problems[0].to_string().contains("c.pem.txt: the key is not trusted"), "{problems:?}");
        assert!(PublicKey::read(&path("keys/TWO.PEM")).is_err_and(|error| error.to_string().contains("several keys")));
    }
}
