//! Waits for changes of the files that record a node's membership.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_util::{Inotify, Writes, parent_dir};
use tokio::net::UnixDatagram;
use tokio::time::sleep;

use super::timing::RECHECK_INTERVAL;
use super::{JoinConfig, doorbell};

/// Interval of polling if events are unavailable, for example because the user has too many inotify instances.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after an event, which limits the work that a busy directory causes.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// The sources of events.
#[derive(Default)]
pub(super) struct Changes {
    doorbell: Option<UnixDatagram>,
    /// The watched directories, which need not exist yet. There are none outside a cluster.
    dirs: Vec<PathBuf>,
    inotify: Option<Inotify>,
}

impl Changes {
    /// Opens the sources that are missing. Directories are watched only for a member, or for configured files.
    pub(super) fn update(&mut self, config: &JoinConfig, is_member: bool) {
        self.doorbell = self.doorbell.take().or_else(|| doorbell::listen(parent_dir(&config.dir)).ok());
        let configured = config.kubeconfig.iter().chain(&config.bootstrap_kubeconfig).map(|path| parent_dir(path));
        self.dirs = configured.chain(is_member.then_some(config.dir.as_path())).map(Path::to_owned).collect();
        self.inotify = if self.dirs.is_empty() { None } else { self.inotify.take().or_else(|| Inotify::open().ok()) };
        self.add_watches();
    }

    /// Returns when a file may have changed since the last call.
    pub(super) async fn next(&mut self) {
        let rung = async {
            let Some(socket) = &self.doorbell else { return pending().await };
            let _ = socket.recv(&mut [0]).await;
        };
        let notified = async {
            let Some(inotify) = &self.inotify else { return pending().await };
            let _ = inotify.changed().await;
        };
        let has_files = !self.dirs.is_empty();
        let must_poll = self.doorbell.is_none() || (has_files && self.inotify.is_none());
        tokio::select! {
            () = rung => {}
            () = notified => {}
            () = sleep(if must_poll { POLL_INTERVAL } else { RECHECK_INTERVAL }), if must_poll || has_files => {}
        }
        sleep(DEBOUNCE).await;
        self.add_watches();
    }

    /// Watches each directory, or its closest ancestor that exists.
    fn add_watches(&mut self) {
        let Some(inotify) = &self.inotify else { return };
        let watch = |dir: &PathBuf| loop {
            let closest = || dir.ancestors().find(|dir| dir.is_dir());
            let Some(existing) = closest() else { break false };
            let is_watched = inotify.watch(existing, Writes::Completed).is_ok();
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
