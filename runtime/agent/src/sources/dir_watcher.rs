//! Change notifications for a directory, through inotify. Where they are unavailable, callers rely on periodic scans.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use husk_util::task::spawn;
use husk_util::{Inotify, WatchId, Writes};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

/// Watches a directory and signals a `Notify` when its content may have changed.
pub(crate) struct DirWatcher {
    dir: PathBuf,
    changed: Arc<Notify>,
    watch: Option<Watch>,
}

struct Watch {
    inotify: Arc<Inotify>,
    id: WatchId,
    /// The task that passes the events on.
    task: JoinHandle<()>,
}

impl DirWatcher {
    pub(crate) fn new(dir: PathBuf, changed: Arc<Notify>) -> Self {
        let mut dir_watcher = Self { dir, changed, watch: None };
        dir_watcher.renew();
        dir_watcher
    }

    /// Restarts the watch if the directory has been replaced.
    pub(crate) fn renew(&mut self) {
        if !self.dir.exists() {
            self.watch = None;
            return;
        }

        if let Err(error) = self.try_renew() {
            tracing::warn!(folder = %self.dir.display(), %error, "cannot watch the directory; falling back to polling");
            self.watch = None;
        }
    }

    fn try_renew(&mut self) -> io::Result<()> {
        // Only the kernel knows whether this is the same directory, because a new one may reuse the inode's number.
        if let Some(watch) = &mut self.watch {
            let id = watch.inotify.watch(&self.dir, Writes::All)?;
            if id != watch.id {
                watch.inotify.unwatch(std::mem::replace(&mut watch.id, id));
            }
            return Ok(());
        }

        let inotify = Arc::new(Inotify::open()?);
        let id = inotify.watch(&self.dir, Writes::All)?;

        let events = inotify.clone();
        let changed = self.changed.clone();
        let task = spawn(async move {
            while events.changed().await.is_ok() {
                changed.notify_one();
            }
        });

        self.watch = Some(Watch { inotify, id, task });
        Ok(())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs;
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    /// Returns whether a change is signalled. With paused time, a timeout expires only when no task can run.
    async fn is_signalled(changed: &Notify) -> bool {
        tokio::time::sleep(Duration::from_secs(1)).await;
        timeout(Duration::from_secs(1), changed.notified()).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn changes_are_signalled_also_in_a_replaced_directory() {
        let parent = tempfile::tempdir().expect("a directory");
        let dir = parent.path().join("manifests");
        let file = dir.join("pod.yaml");
        let changed = Arc::new(Notify::new());
        let mut watcher = DirWatcher::new(dir.clone(), changed.clone());

        for _ in 0..3 {
            fs::create_dir(&dir).expect("created");
            watcher.renew();
            is_signalled(&changed).await;

            fs::write(&file, "one").expect("written");
            assert!(is_signalled(&changed).await);

            fs::read(&file).expect("read");
            watcher.renew();
            assert!(!is_signalled(&changed).await, "a scan must not cause the next one");

            fs::remove_dir_all(&dir).expect("removed");
            assert!(is_signalled(&changed).await);
        }
    }
}
