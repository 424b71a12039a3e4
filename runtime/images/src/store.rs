//! The node's on-disk image store.
//!
//! ```text
//! index.json       maps names to images; replaced atomically, and the previous version is kept
//! blobs/sha256/    manifests, configs and layers by digest, shared between images
//! parity/          one file per blob, from which a damaged sector is repaired
//! roots/           unpacked file trees, recreated from the blobs if they are damaged
//! leases/          one file per image that was used: locked while in use, its mtime is the last use
//! staging/         imports in progress
//! signed-only      exists if only images from signed bundles are accepted
//! retained         digests of the uploads that API objects refer to
//! partial/         downloads of unfinished pulls by digest, which the next pull resumes
//! lock             shared for readers, exclusive for writers
//! ```
//!
//! A blob is durably in place before the index references it, so a power loss leaves the store in its state from either
//! before or after an import. Unreferenced files are removed before the next import. The locks are kernel file locks,
//! so a killed agent holds none, and `husk image` can work on the store of a running agent.

mod code;
pub(crate) mod other_engine;
pub(crate) mod redundancy;
mod retained;
mod revocation;
pub(crate) mod uploads;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use husk_engine::internal::with_release_1_modules;
use husk_engine::{ENGINE_VERSION, Image, ImageConfig, Metering};

use crate::code::{AcceptedCode, MAX_CODE};
use crate::digest::Digest;
use crate::error::{StoreError, io_error_at};
use crate::import::Staged;
use crate::index::{BundleRecord, Index, Record};
use crate::layer::LayerKind;
use crate::layout::MAX_DOCUMENT;
use crate::lease::{self, Lease};
use crate::oci::{Descriptor, Manifest};
use crate::reference::Reference;
use crate::staging::Staging;
use crate::{files, partials, tree};

/// The image store of a node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ImageStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    folder: PathBuf,
    /// Metering mode that precompiled code must match to be used.
    metering: Metering,
    /// Paths of the keys whose signatures still count, or `None` if this process does not know them.
    trusted_keys: Mutex<Option<Vec<PathBuf>>>,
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

    /// Removes a name from its image. Removing the last name also removes the image, and fails if it is in use. Given a
    /// digest, removes the image with all its names.
    pub fn remove(&self, name: &str) -> Result<Vec<String>, StoreError> {
        let _lock = self.lock_exclusive()?;
        let mut index = self.index()?;
        let digest = resolve(&index, name)?;
        let names = index.names(digest);
        let tagged = name.parse().ok().filter(Reference::has_tag).map(|name| name.tagged()).unwrap_or_default();
        let removed = match names.len() > 1 && index.references.get(&tagged) == Some(&digest) {
            true => {
                index.references.remove(&tagged);
                vec![tagged]
            }
            false => {
                if lease::is_held(&self.leases(), digest) {
                    return Err(StoreError::InUse(name.into()));
                }
                if self.retained_images(&index)?.contains(&digest) {
                    return Err(StoreError::Retained(name.into()));
                }
                index.forget(digest);
                names.into_iter().chain([digest.to_string()]).collect()
            }
        };
        index.save(self.folder())?;
        self.sweep(&index);
        Ok(removed)
    }

    /// Removes the given images unless they are in use, are retained or belong to a bundle. Returns the removed images
    /// and the bytes freed.
    pub(crate) fn remove_unused(&self, digests: &[Digest]) -> Result<(Vec<Digest>, u64), StoreError> {
        let _lock = self.lock_exclusive()?;
        let mut index = self.index()?;
        let before = self.bytes();
        let retained = self.retained_images(&index)?;
        let removed: Vec<Digest> = digests
            .iter()
            .copied()
            .filter(|digest| !retained.contains(digest))
            // A bundle's pods hold no lease while the agent is down, and its images could not be pulled again.
            .filter(|digest| !index.bundles.values().any(|bundle| bundle.images.contains(digest)))
            .filter(|digest| index.images.contains_key(digest) && !lease::is_held(&self.leases(), *digest))
            .collect();
        removed.iter().for_each(|digest| index.forget(*digest));
        if !removed.is_empty() {
            index.save(self.folder())?;
        }
        self.sweep(&index);
        Ok((removed, before.saturating_sub(self.bytes())))
    }

    /// Opens and leases the named image, if it exists. It stays in the store until the result is dropped.
    pub(crate) fn open_leased(&self, reference: &Reference) -> Result<Option<LeasedImage>, StoreError> {
        let lock = self.lock_shared()?;
        let index = self.index()?;
        let digest = index.resolve(reference);
        let Some((digest, record)) = digest.and_then(|digest| Some((digest, index.images.get(&digest)?))) else {
            return Ok(None);
        };
        let removed_key = self.removed_key(record);
        let unsigned = removed_key.map(|_| Record { signed_by: None, code: Vec::new(), ..record.clone() });
        let record = unsigned.as_ref().unwrap_or(record);

        let (lease, bytes, is_signed) = (self.lease(digest)?, record.bytes, record.signed_by.is_some());
        let known = self.opened().get(&digest).filter(|opened| opened.code == record.code).cloned();
        if let Some(Opened { image, .. }) = known {
            return Ok(Some(LeasedImage { image, digest, bytes, is_signed, removed_key, lease }));
        }
        let image = match self.open_image(digest, record)? {
            Some(image) => image,
            None => {
                // The lease protects the image from removal while the lock is released.
                drop(lock);
                self.unpack_again(digest, record)?
            }
        };
        self.opened().insert(digest, Opened { image: image.clone(), code: record.code.clone() });
        Ok(Some(LeasedImage { image, digest, bytes, is_signed, removed_key, lease }))
    }

    /// Leases those of the named images that exist. They stay in the store until the result is dropped.
    pub(crate) fn reserve(&self, names: &[String]) -> Result<Vec<Arc<Lease>>, StoreError> {
        let _lock = self.lock_shared()?;
        let index = self.index()?;
        let digests = names.iter().filter_map(|name| resolve(&index, name).ok());
        let leases: Vec<_> = digests.map(|digest| self.lease(digest)).collect::<Result<_, _>>()?;
        Ok(leases.into_iter().flatten().collect())
    }

    /// Acquires a lease on an image. The store must be locked.
    fn lease(&self, digest: Digest) -> Result<Option<Arc<Lease>>, StoreError> {
        let mut leases = self.0.leases.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(lease) = leases.get(&digest).and_then(Weak::upgrade) {
            lease.touch();
            return Ok(Some(lease));
        }
        let lease = Lease::acquire(&self.leases(), digest).map_err(io_error_at(&self.leases()))?;
        leases.retain(|_, lease| lease.strong_count() > 0);
        leases.extend(lease.iter().map(|lease| (digest, Arc::downgrade(lease))));
        Ok(lease)
    }

    /// Opens an image and verifies it against its recorded digests. Returns `None` if its files must be unpacked again.
    fn open_image(&self, digest: Digest, record: &Record) -> Result<Option<Image>, StoreError> {
        let (_, manifest) = self.manifest(digest)?;
        let config = self.document(manifest.config.digest)?;
        let stop_signal = crate::stop_signal::parse(&manifest, &config);
        let config = manifest.image_config(&config).map_err(|detail| StoreError::damaged(digest, detail))?;
        let config = ImageConfig { code: self.code(record), ..config };

        let path = match manifest.only_module() {
            Some(module) => self.checked_blob(module.digest)?,
            None if tree::digest(&self.root(digest)).is_ok_and(|found| Some(found) == record.files) => {
                self.root(digest)
            }
            None => return Ok(None),
        };
        let image = Image::open_with(path, config)?.with_stop_signal(stop_signal);
        Ok(Some(with_release_1_modules(image, &self.release_1_modules(record))))
    }

    fn unpack_again(&self, digest: Digest, record: &Record) -> Result<Image, StoreError> {
        tracing::warn!("files of image {digest} are missing or damaged; unpacking them again");
        let staging = Staging::begin(self)?;
        let (_, manifest) = self.manifest(digest)?;
        let config = self.document(manifest.config.digest)?;
        let config = manifest.image_config(&config).map_err(|detail| StoreError::damaged(digest, detail))?;
        let layer = |layer: &Descriptor| self.checked_blob(layer.digest);
        let found = staging.unpack(&manifest, config.working_dir.as_deref(), layer)?;
        if record.files.is_some_and(|recorded| recorded != found) {
            tracing::warn!("files of image {digest} differ from the original import, although its layers are intact");
        }
        let lock = self.lock_exclusive()?;
        let mut index = self.index()?;
        staging.move_root_into_store(&self.root(digest), found)?;
        if let Some(record) = index.images.get_mut(&digest).filter(|record| record.files != Some(found)) {
            record.files = Some(found);
            index.save(self.folder())?;
        }
        drop(lock);
        let record = Record { files: Some(found), ..record.clone() };
        let changed_error =
            || StoreError::Damaged { what: "the root".into(), detail: "it changed during verification".into() };
        self.open_image(digest, &record)?.ok_or_else(changed_error)
    }

    /// Verifies the digest of a blob and returns its path.
    pub(crate) fn checked_blob(&self, digest: Digest) -> Result<PathBuf, StoreError> {
        let path = self.repaired_blob(digest);
        match Digest::of_file(&path) {
            Ok(found) if found == digest => Ok(path),
            Ok(found) => Err(StoreError::damaged(digest, format!("its content has the digest {found}"))),
            Err(error) => Err(StoreError::damaged(digest, error.to_string())),
        }
    }

    fn document(&self, digest: Digest) -> Result<Vec<u8>, StoreError> {
        let bytes = files::read(&self.repaired_blob(digest), MAX_DOCUMENT);
        let bytes = bytes.map_err(|error| StoreError::damaged(digest, error.to_string()))?;
        match Digest::of(&bytes) {
            found if found == digest => Ok(bytes),
            found => Err(StoreError::damaged(digest, format!("its content has the digest {found}"))),
        }
    }

    fn manifest(&self, digest: Digest) -> Result<(Vec<u8>, Manifest), StoreError> {
        let text = self.document(digest)?;
        let manifest = Manifest::parse(&text).map_err(|detail| StoreError::damaged(digest, detail))?;
        Ok((text, manifest))
    }

    /// Commits staged images atomically. The first callback updates the index in the same commit. The second makes
    /// dependent changes outside the store; if it fails, the commit is rolled back.
    pub(crate) fn commit(
        &self,
        staged: Vec<Staged>,
        update_index: impl FnOnce(&mut Index) -> Result<(), StoreError>,
        after_commit: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let _lock = self.lock_exclusive()?;
        let mut index = self.index()?;
        let mut before = index.clone();
        let digests: Vec<Digest> = staged.iter().map(|image| image.digest).collect();
        for image in staged {
            self.place(image, &mut index)?;
        }
        update_index(&mut index)?;
        index.save(self.folder())?;
        let result = after_commit();
        if result.is_err() {
            before.save(self.folder())?;
            index = before;
        }
        digests.iter().for_each(|digest| drop(self.opened().remove(digest)));
        self.sweep(&index);
        self.add_parity(&index);
        result
    }

    /// Commits a single image.
    pub(crate) fn commit_one(&self, staged: Staged) -> Result<(), StoreError> {
        self.commit(vec![staged], |_| Ok(()), || Ok(()))
    }

    /// Moves a staged image into the store and adds it to `index`, which the caller saves. The store must be locked.
    fn place(&self, image: Staged, index: &mut Index) -> Result<(), StoreError> {
        let Staged { staging, digest, files, names, index_names, mut code, mut signed_by, signers, .. } = image;
        let known = index.images.get(&digest);
        if let Some(known) = known.filter(|known| signed_by.is_none() && known.signed_by.is_some()) {
            // The same image was imported from a signed bundle before, and that signature remains valid.
            (code, signed_by) = (known.code.clone(), known.signed_by);
        } else if let Some(known) = known {
            // The system in the board's other slot may need this code.
            let others = known.code.iter().filter(|old| old.engine != ENGINE_VERSION && !code.contains(old));
            code.extend(others.cloned().collect::<Vec<_>>());
        }
        let imported = known.map_or_else(unix_seconds, |known| known.imported);
        let manifest = staging.move_into_store(self, digest, files)?;
        code.retain(|code| self.blob(code.blob).is_file());
        let manifest_blobs = manifest.blobs().map(|blob| blob.digest);
        let code_blobs = code.iter().map(|code| code.blob);
        let blobs: BTreeSet<Digest> = std::iter::once(digest).chain(manifest_blobs).chain(code_blobs).collect();
        let size = |blob: &Digest| fs::metadata(self.blob(*blob)).map_or(0, |metadata| metadata.len());
        let bytes = blobs.iter().map(size).sum::<u64>() + files::dir_size(&self.root(digest));
        let blobs = blobs.into_iter().collect();

        let earlier = known.into_iter().flat_map(|known| known.also_signed_by.iter().copied().chain(known.signed_by));
        let also_signed_by = earlier.chain(signers).filter(|key| Some(*key) != signed_by).collect();
        index.images.insert(digest, Record { imported, bytes, blobs, files, signed_by, also_signed_by, code });
        index.references.extend(names.into_iter().chain(index_names).map(|name| (name, digest)));
        Ok(())
    }

    /// Updates the bundle and inbox records of the index, and any dependent files outside the store, under the
    /// exclusive lock.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Index) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let _lock = self.lock_exclusive()?;
        let mut index = self.index()?;
        let (bundles, inbox) = (index.bundles.clone(), index.inbox.clone());
        let changed = change(&mut index)?;
        if (&index.bundles, &index.inbox) != (&bundles, &inbox) {
            index.save(self.folder())?;
        }
        Ok(changed)
    }

    /// Returns the digests of the bundles that were processed from the inbox, by file name.
    pub(crate) fn inbox(&self) -> Result<BTreeMap<String, Digest>, StoreError> {
        let _lock = self.lock_shared()?;
        Ok(self.index()?.inbox)
    }

    /// Returns the imported bundles by name.
    pub(crate) fn bundles(&self) -> Result<BTreeMap<String, BundleRecord>, StoreError> {
        let _lock = self.lock_shared()?;
        Ok(self.index()?.bundles)
    }

    /// Returns the versions of the last imported bundles by name.
    pub(crate) fn bundle_versions(&self) -> Result<BTreeMap<String, semver::Version>, StoreError> {
        let _lock = self.lock_shared()?;
        Ok(self.index()?.bundle_versions)
    }

    /// Returns whether only images from signed bundles are accepted, according to the node's last configuration.
    pub(crate) fn is_signed_only(&self) -> bool {
        self.signed_only_path().exists()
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

    /// Adds names to a stored image.
    pub(crate) fn add_names(&self, digest: Digest, names: &[String]) -> Result<(), StoreError> {
        let _lock = self.lock_exclusive()?;
        let mut index = self.index()?;
        if names.iter().all(|name| index.references.get(name) == Some(&digest)) {
            return Ok(());
        }
        index.references.extend(names.iter().map(|name| (name.clone(), digest)));
        index.save(self.folder())
    }

    /// Removes unreferenced files, left by a power loss or by a removed image. The store must be locked.
    fn sweep(&self, index: &Index) {
        let blobs: BTreeSet<String> = index.images.values().flat_map(|record| &record.blobs).map(Digest::hex).collect();
        let images: BTreeSet<String> = index.images.keys().map(Digest::hex).collect();
        for (folder, referenced) in
            [(self.blobs(), &blobs), (self.parity(), &blobs), (self.roots(), &images), (self.leases(), &images)]
        {
            for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
                let is_referenced = entry.file_name().to_str().is_some_and(|name| referenced.contains(name));
                if !is_referenced && let Err(error) = files::remove(&entry.path()) {
                    tracing::warn!("failed to remove {}: {error}", entry.path().display());
                }
            }
        }
        Staging::sweep(&self.staging());
        partials::sweep(&self.partials(), false);
        self.opened().retain(|digest, _| index.images.contains_key(digest));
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

    fn index(&self) -> Result<Index, StoreError> {
        Index::load(self.folder())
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
        self.sweep(&self.index()?);
        Ok(lock)
    }

    pub(crate) fn create_dirs(&self) -> Result<(), StoreError> {
        for dir in [self.blobs(), self.roots(), self.leases(), self.staging(), self.partials()] {
            files::make_dir(&dir).map_err(io_error_at(&dir))?;
        }
        let path = self.folder().join("lock");
        fs::OpenOptions::new().create(true).append(true).open(&path).map(drop).map_err(io_error_at(&path))
    }

    fn bytes(&self) -> u64 {
        files::dir_size(&self.blobs()) + files::dir_size(&self.roots())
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

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Returns the maximum size of a layer in bytes.
pub(crate) fn layer_limit(layer: &Descriptor) -> Result<u64, String> {
    match LayerKind::from_descriptor(layer)? {
        LayerKind::Module => Ok(Image::MAX_MODULE),
        LayerKind::Tar | LayerKind::File => Ok(u64::MAX),
        LayerKind::Code => Ok(MAX_CODE),
    }
}
