//! Waits for changes of files. The runtime polls the descriptor, so a watch needs no thread.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// An instance of inotify.
#[derive(Debug)]
pub struct Inotify(AsyncFd<OwnedFd>);

/// The events of a watch, besides the creation, removal and renaming of entries.
#[derive(Clone, Copy, Debug)]
pub enum Writes {
    /// The closing of a file that was open for writing.
    Completed,
    /// Each change of content or attributes, and the removal or renaming of the watched path itself.
    All,
}

/// Identifies a watch. Paths of the same file have the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchId(i32);

impl Inotify {
    /// Returns when an event has occurred since the last call. This is cancel-safe.
    ///
    /// # Errors
    /// Fails if the runtime is shutting down.
    pub async fn changed(&self) -> io::Result<()> {
        let read = |fd: &OwnedFd| Ok(rustix::io::read(fd, &mut [0_u8; 1024][..])?);
        self.0.async_io(Interest::READABLE, read).await.map(drop)
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

    use super::{AsyncFd, Inotify, Interest, Path, WatchId, Writes, io};

    impl Inotify {
        /// Creates an instance without watches.
        ///
        /// # Errors
        /// Fails outside a runtime, or if the user has too many instances.
        pub fn open() -> io::Result<Self> {
            tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
            let descriptor = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;

            // SAFETY: an `OwnedFd` keeps the same open descriptor until it is dropped.
            Ok(Self(unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) }?))
        }

        /// Watches a file, or a directory and its entries.
        ///
        /// # Errors
        /// Fails if the path cannot be read, or if the user has too many watches.
        pub fn watch(&self, path: &Path, writes: Writes) -> io::Result<WatchId> {
            let entries = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE;
            let own = WatchFlags::DELETE_SELF | WatchFlags::MOVE_SELF;
            let flags = match writes {
                Writes::Completed => entries | WatchFlags::CLOSE_WRITE,
                Writes::All => entries | own | WatchFlags::MODIFY | WatchFlags::ATTRIB,
            };

            Ok(WatchId(inotify::add_watch(self.0.get_ref(), path, flags)?))
        }

        /// Ends a watch, unless it has ended with its file.
        pub fn unwatch(&self, watch: WatchId) {
            let _ = inotify::remove_watch(self.0.get_ref(), watch.0);
        }
    }
}

/// Other systems poll.
#[cfg(not(target_os = "linux"))]
impl Inotify {
    /// # Errors
    /// Always fails.
    pub fn open() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// # Errors
    /// Always fails.
    pub fn watch(&self, _: &Path, _: Writes) -> io::Result<WatchId> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Does nothing.
    pub fn unwatch(&self, _: WatchId) {}
}
