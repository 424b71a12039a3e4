//! Replaces the manifest file of a bundle together with the store's index.
//!
//! The commit point is the atomic replacement of the index, which records the digest of the file. The file already
//! exists under a temporary name, and is renamed afterwards. If power is lost between the two steps,
//! [`finish_interrupted_import`] completes the import.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use husk_util::spare;

use crate::error::io_error_at;
use crate::index::BundleRecord;
use crate::paths::{PODS_SUFFIX, pods_dir, pods_path};
use crate::{Digest, ImageStore, StoreError, files};

/// File name suffix of a staged pods file that is not yet committed.
const STAGED_SUFFIX: &str = ".new";

/// Lock file that is held while a bundle is imported or removed.
const LOCK_FILE: &str = ".turn";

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
pub(super) struct ImportLock(#[expect(dead_code, reason = "the lock is held while the file is open")] File);

impl ImportLock {
    pub(super) fn take(data_dir: &Path) -> Result<Self, StoreError> {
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
pub(super) fn recover_staged_files(data_dir: &Path) -> Result<(), StoreError> {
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

/// Renames a staged pods file if the index records its digest, and deletes it otherwise. An empty one stands for a
/// removal, which is completed if the index records no file.
fn recover_staged_file(new: &Path, dir: &Path, bundles: &BTreeMap<String, BundleRecord>) -> Result<(), StoreError> {
    let name = new.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let name = name.strip_prefix('.').and_then(|name| name.strip_suffix(STAGED_SUFFIX)?.strip_suffix(PODS_SUFFIX));
    let recorded_digest = name.and_then(|name| bundles.get(name)).and_then(|record| record.pods);
    if let Some(name) = name.filter(|_| recorded_digest.is_none() && new.metadata().is_ok_and(|it| it.len() == 0)) {
        let path = dir.join(format!("{name}{PODS_SUFFIX}"));
        spare::update(&path, || files::remove(&path)).map_err(io_error_at(&path))?;
    }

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
pub(super) struct PodsFile {
    dir: PathBuf,
    path: PathBuf,
    staged: PathBuf,
}

impl PodsFile {
    pub(super) fn new(data_dir: &Path, bundle: &str) -> Self {
        let dir = pods_dir(data_dir);
        let path = pods_path(data_dir, bundle);
        let new = dir.join(format!(".{bundle}{PODS_SUFFIX}{STAGED_SUFFIX}"));
        Self { dir, path, staged: new }
    }

    /// Writes the file under a hidden name that the static pod source ignores. Without a text, it is empty.
    pub(super) fn prepare(&self, text: Option<&str>) -> Result<(), StoreError> {
        let prepare = || {
            files::make_dir(&self.dir)?;
            files::remove(&self.staged)?;
            files::write(&self.staged, text.unwrap_or_default().as_bytes())?;
            // Backdate the file, so that the static pod source does not wait for it to stop changing.
            File::options().write(true).open(&self.staged)?.set_modified(UNIX_EPOCH)
        };
        prepare().map_err(io_error_at(&self.staged))
    }

    /// Renames the staged file to its final name, or deletes the final file if the bundle has no pods.
    pub(super) fn commit(&self, has_pods: bool) -> Result<(), StoreError> {
        let put = || {
            match has_pods {
                true => fs::rename(&self.staged, &self.path)?,
                false => files::remove(&self.path).and_then(|()| files::remove(&self.staged))?,
            }
            match files::sync_dir(&self.dir) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                synced => synced,
            }
        };
        spare::update(&self.path, put).map_err(io_error_at(&self.path))
    }
}

/// Makes a running agent notice a change of the index, also for a bundle without manifests.
pub(super) fn notify_agent(data_dir: &Path) {
    if let Err(error) = File::open(pods_dir(data_dir)).and_then(|dir| dir.set_modified(SystemTime::now())) {
        tracing::debug!(%error, "cannot touch the directory of the bundles' manifests");
    }
}
