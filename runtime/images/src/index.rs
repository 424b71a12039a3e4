//! The store's index: maps names to images, and holds the metadata of each image and bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use husk_util::spare::Removal;
use husk_util::{Durability, FileMode, Replacement, lost_found, spare};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use serde::{Deserialize, Serialize};

use crate::access::ImageAccess;
use crate::code::AcceptedCode;
use crate::digest::Digest;
use crate::error::{StoreError, io_error_at};
use crate::files;
use crate::proof::Proof;
use crate::reference::Reference;
use crate::request::Request;

/// Format version of the index file. A file with a newer version is never modified.
const VERSION: u32 = 1;

/// Maximum size of the index file in bytes.
const MAX_INDEX: u64 = 64 << 20;

/// The content of an index file, and the index in it.
type Decoded = Option<(Vec<u8>, Arc<Index>)>;

/// The file that this process has decoded or saved last. An import and the start of a pod each load the index many times.
static LAST_DECODED: Mutex<Decoded> = Mutex::new(None);

/// The index of the store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Index {
    version: u32,
    /// Maps fully qualified names, with a tag or with the digest of an image index, to manifest digests.
    pub(crate) references: BTreeMap<String, Digest>,
    /// Image metadata by manifest digest.
    pub(crate) images: BTreeMap<Digest, Record>,
    /// Imported bundles by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) bundles: BTreeMap<String, BundleRecord>,
    /// The version of the last imported bundle of each name, if it had one. It outlasts the bundle's removal.
    #[serde(default, rename = "bundleVersions", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) bundle_versions: BTreeMap<String, semver::Version>,
    /// The signature of the last imported bundle of each name. It too outlasts the removal. Husk 0.6.0 and earlier neither
    /// record nor keep it.
    #[serde(default, rename = "bundleSignatures", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) bundle_signatures: BTreeMap<String, SignatureRecord>,
    /// Maps file names in the bundle inbox to the digest of the bundle that was processed from them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) inbox: BTreeMap<String, Digest>,
    /// The files in the inbox whose bundles were rejected, and may be tried again.
    #[serde(default, rename = "inboxWaiting", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) inbox_waiting: BTreeMap<String, Waiting>,
    /// The images of the pods of bundles, also of earlier releases, in the order of their imports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) bindings: Vec<Binding>,
    /// The digests of the shipments for which a search has found no images.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) lost: BTreeSet<Digest>,
    /// The signatures from which a node that restores a backup verifies the images.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) proofs: Vec<Proof>,
}

/// A bundle in the inbox that could not be imported yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// The bundle's name.
    pub name: String,
    /// The digest of its index.
    pub digest: Digest,
    /// The digest of the bundle that it would have replaced. Any other one has arrived later, and must stay.
    pub replaces: Option<Digest>,
}

/// The stored images of one shipment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Binding {
    pub(crate) content: Digest,
    /// The bundle that brought the images. It is empty if that is unknown.
    pub(crate) bundle: String,
    /// The full names and the manifest digests, in the pod's order.
    pub(crate) images: Vec<(String, Digest)>,
}

/// The part of a bundle's signature that its successor is compared with.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SignatureRecord {
    /// The signing time, by the signer's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) signed_at: Option<MicroTime>,
    /// Whether the node trusted one of the keys.
    pub(crate) trusted: bool,
}

/// The most recently imported bundle of a given name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BundleRecord {
    /// Digest of the bundle's index, which covers the whole bundle.
    pub(crate) digest: Digest,
    /// Time of the import, in seconds since the Unix epoch.
    pub(crate) imported: u64,
    /// Digest of the bundle's pods file, if it has pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pods: Option<Digest>,
    /// Manifest digests of the bundle's images.
    #[serde(default)]
    pub(crate) images: Vec<Digest>,
    /// Those digests by the images' full names. Husk 0.5.0 and earlier neither record nor keep them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) names: Option<BTreeMap<String, Digest>>,
    /// ID of the trusted key that signed the bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) signed_by: Option<Digest>,
    #[serde(default, skip_serializing_if = "Request::is_default")]
    pub(crate) request: Request,
}

impl BundleRecord {
    pub(crate) fn lacks_names(&self) -> bool {
        self.names.is_none()
    }
}

/// Metadata of a stored image.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    /// Time of the import, in seconds since the Unix epoch.
    pub(crate) imported: u64,
    /// Total size in bytes of the image's blobs and unpacked files.
    pub(crate) bytes: u64,
    /// Digests of all blobs that the image needs.
    pub(crate) blobs: Vec<Digest>,
    /// Digest of the unpacked file tree. `None` if the image is a single module.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) files: Option<Digest>,
    /// ID of the trusted key, if the image came from a signed bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) signed_by: Option<Digest>,
    /// IDs of further keys that have signed the image while the node trusted them, or was about to.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) also_signed_by: BTreeSet<Digest>,
    /// Precompiled code among the image's blobs. Always empty without a trusted signature.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) code: Vec<AcceptedCode>,
    /// The pods that may use the image. Husk 0.6.0 and earlier neither record nor keep it, and all pods may then use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) access: Option<ImageAccess>,
}

impl Index {
    /// Adds a proof whose blobs are in the index, and drops the proofs that are no longer needed.
    pub(crate) fn add_proof(&mut self, new: Proof) {
        if new.signatures.is_empty() {
            return;
        }

        // An earlier proof with another key stays, because the node may stop trusting the keys of the new one.
        for known in &mut self.proofs {
            if known.signatures.keys().all(|key| new.signatures.contains_key(key)) {
                known.blobs.retain(|blob| !new.blobs.contains(blob));
            }
        }
        self.proofs.push(new);

        let stored: BTreeSet<Digest> = self.images.values().flat_map(|record| &record.blobs).copied().collect();
        self.proofs.retain_mut(|proof| {
            proof.blobs.retain(|blob| stored.contains(blob));
            !proof.blobs.is_empty()
        });
    }

    /// Returns whether some of these images have no proof.
    pub(crate) fn lacks_proof(&self, images: &[Digest]) -> bool {
        images.iter().any(|image| self.proofs.iter().all(|proof| !proof.blobs.contains(image)))
    }

    /// Loads the index from a directory, or returns an empty one if there is none. Falls back to the previous version
    /// if the file and its spare are corrupt.
    pub(crate) fn load(dir: &Path) -> Result<Arc<Self>, StoreError> {
        if let Some(index) = unchanged(&current_path(dir)) {
            return Ok(index);
        }

        spare::repair(&current_path(dir), Removal::IsDamage, is_json);
        let damaged = match read(&current_path(dir)) {
            Ok(index) => return Ok(index),
            Err(ReadError::Missing) if !files::may_exist(&previous_path(dir)) => return Ok(Arc::default()),
            Err(ReadError::Newer(version)) => return Err(newer_version_error(&current_path(dir), version)),
            Err(ReadError::Unreadable(error)) => return Err(io_error_at(&current_path(dir))(error)),
            Err(ReadError::Missing) => "the file is missing".to_owned(),
            Err(ReadError::Damaged(detail)) => detail,
        };
        let path = current_path(dir);
        // Only the spare knows the newest image, whose blobs the next writer would remove.
        let spare = dir.join(".index.json.spare");
        if let Err(ReadError::Unreadable(error)) = read(&spare) {
            return Err(io_error_at(&spare)(error));
        }

        match read(&previous_path(dir)) {
            Ok(index) => {
                tracing::warn!("{}: {damaged}; using the previous index", path.display());
                Ok(index)
            }
            Err(ReadError::Newer(version)) => Err(newer_version_error(&previous_path(dir), version)),
            // An empty index would make the next writer remove every blob.
            Err(ReadError::Unreadable(error)) => Err(io_error_at(&previous_path(dir))(error)),
            Err(_) => {
                tracing::warn!("{}: {damaged}; images have to be imported again", path.display());
                Ok(Arc::default())
            }
        }
    }

    /// Repairs the index in a directory, and updates its spare.
    pub(crate) fn protect(dir: &Path) {
        spare::protect(&current_path(dir), Removal::IsDamage, is_json);
    }

    /// Atomically replaces the index in a directory and syncs it to disk.
    pub(crate) fn save(&mut self, dir: &Path) -> Result<(), StoreError> {
        self.version = VERSION;
        let (path, new) = (current_path(dir), dir.join("index.json.new"));
        let text = serde_json::to_vec_pretty(self).map_err(|error| io_error_at(&path)(error.into()))?;
        let replacement = Replacement::new(&path, FileMode::PRIVATE, Durability::New).via(&new);
        let staged = files::remove(&new).and_then(|()| replacement.stage(&mut |mut file| file.write_all(&text)));
        let staged = staged.map_err(io_error_at(&new))?;
        keep_previous(dir).map_err(io_error_at(&previous_path(dir)))?;
        spare::update(&path, || staged.commit()).map_err(io_error_at(&path))?;

        // It still has the label of the current index, as which it would return from `lost+found`.
        lost_found::label(&previous_path(dir));

        *last_decoded() = Some((text, Arc::new(self.clone())));
        Ok(())
    }

    /// Resolves a name to a manifest digest. A digest in the name may also be that of an image index. Like a manifest's
    /// digest, it identifies the image in any repository.
    pub(crate) fn resolve(&self, name: &Reference) -> Option<Digest> {
        match name.digest() {
            Some(digest) if self.images.contains_key(&digest) => Some(digest),
            Some(digest) => {
                let suffix = format!("@{digest}");
                self.references.iter().find(|(known, _)| known.ends_with(&suffix)).map(|(_, image)| *image)
            }
            None => self.references.get(&name.tagged()).copied(),
        }
    }

    /// Returns the tagged names of an image or, if it has none, its names with the digest of an index.
    pub(crate) fn names(&self, digest: Digest) -> Vec<String> {
        let names = self.references.iter().filter(|(_, known)| **known == digest).map(|(name, _)| name.clone());
        let (pinned, tagged): (Vec<_>, Vec<_>) = names.partition(|name| name.contains('@'));
        if tagged.is_empty() { pinned } else { tagged }
    }

    /// Returns the images of a bundle by their full names. Without a record of them, the tags that remain are used.
    pub(crate) fn names_of(&self, bundle: &BundleRecord) -> BTreeMap<String, Digest> {
        let tags = self.references.iter().filter(|(name, image)| !name.contains('@') && bundle.images.contains(image));
        bundle.names.clone().unwrap_or_else(|| tags.map(|(name, image)| (name.clone(), *image)).collect())
    }

    /// Removes an image and its names from the index.
    pub(crate) fn forget(&mut self, digest: Digest) {
        self.images.remove(&digest);
        self.references.retain(|_, known| *known != digest);
    }
}

pub(crate) enum ReadError {
    Missing,
    Newer(u32),
    Damaged(String),
    Unreadable(io::Error),
}

fn last_decoded() -> MutexGuard<'static, Decoded> {
    LAST_DECODED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the index in a file that has the same bytes as [`LAST_DECODED`], and so needs no repair.
fn unchanged(path: &Path) -> Option<Arc<Index>> {
    let bytes = files::read(path, MAX_INDEX).ok()?;
    last_decoded().as_ref().filter(|(known, _)| *known == bytes).map(|(_, index)| index.clone())
}

/// Frees the copy of the index that is kept for the next load.
pub fn forget_decoded_index() {
    *last_decoded() = None;
}

fn read(path: &Path) -> Result<Arc<Index>, ReadError> {
    // On a read-only disk, the file cannot be repaired.
    let bytes = spare::fallback(path, files::read(path, MAX_INDEX)).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => ReadError::Missing,
        _ => ReadError::Unreadable(error),
    })?;

    let index = Arc::new(decode(&bytes)?);
    *last_decoded() = Some((bytes, index.clone()));
    Ok(index)
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Index, ReadError> {
    #[derive(Deserialize)]
    struct Versioned {
        version: u32,
    }
    let damaged = |error: serde_json::Error| ReadError::Damaged(error.to_string());
    let Versioned { version } = serde_json::from_slice(bytes).map_err(damaged)?;
    if version > VERSION {
        return Err(ReadError::Newer(version));
    }
    serde_json::from_slice(bytes).map_err(damaged)
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

fn newer_version_error(path: &Path, version: u32) -> StoreError {
    let detail = format!("written by a newer husk (version {version}); use that version, or remove the directory");
    StoreError::refused(path, detail)
}

/// Saves the current index file as the previous version.
fn keep_previous(dir: &Path) -> io::Result<()> {
    let (path, new) = (current_path(dir), dir.join("index.json.old.new"));
    // Do not overwrite the previous version with a corrupt one.
    let is_intact = || read(&path).is_ok() && fs::read_to_string(&path).is_ok_and(|text| is_json(&text));
    if unchanged(&path).is_none() && !is_intact() {
        return Ok(());
    }
    files::remove(&new)?;
    // Fall back to a copy on file systems without hard links.
    fs::hard_link(&path, &new).or_else(|_| fs::copy(&path, &new).map(drop))?;
    fs::rename(&new, previous_path(dir))
}

pub(crate) fn current_path(dir: &Path) -> PathBuf {
    dir.join("index.json")
}

pub(crate) fn previous_path(dir: &Path) -> PathBuf {
    dir.join("index.json.old")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_file_is_decoded_once() {
        let dir = tempfile::tempdir().expect("a directory");
        let load = || Index::load(dir.path()).expect("an index");

        for name in ["a", "b"] {
            let mut index = Index { inbox: [(name.to_owned(), Digest::of(b""))].into(), ..Index::default() };
            index.save(dir.path()).expect("saved");
            *last_decoded() = None;
            assert_eq!(*load(), index);

            // Another test of this process may load its own index in between.
            assert!((0..100).any(|_| Arc::ptr_eq(&load(), &load())));
        }
    }
}
