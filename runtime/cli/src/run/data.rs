//! The directory that holds the volumes and the unpacked bundles of a `husk run`.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use husk_images::ImageStore;
use tempfile::TempDir;

use super::Sources;

/// Name prefix of the temporary directories.
const PREFIX: &str = "husk-run-";
/// Minimum age of a directory before it counts as abandoned. A newer one may not be locked yet.
const MIN_AGE: Duration = Duration::from_secs(60);

/// The directories of a run.
pub(crate) enum DataDir {
    /// A directory given by the user, which is kept.
    Kept(PathBuf),
    /// A directory given by the user, which keeps only the claims. It may belong to an agent, so the images of bundles
    /// go into a temporary subdirectory, with the node's other files.
    KeptClaims {
        claims: PathBuf,
        node: Temporary,
    },
    Temporary(Temporary),
}

/// A directory that is removed at exit. The lock shows that its run is still alive.
pub(crate) struct Temporary {
    dir: TempDir,
    _lock: File,
}

impl DataDir {
    /// Uses the given directory, or creates a temporary one.
    pub(super) fn new(given: Option<PathBuf>, sources: &Sources) -> Result<Self> {
        match given {
            Some(claims) if sources.has_bundle() => {
                let node = fs::create_dir_all(&claims).and_then(|()| Temporary::create(&claims));
                let node =
                    node.with_context(|| format!("cannot write to {}: pass another --data-dir", claims.display()))?;
                Ok(Self::KeptClaims { claims, node })
            }
            Some(path) => Ok(Self::Kept(path)),
            None => Temporary::create(&std::env::temp_dir())
                .map(Self::Temporary)
                .context("cannot create a directory for volumes: pass one with --data-dir"),
        }
    }

    /// Returns the node's data directory, which has the `emptyDir` volumes and the image store.
    pub(crate) fn node(&self) -> &Path {
        match self {
            Self::Kept(path) => path,
            Self::KeptClaims { node, .. } | Self::Temporary(node) => node.dir.path(),
        }
    }

    /// Returns the directory below which claims are stored.
    pub(crate) fn claims(&self) -> &Path {
        match self {
            Self::KeptClaims { claims, .. } => claims,
            Self::Kept(_) | Self::Temporary(_) => self.node(),
        }
    }

    /// Returns the node's image store if it ends with the run.
    pub(crate) fn private_store(&self) -> Option<ImageStore> {
        match self {
            Self::Kept(_) => None,
            Self::KeptClaims { .. } | Self::Temporary(_) => Some(ImageStore::of(self.node())),
        }
    }
}

impl Temporary {
    fn create(parent: &Path) -> std::io::Result<Self> {
        remove_abandoned(parent);

        let dir = tempfile::Builder::new().prefix(&format!("{PREFIX}{}-", std::process::id())).tempdir_in(parent)?;
        let lock = File::open(dir.path())?;
        lock.lock()?;
        Ok(Self { dir, _lock: lock })
    }
}

/// Removes the directories left behind by runs that were killed.
fn remove_abandoned(dir: &Path) {
    let Ok(this_process) = fs::metadata("/proc/self") else { return };
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let is_ours = entry.file_name().to_str().is_some_and(|name| name.starts_with(PREFIX));
        // This is the metadata of the entry itself, so a planted symlink is not followed.
        let Ok(metadata) = entry.metadata() else { continue };
        let is_old = metadata.modified().is_ok_and(|time| time.elapsed().is_ok_and(|age| age > MIN_AGE));
        if !(is_ours && is_old && metadata.is_dir() && metadata.uid() == this_process.uid()) {
            continue;
        }
        let path = entry.path();
        if File::open(&path).is_ok_and(|lock| lock.try_lock().is_ok()) {
            let _ = husk_util::remove_tree(&path);
        }
    }
}
