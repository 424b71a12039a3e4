//! Waits for changes in directories, without a thread or a timer.

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::Duration;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Interval of polling if inotify is unavailable, for example because the user has too many instances.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A set of directories, which need not exist yet.
pub(super) struct Changes {
    dirs: Vec<PathBuf>,
    inotify: Option<AsyncFd<OwnedFd>>,
}

impl Changes {
    /// Starts to watch `dirs`.
    pub(super) fn new(dirs: Vec<PathBuf>) -> Self {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        // SAFETY: an `OwnedFd` keeps the same open descriptor until it is dropped.
        let inotify = inotify.and_then(|fd| unsafe { AsyncFd::register_with_interest(fd, Interest::READABLE) }.ok());
        let mut changes = Self { dirs, inotify };
        changes.add_watches();
        changes
    }

    /// Returns when a file may have changed since the last call. It is cancel-safe.
    pub(super) async fn next(&mut self) {
        let Some(inotify) = &self.inotify else { return tokio::time::sleep(POLL_INTERVAL).await };
        let read = |fd: &OwnedFd| Ok(rustix::io::read(fd, &mut [0_u8; 1024][..])?);
        if inotify.async_io(Interest::READABLE, read).await.is_err() {
            self.inotify = None;
        }
        self.add_watches();
    }

    /// Watches each directory, or its closest ancestor that exists.
    fn add_watches(&mut self) {
        let Some(inotify) = &self.inotify else { return };
        let flags = WatchFlags::CREATE | WatchFlags::CLOSE_WRITE | WatchFlags::DELETE | WatchFlags::MOVE;
        let watch = |dir: &PathBuf| loop {
            let closest = || dir.ancestors().find(|dir| dir.is_dir());
            let Some(existing) = closest() else { break false };
            let is_watched = inotify::add_watch(inotify.get_ref(), existing, flags).is_ok();
            // A subdirectory that appeared before the watch was added has caused no event.
            if !is_watched || closest() == Some(existing) {
                break is_watched;
            }
        };
        if !self.dirs.iter().all(watch) {
            self.inotify = None;
        }
    }
}
