//! Change notifications for a directory, through inotify. Where they are unavailable, callers rely on periodic scans.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use notify::{RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::Notify;

/// Watches a directory and signals a `Notify` when its content may have changed.
pub(crate) struct DirWatcher {
    dir: PathBuf,
    changed: Arc<Notify>,
    /// The watcher, with the device and inode numbers of the watched directory.
    watcher: Option<(RecommendedWatcher, (u64, u64))>,
}

impl DirWatcher {
    pub(crate) fn new(dir: PathBuf, changed: Arc<Notify>) -> Self {
        let mut dir_watcher = Self { dir, changed, watcher: None };
        dir_watcher.renew();
        dir_watcher
    }

    /// Restarts the watch if the directory has been replaced.
    pub(crate) fn renew(&mut self) {
        let Ok(inode) = std::fs::metadata(&self.dir).map(|dir| (dir.dev(), dir.ino())) else {
            self.watcher = None;
            return;
        };
        if self.watcher.as_ref().is_some_and(|(_, watched)| *watched == inode) {
            return;
        }
        let changed = self.changed.clone();
        let watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
            // Ignore access events, which the agent's own reads cause.
            if !event.is_ok_and(|event| event.kind.is_access()) {
                changed.notify_one();
            }
        });
        let watching = watcher.and_then(|mut watcher| {
            watcher.watch(&self.dir, RecursiveMode::NonRecursive)?;
            Ok(watcher)
        });
        match watching {
            Ok(watcher) => self.watcher = Some((watcher, inode)),
            Err(error) => {
                tracing::warn!(folder = %self.dir.display(), %error, "cannot watch the directory; falling back to polling");
                self.watcher = None;
            }
        }
    }
}
