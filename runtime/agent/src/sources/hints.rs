//! Change notifications for a directory, through inotify. Where they are unavailable, callers rely on periodic scans.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use notify::{RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::Notify;

/// Watches a directory and signals a `Notify` when its content may have changed.
pub(crate) struct Hints {
    folder: PathBuf,
    look: Arc<Notify>,
    /// The watcher, with the device and inode numbers of the watched directory.
    watcher: Option<(RecommendedWatcher, (u64, u64))>,
}

impl Hints {
    pub(crate) fn new(folder: PathBuf, look: Arc<Notify>) -> Self {
        let mut hints = Self { folder, look, watcher: None };
        hints.renew();
        hints
    }

    /// Restarts the watch if the directory has been replaced.
    pub(crate) fn renew(&mut self) {
        let Ok(number) = std::fs::metadata(&self.folder).map(|folder| (folder.dev(), folder.ino())) else {
            self.watcher = None;
            return;
        };
        if self.watcher.as_ref().is_some_and(|(_, watched)| *watched == number) {
            return;
        }
        let look = self.look.clone();
        let watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
            // Ignore access events, which the agent's own reads cause.
            if !event.is_ok_and(|event| event.kind.is_access()) {
                look.notify_one();
            }
        });
        let watching = watcher.and_then(|mut watcher| {
            watcher.watch(&self.folder, RecursiveMode::NonRecursive)?;
            Ok(watcher)
        });
        match watching {
            Ok(watcher) => self.watcher = Some((watcher, number)),
            Err(error) => {
                tracing::warn!(folder = %self.folder.display(), %error, "cannot watch the directory; falling back to polling");
                self.watcher = None;
            }
        }
    }
}
