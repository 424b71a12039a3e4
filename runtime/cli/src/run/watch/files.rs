//! Detects changes of files by polling their paths. Unlike inotify, that survives renames and removed directories, follows
//! symlinks, and works on network file systems.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_util::FileVersion;

use super::blocking;

/// Interval between polls. A file must stay unchanged for this long before it is read.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A set of paths, which need not exist.
#[derive(Default)]
pub(super) struct WatchedFiles {
    /// The result of the last poll for each path.
    stamps: BTreeMap<PathBuf, Option<FileVersion>>,
    /// Whether a change has not been reported yet.
    is_changed: bool,
}

impl WatchedFiles {
    /// Adds paths. Returns whether any is new, which counts as a change.
    pub(super) fn add(&mut self, paths: impl IntoIterator<Item = PathBuf>) -> bool {
        let before = self.stamps.len();
        for path in paths {
            self.stamps.entry(path).or_default();
        }

        let has_grown = self.stamps.len() > before;
        self.is_changed |= has_grown;
        has_grown
    }

    /// Waits until a file has changed and all files have stopped changing.
    pub(super) async fn wait_for_change(mut self) -> Self {
        loop {
            let paths: Vec<PathBuf> = self.stamps.keys().cloned().collect();
            let stamps = blocking(move || paths.into_iter().map(|path| (path.clone(), stamp(&path))).collect()).await;

            if stamps != self.stamps {
                self = Self { stamps, is_changed: true };
            } else if std::mem::take(&mut self.is_changed) {
                return self;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn stamp(path: &Path) -> Option<FileVersion> {
    path.metadata().ok().as_ref().map(FileVersion::of)
}
