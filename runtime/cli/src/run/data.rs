//! The directory that holds the volumes of a `husk run`.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use tempfile::TempDir;

/// Name prefix of the temporary directories.
const PREFIX: &str = "husk-run-";
/// Minimum age of a directory before it counts as abandoned. A newer one may not be locked yet.
const MIN_AGE: Duration = Duration::from_secs(60);

/// The directory for `emptyDir` volumes.
pub(crate) enum DataDir {
    /// A directory given by the user, which is kept.
    Kept(PathBuf),
    /// A temporary directory, removed at exit. The lock shows that its run is still alive.
    Temporary { dir: TempDir, _lock: File },
}

impl DataDir {
    /// Uses the given directory, or creates a temporary one.
    pub(crate) fn new(given: Option<PathBuf>) -> Result<Self> {
        if let Some(path) = given {
            return Ok(Self::Kept(path));
        }
        remove_abandoned(&std::env::temp_dir());
        let create = || {
            let dir = tempfile::Builder::new().prefix(&format!("{PREFIX}{}-", std::process::id())).tempdir()?;
            let lock = File::open(dir.path())?;
            lock.lock()?;
            Ok::<_, std::io::Error>(Self::Temporary { dir, _lock: lock })
        };
        create().context("cannot create a directory for volumes: pass one with --data-dir")
    }

    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Kept(path) => path,
            Self::Temporary { dir, .. } => dir.path(),
        }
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
            let _ = husk_engine::remove_tree(&path);
        }
    }
}
