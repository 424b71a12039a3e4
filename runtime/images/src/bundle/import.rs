//! Imports a bundle atomically: its images go into the store, and its pods into a static pod directory.
//!
//! Everything is validated and staged first. The commit point is the atomic replacement of the store's index, which
//! records the digest of the bundle's pods file. That file already exists under a temporary name and is renamed
//! afterwards. If power is lost between the two steps, [`finish_interrupted_import`] completes the import.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use husk_util::internal::{is_disk_fault, spare};

use super::error::BundleError;
use super::pods::{ForNode, check, join};
use super::read::Bundle;
use super::trust::{Signed, Trust};
use crate::error::io_error_at;
use crate::index::{BundleRecord, Index};
use crate::paths::{PODS_SUFFIX, pods_dir, pods_path};
use crate::store::import::{Imported, Origin, Staged};
use crate::{Digest, ImageStore, StoreError, files};

/// File name suffix of a staged pods file that is not yet committed.
const STAGED_SUFFIX: &str = ".new";

/// Lock file that is held while a bundle is imported or removed.
const LOCK_FILE: &str = ".turn";

/// Result of importing a bundle.
#[derive(Clone, Debug)]
pub struct TakenBundle {
    /// Name of the bundle.
    pub name: String,
    /// Digest of the bundle's index.
    pub digest: Digest,
    /// Signature status of the bundle.
    pub signed: Signed,
    /// The imported images, with their warnings.
    pub images: Vec<Imported>,
    /// The bundle's pods as `namespace/name`, and its workloads as `Kind/namespace/name`.
    pub pods: Vec<String>,
    /// Digest of the bundle that this one replaced, if it differs.
    pub replaces: Option<Digest>,
}

/// A bundle that is installed on a node.
#[derive(Clone, Debug)]
pub struct InstalledBundle {
    /// Name of the bundle.
    pub name: String,
    /// Digest of the bundle's index.
    pub digest: Digest,
    /// Time of the import.
    pub imported: SystemTime,
    /// Number of images in the bundle.
    pub images: usize,
    /// ID of the trusted key that signed the bundle.
    pub signed_by: Option<Digest>,
}

/// Imports a bundle into a data directory, whether or not an agent is running there. A bundle with the same name is
/// replaced, and pods that the new version lacks are terminated.
///
/// # Errors
/// Fails if the bundle is incomplete, lacks a required signature, is older than the last one of its name, or has content
/// that this node does not support. Nothing is changed in that case, except that unused images may have been deleted if
/// the disk was full.
pub fn take(path: &Path, data_dir: &Path, trust: &Trust, node: &ForNode) -> Result<TakenBundle, BundleError> {
    import_with(path, data_dir, trust, node, &|_, _| {})
}

/// Like `take`, and applies `update_index` to the index in the same commit.
pub(super) fn import_with(
    path: &Path,
    data_dir: &Path,
    trust: &Trust,
    node: &ForNode,
    update_index: &IndexUpdate<'_>,
) -> Result<TakenBundle, BundleError> {
    let take = || import_once(path, data_dir, trust, node, update_index);
    match take() {
        Err(BundleError::Layout(error)) if ImageStore::of(data_dir).prune_if_disk_full(&error) => take(),
        taken => taken,
    }
}

/// Callback that updates the index, given the digest of the imported bundle.
type IndexUpdate<'a> = dyn Fn(&mut Index, Digest) + 'a;

fn import_once(
    path: &Path,
    data_dir: &Path,
    trust: &Trust,
    node: &ForNode,
    update_index: &IndexUpdate<'_>,
) -> Result<TakenBundle, BundleError> {
    let store = ImageStore::of(data_dir);
    let signed_only = trust.is_signed_only() || store.is_signed_only();
    let (bundle, signed) = Bundle::open_trusted(path, &trust.clone().signed_only(signed_only))?;
    let pods = check(&bundle.pods, node).map_err(BundleError::Pods)?;
    let head = pods.images_lines(&bundle.images);
    let file = match bundle.pods.is_empty() {
        true => None,
        false => Some(join(bundle.name(), bundle.digest(), &head, &bundle.pods, node).map_err(BundleError::Pods)?),
    };
    let _lock = ImportLock::take(data_dir)?;
    match recover_staged_files(data_dir) {
        // An unreadable file must not block the import that may replace it.
        Err(StoreError::Io { source, .. }) if is_disk_fault(&source) => {}
        recovered => recovered?,
    }
    if !trust.allows_downgrade {
        bundle.check_not_older(store.bundle_versions()?.get(bundle.name()))?;
    }
    let images = bundle.images.iter().map(|image| {
        let origin = Origin::Layout(bundle.layout(), image.descriptor.clone());
        let mut staged = store.stage(&origin, &[image.name.tagged()], signed.key())?;
        staged.signers = trust.signers(&bundle);
        staged.index_names = image.name.image_ids(&image.indexes);
        // Reject an image that cannot run here, because it would replace one that does.
        if let Some(detail) = &staged.missing_option {
            return Err(BundleError::refused(path, format!("image {} {detail}", image.name.tagged())));
        }
        match node.has_compiler || staged.has_code(node.metering) {
            true => Ok(staged),
            false => {
                Err(BundleError::NoCode { path: path.into(), image: image.name.tagged(), metering: node.metering })
            }
        }
    });
    let images: Vec<Staged> = images.collect::<Result<_, BundleError>>()?;
    let imported: Vec<Imported> = images.iter().map(Staged::imported).collect();
    let pods_file = PodsFile::new(data_dir, bundle.name());
    pods_file.prepare(file.as_deref())?;
    let record = BundleRecord {
        digest: bundle.digest(),
        imported: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()),
        pods: file.as_deref().map(|text| Digest::of(text.as_bytes())),
        images: imported.iter().map(|image| image.digest).collect(),
        signed_by: signed.key(),
    };
    let mut replaces = None;
    let update_index = |index: &mut Index| {
        update_index(index, bundle.digest());
        index.bundle_versions.remove(bundle.name());
        index.bundle_versions.extend(bundle.version().map(|version| (bundle.name().to_owned(), version.clone())));
        let before = index.bundles.insert(bundle.name().to_owned(), record);
        replaces = before.map(|before| before.digest).filter(|before| *before != bundle.digest());
        Ok(())
    };
    let committed = store.commit(images, update_index, || pods_file.commit(file.is_some()));
    if committed.is_err() {
        // The new index may be in place, although its sync has failed.
        let _ = recover_staged_files(data_dir);
    }
    committed?;
    let (name, digest) = (bundle.name().to_owned(), bundle.digest());
    Ok(TakenBundle { name, digest, signed, images: imported, pods: pods.names, replaces })
}

/// Returns the bundles installed on a node, sorted by name.
pub fn installed(data_dir: &Path) -> Result<Vec<InstalledBundle>, BundleError> {
    let known = ImageStore::of(data_dir).bundles()?;
    let to_installed = |(name, record): (String, BundleRecord)| InstalledBundle {
        name,
        digest: record.digest,
        imported: UNIX_EPOCH + Duration::from_secs(record.imported),
        images: record.images.len(),
        signed_by: record.signed_by,
    };
    Ok(known.into_iter().map(to_installed).collect())
}

/// Returns the version of the last imported bundle of each name, if it had one. Removed bundles are included.
pub fn installed_versions(data_dir: &Path) -> Result<BTreeMap<String, semver::Version>, BundleError> {
    Ok(ImageStore::of(data_dir).bundle_versions()?)
}

/// Removes a bundle, which terminates its pods. Its images stay until disk space is needed. Returns `false` if there is
/// no such bundle.
pub fn remove(name: &str, data_dir: &Path) -> Result<bool, BundleError> {
    let store = ImageStore::of(data_dir);
    if !store.bundles()?.contains_key(name) {
        return Ok(false);
    }
    let _lock = ImportLock::take(data_dir)?;
    let removed = store.change(|index| {
        PodsFile::new(data_dir, name).commit(false)?;
        Ok(index.bundles.remove(name).is_some())
    });
    Ok(removed?)
}

/// Completes an import that a power loss interrupted, by making the pods files match the index.
pub fn finish_interrupted_import(data_dir: &Path) -> Result<(), StoreError> {
    // Staged files may belong to a running import that is about to rename them, so take the lock before touching them.
    if staged_files(&pods_dir(data_dir)).is_empty() {
        return Ok(());
    }
    let _lock = ImportLock::take(data_dir)?;
    recover_staged_files(data_dir)
}

/// Exclusive lock, across processes, for importing or removing a bundle.
struct ImportLock(#[expect(dead_code, reason = "the lock is held while the file is open")] File);

impl ImportLock {
    fn take(data_dir: &Path) -> Result<Self, StoreError> {
        let path = pods_dir(data_dir).join(LOCK_FILE);
        let lock = || {
            files::make_dir(&pods_dir(data_dir))?;
            let file = File::options().create(true).append(true).open(&path)?;
            file.lock()?;
            Ok(Self(file))
        };
        lock().map_err(io_error_at(&path))
    }
}

fn staged_files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.to_str().is_some_and(|name| name.ends_with(STAGED_SUFFIX))).collect()
}

/// Commits or deletes every staged pods file. The caller must hold the lock.
fn recover_staged_files(data_dir: &Path) -> Result<(), StoreError> {
    let dir = pods_dir(data_dir);
    let staged_files = staged_files(&dir);
    if staged_files.is_empty() {
        return Ok(());
    }
    ImageStore::of(data_dir).change(|index| {
        for path in &staged_files {
            recover_staged_file(path, &dir, &index.bundles)?;
        }
        files::sync_dir(&dir).map_err(io_error_at(&dir))
    })
}

/// Renames a staged pods file if the index records its digest, and deletes it otherwise.
fn recover_staged_file(new: &Path, dir: &Path, bundles: &BTreeMap<String, BundleRecord>) -> Result<(), StoreError> {
    let name = new.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let name = name.strip_prefix('.').and_then(|name| name.strip_suffix(STAGED_SUFFIX)?.strip_suffix(PODS_SUFFIX));
    let recorded_digest = name.and_then(|name| bundles.get(name)).and_then(|record| record.pods);
    let is_committed = recorded_digest.is_some()
        && match Digest::of_file(new) {
            Err(error) if error.raw_os_error().is_some() => return Err(io_error_at(new)(error)),
            found => found.ok() == recorded_digest,
        };
    match name.filter(|_| is_committed) {
        Some(name) => {
            let path = dir.join(format!("{name}{PODS_SUFFIX}"));
            spare::update(&path, || fs::rename(new, &path)).map_err(io_error_at(new))
        }
        None => files::remove(new).map_err(io_error_at(new)),
    }
}

/// The file that holds the pods of a bundle.
struct PodsFile {
    dir: PathBuf,
    path: PathBuf,
    staged: PathBuf,
}

impl PodsFile {
    fn new(data_dir: &Path, bundle: &str) -> Self {
        let dir = pods_dir(data_dir);
        let path = pods_path(data_dir, bundle);
        let new = dir.join(format!(".{bundle}{PODS_SUFFIX}{STAGED_SUFFIX}"));
        Self { dir, path, staged: new }
    }

    /// Writes the file under a hidden name that the static pod source ignores.
    fn prepare(&self, text: Option<&str>) -> Result<(), StoreError> {
        let prepare = || {
            files::make_dir(&self.dir)?;
            files::remove(&self.staged)?;
            let Some(text) = text else { return Ok(()) };
            files::write(&self.staged, text.as_bytes())?;
            // Backdate the file, so that the static pod source does not wait for it to stop changing.
            File::options().write(true).open(&self.staged)?.set_modified(UNIX_EPOCH)
        };
        prepare().map_err(io_error_at(&self.staged))
    }

    /// Renames the staged file to its final name, or deletes the final file if the bundle has no pods.
    fn commit(&self, has_pods: bool) -> Result<(), StoreError> {
        let put = || {
            match has_pods {
                true => fs::rename(&self.staged, &self.path)?,
                false => files::remove(&self.path)?,
            }
            match files::sync_dir(&self.dir) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                synced => synced,
            }
        };
        spare::update(&self.path, put).map_err(io_error_at(&self.path))
    }
}

impl std::fmt::Display for TakenBundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let count = |n: usize, what: &str| format!("{n} {what}{}", if n == 1 { "" } else { "s" });
        let (images, pods) = (count(self.images.len(), "image"), count(self.pods.len(), "pod"));
        write!(f, "bundle {} ({}): {images}, {pods}", self.name, self.digest)?;
        match &self.signed {
            Signed::By(key) => write!(f, "; signed by key {key}"),
            Signed::Unknown(_) => write!(f, "; signed, but not by a trusted key"),
            Signed::Not => write!(f, "; not signed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use husk_engine::{Metering, Target};

    use super::*;
    use crate::bundle::{Plan, PodFile, PrivateKey, build, sign};
    use crate::{ImageTable, Reference};

    #[test]
    fn code_imported_later_replaces_cached_image() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = |name: &str| dir.path().join(name);
        let module = wat::parse_str(r#"(module (func (export "_start")))"#).expect("a module");
        fs::write(path("app.wasm"), module).expect("written");
        let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: app, image: 'app:1'}]}";
        let images = ImageTable::new([("app".to_owned(), path("app.wasm"))]);
        let plan = Plan {
            name: "edge",
            pods: vec![(PodFile { name: "a.yaml".into(), text: text.into() }, path("."))],
            images: &images,
            targets: &[Target::here()],
            metering: Metering::Fuel,
            compile: &|_, _, _| Ok(b"code".to_vec()),
        };
        build(plan, &path("edge.tar")).expect("a bundle");
        let (key, mut trust) = (PrivateKey::generate().expect("random numbers"), Trust::default());
        trust.add(key.public());
        // The agent's store handle. The import opens its own.
        let store = ImageStore::of(&path("data"));
        let name: Reference = "app:1".parse().expect("a name");
        let with_code = || {
            let held = store.open_leased(&name).expect("whole").expect("there");
            format!("{:?}", held.image).contains("PrecompiledCode")
        };
        take(&path("edge.tar"), &path("data"), &trust, &ForNode::default()).expect("taken");
        assert!(!with_code());
        sign(&path("edge.tar"), &key).expect("signed");
        take(&path("edge.tar"), &path("data"), &trust, &ForNode::default()).expect("taken");
        assert!(with_code());
    }
}
