//! Closes files on the pod's file threads, because a network file system waits for its server in `close`.
//!
//! wasmtime-wasi drops its references on a guest thread, so an [`OpenFile`] keeps the last one. Closing a directory does
//! not wait.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use husk_util::task::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::Files;
use crate::limits::file_threads::FileThreads;

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The way in which a file is read and written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileKind {
    Seekable,
    Fifo,
}

/// A reference to a file that outlives all others. Dropping it never blocks.
pub(super) struct OpenFile {
    file: Option<Arc<File>>,
    kind: FileKind,
    /// The threads, with the share of the file's volume.
    pub(super) threads: FileThreads,
    tasks: Handle,
}

impl OpenFile {
    /// Creates a value for a file that is about to be opened.
    pub(super) fn new(threads: FileThreads, tasks: Handle) -> Self {
        Self { file: None, kind: FileKind::Seekable, threads, tasks }
    }

    pub(super) fn with_file(mut self, file: &Arc<File>, kind: FileKind) -> Self {
        self.kind = kind;
        self.file = Some(file.clone());
        self
    }

    fn is_unused(&self) -> bool {
        self.file.as_ref().is_none_or(|file| Arc::strong_count(file) == 1)
    }

    fn close(mut self) {
        self.file = None;
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let Some(file) = self.file.take() else { return };
        let threads = self.threads.clone();
        threads.closing().fetch_add(1, Ordering::Relaxed);

        let closing: BoxFuture<'_, ()> = Box::pin(async move {
            poll_until(&|| Arc::strong_count(&file) == 1).await;
            threads.run(move || drop(file)).await;
            threads.closing().fetch_sub(1, Ordering::Relaxed);
        });
        self.tasks.spawn(closing);
    }
}

impl Files {
    pub(super) fn find_open(&self, file: &Arc<File>) -> Option<&OpenFile> {
        self.open.iter().rfind(|open| open.file.as_ref().is_some_and(|known| Arc::ptr_eq(known, file)))
    }

    pub(super) fn kind(&self, file: &Arc<File>) -> FileKind {
        self.find_open(file).map_or(FileKind::Seekable, |open| open.kind)
    }

    /// Returns the work of closing a file that the guest has dropped, if there is one.
    ///
    /// That work suspends all tasks of the instance. If it can have several, files whose volume is busy are therefore
    /// closed in the background.
    pub(crate) fn close_dropped(&mut self, has_tasks: bool) -> Option<impl Future<Output = ()> + use<>> {
        loop {
            let dropped = self.open.remove(self.open.iter().position(OpenFile::is_unused)?);
            if !(has_tasks && dropped.threads.is_full()) {
                let threads = dropped.threads.clone();
                return Some(threads.run(move || dropped.close()));
            }
        }
    }
}

/// Waits until the files of a container's ended instances are closed.
pub(crate) async fn wait_until_closed(threads: &FileThreads) {
    poll_until(&|| threads.closing().load(Ordering::Relaxed) == 0).await;
}

/// Waits for a condition that depends on calls in progress. Those usually end at once, but may never.
pub(super) async fn poll_until(is_met: &(dyn Fn() -> bool + Sync)) {
    let mut interval = MIN_POLL_INTERVAL;
    while !is_met() {
        sleep(interval).await;
        interval = MAX_POLL_INTERVAL.min(interval + interval / 8);
    }
}
