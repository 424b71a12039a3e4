//! The node's on-disk image store.
//!
//! ```text
//! index.json       maps names to images; replaced atomically, and the previous version is kept
//! blobs/sha256/    manifests, configs and layers by digest, shared between images
//! parity/          one file per blob, from which a damaged sector is repaired
//! copies/          a second file for each blob, in case its inode is lost
//! roots/           unpacked file trees, recreated from the blobs if they are damaged
//! leases/          one file per image that was used: locked while in use, its mtime is the last use
//! staging/         imports in progress
//! signed-only      exists if only images from signed bundles are accepted
//! signature-policy the agent's trusted keys and its rule for unsigned bundles, unless both are the default
//! retained         digests of the uploads and the shipped images that API objects refer to
//! partial/         downloads of unfinished pulls by digest, which the next pull resumes
//! lock             shared for readers, exclusive for writers
//! ```
//!
//! A blob is durably in place before the index references it, so a power loss leaves the store in its state from either
//! before or after an import. Unreferenced files are removed before the next import. The locks are kernel file locks,
//! so a killed agent holds none, and `husk image` can work on the store of a running agent.

mod bindings;
mod code;
mod commit;
pub(crate) mod export;
pub(crate) mod import;
mod open;
pub(crate) mod other_engine;
pub(crate) mod redundancy;
mod removal;
mod retained;
mod revocation;
pub(crate) mod screening;
pub(crate) mod staging;
pub(crate) mod uploads;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use husk_engine::{Image, Metering};

use crate::access::ImageAccess;
use crate::code::{AcceptedCode, MAX_CODE};
use crate::digest::Digest;
use crate::error::{StoreError, io_error_at};
use crate::files;
use crate::index::{BundleRecord, Index, Record};
use crate::lease::{self, Lease};
use crate::oci::Descriptor;
use crate::oci::layer::LayerKind;
use crate::reference::Reference;

/// The image store of a node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ImageStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    folder: PathBuf,
    /// Metering mode that precompiled code must match to be used.
    metering: Metering,
    /// Paths of the keys whose signatures still count, or `None` if this process does not know them.
    trusted_keys: Mutex<Option<revocation::TrustedKeys>>,
    /// Cache of the images that this process has opened and verified.
    opened: Mutex<BTreeMap<Digest, Opened>>,
    /// Leases held by this process: one open file per image, however many pods use it.
    leases: Mutex<BTreeMap<Digest, Weak<Lease>>>,
}

/// An opened image and the code it had at the time. Another process may import it again with code, which invalidates
/// the entry.
#[derive(Clone, Debug)]
struct Opened {
    image: Image,
    code: Vec<AcceptedCode>,
    verified: Instant,
}

/// Description of a stored image, for display.
#[derive(Clone, Debug)]
pub struct StoredImage {
    /// Digest of the image manifest.
    pub digest: Digest,
    /// Names of the image. Empty if newer images have taken over all of them.
    pub names: Vec<String>,
    /// Size on disk in bytes.
    pub bytes: u64,
    /// Time of the import.
    pub imported: SystemTime,
    /// Time at which a pod last used the image.
    pub last_used: Option<SystemTime>,
    /// Whether a pod is using the image.
    pub in_use: bool,
}

/// An open image, which stays in the store while this value exists.
#[derive(Clone, Debug)]
pub(crate) struct LeasedImage {
    pub(crate) image: Image,
    pub(crate) digest: Digest,
    /// Size on disk in bytes.
    pub(crate) bytes: u64,
    /// Whether the image came from a bundle with a trusted signature.
    pub(crate) is_signed: bool,
    /// The key that has signed the image, if the node no longer trusts it.
    pub(crate) removed_key: Option<Digest>,
    pub(crate) access: ImageAccess,
    pub(crate) lease: Option<Arc<Lease>>,
}

impl ImageStore {
    /// Returns the store in a directory. The directory is created on the first write.
    pub fn at(folder: impl Into<PathBuf>) -> Self {
        Self::metered(folder.into(), Metering::default())
    }

    fn metered(folder: PathBuf, metering: Metering) -> Self {
        Self(Arc::new(Inner {
            folder,
            metering,
            trusted_keys: Mutex::default(),
            opened: Mutex::default(),
            leases: Mutex::default(),
        }))
    }

    /// Returns the store in an agent's data directory.
    pub fn of(data_dir: &Path) -> Self {
        Self::at(data_dir.join("images"))
    }

    /// Returns a handle to the same store that uses precompiled code for the given metering mode.
    pub(crate) fn for_metering(&self, metering: Metering) -> Self {
        Self::metered(self.0.folder.clone(), metering)
    }

    /// Returns the metering mode that precompiled code must match to be used.
    pub(crate) fn metering(&self) -> Metering {
        self.0.metering
    }

    /// Returns the directory of the store.
    pub fn folder(&self) -> &Path {
        &self.0.folder
    }

    /// Returns all images, sorted by name.
    pub fn list(&self) -> Result<Vec<StoredImage>, StoreError> {
        let _lock = self.lock_shared()?;
        let index = self.index()?;
        let mut images: Vec<_> =
            index.images.iter().map(|(digest, record)| self.describe(&index, *digest, record)).collect();
        images.sort_by(|a, b| (a.names.is_empty(), &a.names).cmp(&(b.names.is_empty(), &b.names)));
        Ok(images)
    }

    /// Returns the image with the given name or digest.
    pub fn find(&self, name: &str) -> Result<StoredImage, StoreError> {
        let _lock = self.lock_shared()?;
        let index = self.index()?;
        let digest = resolve(&index, name)?;
        let record = index.images.get(&digest).ok_or_else(|| StoreError::Unknown(name.into()))?;
        Ok(self.describe(&index, digest, record))
    }

    /// Returns the manifest digests of those of the named images that exist.
    pub(crate) fn digests(&self, names: impl IntoIterator<Item = Reference>) -> Result<BTreeSet<Digest>, StoreError> {
        let _lock = self.lock_shared()?;
        let index = self.index()?;
        Ok(names.into_iter().filter_map(|name| index.resolve(&name)).collect())
    }

    /// Returns the manifest and the config of an image, verbatim.
    pub fn documents(&self, digest: Digest) -> Result<(String, String), StoreError> {
        let _lock = self.lock_shared()?;
        let (text, manifest) = self.manifest(digest)?;
        let config = self.document(manifest.config.digest)?;
        let printable = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Ok((printable(text), printable(config)))
    }

    /// Returns the present version of the index.
    pub(crate) fn snapshot(&self) -> Result<Arc<Index>, StoreError> {
        let _lock = self.lock_shared()?;
        self.index()
    }

    /// Returns the imported bundles by name.
    pub(crate) fn bundles(&self) -> Result<BTreeMap<String, BundleRecord>, StoreError> {
        let _lock = self.lock_shared()?;
        Ok(self.index()?.bundles.clone())
    }

    /// Returns the versions of the last imported bundles by name.
    pub(crate) fn bundle_versions(&self) -> Result<BTreeMap<String, semver::Version>, StoreError> {
        let _lock = self.lock_shared()?;
        Ok(self.index()?.bundle_versions.clone())
    }

    /// Returns whether only images from signed bundles are accepted, according to the node's last configuration.
    pub(crate) fn is_signed_only(&self) -> bool {
        files::may_exist(&self.signed_only_path())
    }

    /// Persists whether only images from signed bundles are accepted, for processes that have no access to the
    /// configuration.
    pub fn set_signed_only(&self, signed_only: bool) -> Result<(), StoreError> {
        let path = self.signed_only_path();
        if signed_only == path.exists() {
            return Ok(());
        }
        let set = || match signed_only {
            true => {
                files::make_dir(self.folder())?;
                files::write(&path, b"")?;
                files::sync_dir(self.folder())
            }
            false => files::remove(&path),
        };
        set().map_err(io_error_at(&path))
    }

    fn signed_only_path(&self) -> PathBuf {
        self.folder().join("signed-only")
    }

    fn describe(&self, index: &Index, digest: Digest, record: &Record) -> StoredImage {
        StoredImage {
            digest,
            names: index.names(digest),
            bytes: record.bytes,
            imported: UNIX_EPOCH + Duration::from_secs(record.imported),
            last_used: lease::last_used(&self.leases(), digest),
            in_use: lease::is_held(&self.leases(), digest),
        }
    }

    fn index(&self) -> Result<Arc<Index>, StoreError> {
        Index::load(self.folder())
    }

    /// Returns a copy of the index, for a caller that changes and saves it.
    fn index_copy(&self) -> Result<Index, StoreError> {
        self.index().map(Arc::unwrap_or_clone)
    }

    fn opened(&self) -> std::sync::MutexGuard<'_, BTreeMap<Digest, Opened>> {
        self.0.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Acquires the shared lock. Returns `None` if the store does not exist yet.
    pub(crate) fn lock_shared(&self) -> Result<Option<File>, StoreError> {
        let path = self.folder().join("lock");
        match File::open(&path) {
            Ok(file) => file.lock_shared().map(|()| Some(file)).map_err(io_error_at(&path)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            // No writer can open the file either.
            Err(error) if husk_util::is_disk_fault(&error) => Ok(None),
            Err(error) => Err(io_error_at(&path)(error)),
        }
    }

    /// Acquires the exclusive lock.
    fn lock_exclusive(&self) -> Result<File, StoreError> {
        self.create_dirs()?;
        let path = self.folder().join("lock");
        let lock = File::open(&path).and_then(|file| file.lock().map(|()| file));
        lock.map_err(io_error_at(&path))
    }

    /// Acquires the exclusive lock and removes unreferenced files.
    pub(crate) fn lock_swept(&self) -> Result<File, StoreError> {
        let lock = self.lock_exclusive()?;
        self.sweep(&*self.index()?);
        Ok(lock)
    }

    pub(crate) fn create_dirs(&self) -> Result<(), StoreError> {
        for dir in [self.blobs(), self.roots(), self.leases(), self.staging(), self.partials()] {
            files::make_dir(&dir).map_err(io_error_at(&dir))?;
        }
        let path = self.folder().join("lock");
        if path.is_file() {
            return Ok(());
        }
        fs::OpenOptions::new().create(true).append(true).open(&path).map(drop).map_err(io_error_at(&path))
    }

    pub(crate) fn blob(&self, digest: Digest) -> PathBuf {
        self.blobs().join(digest.hex())
    }

    pub(crate) fn blobs(&self) -> PathBuf {
        self.folder().join("blobs/sha256")
    }

    pub(crate) fn root(&self, digest: Digest) -> PathBuf {
        self.roots().join(digest.hex())
    }

    fn roots(&self) -> PathBuf {
        self.folder().join("roots")
    }

    fn leases(&self) -> PathBuf {
        self.folder().join("leases")
    }

    pub(crate) fn partials(&self) -> PathBuf {
        self.folder().join("partial")
    }

    pub(crate) fn staging(&self) -> PathBuf {
        self.folder().join("staging")
    }
}

/// Resolves a name, or a full or abbreviated digest with or without `sha256:`.
fn resolve(index: &Index, name: &str) -> Result<Digest, StoreError> {
    let unknown = || StoreError::Unknown(name.to_owned());
    let hex = name.strip_prefix("sha256:").unwrap_or(name);
    // An abbreviated digest needs at least seven digits and must be unambiguous.
    if hex.len() >= 7 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let mut candidates = index.images.keys().filter(|digest| digest.hex().starts_with(hex));
        if let (Some(found), None) = (candidates.next(), candidates.next()) {
            return Ok(*found);
        }
    }
    if name.starts_with("sha256:") {
        return Err(unknown());
    }
    // The name of an upload need not be a valid reference.
    if let Some(digest) = index.references.get(name).filter(|digest| index.images.contains_key(digest)) {
        return Ok(*digest);
    }
    let reference: Reference = name.parse()?;
    let digest = index.resolve(&reference);
    digest.filter(|digest| index.images.contains_key(digest)).ok_or_else(unknown)
}

/// Returns the maximum size of a layer in bytes.
pub(crate) fn layer_limit(layer: &Descriptor) -> Result<u64, String> {
    match LayerKind::from_descriptor(layer)? {
        LayerKind::Module => Ok(Image::MAX_MODULE),
        LayerKind::Tar | LayerKind::File => Ok(u64::MAX),
        LayerKind::Code => Ok(MAX_CODE),
    }
}
