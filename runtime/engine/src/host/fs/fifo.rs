//! Opens, reads and writes FIFOs, which have no offsets.
//!
//! A wait for the other end occupies no file thread. A blocking `open` could not be cancelled, so it would outlive its
//! container, and then accept a peer whose data no process reads.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use husk_util::Backoff;
use rustix::fs::{FileType, OFlags, Stat};
use rustix::io::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use wasmtime_wasi::p2::StreamError;

use super::file_streams::{Call, failed};
use crate::limits::file_threads::FileThreads;

/// Returns the delays between checks for the other end of a FIFO, whose `open` causes no notification.
pub(super) fn peer_checks() -> Backoff {
    Backoff::new(Duration::from_millis(5), Duration::from_millis(500))
}

/// Opens a file without waiting for the other end, if `stat` is that of a FIFO. A missing reader is `EPIPE`.
pub(super) fn open(
    stat: Result<Stat, Errno>,
    flags: OFlags,
    open: impl FnOnce(OFlags) -> Result<File, Errno>,
) -> Result<File, Errno> {
    if !stat.is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo) {
        return open(flags);
    }
    open(flags | OFlags::NONBLOCK).map_err(|errno| if errno == Errno::NXIO { Errno::PIPE } else { errno })
}

/// Waits until a FIFO that was just opened for reading has, or has had, a writer.
pub(super) async fn wait_for_writer(fifo: &File) -> io::Result<()> {
    let mut checks = peer_checks();
    while !has_writer(fifo)? {
        if let Ok(ready) = tokio::time::timeout(checks.next_delay(), wait(fifo, Interest::READABLE)).await {
            return ready;
        }
    }
    Ok(())
}

/// Returns whether a FIFO has a writer or unread data. Unlike `read`, `tee` consumes nothing.
fn has_writer(fifo: &File) -> io::Result<bool> {
    let (_reader, writer) = io::pipe()?;
    // SAFETY: the call takes no pointer, and both descriptors are open.
    let copied = unsafe { libc::tee(fifo.as_raw_fd(), writer.as_raw_fd(), 1, libc::SPLICE_F_NONBLOCK) };
    if copied >= 0 {
        return Ok(copied > 0);
    }

    let error = io::Error::last_os_error();
    if error.kind() == io::ErrorKind::WouldBlock { Ok(true) } else { Err(error) }
}

/// A request on a FIFO that has `O_NONBLOCK`.
#[derive(Clone)]
pub(super) enum Transfer {
    /// Reads at least one byte, and at most this number.
    Read(usize),
    /// Writes all these bytes.
    Write(Bytes),
}

impl Transfer {
    pub(super) fn start(mut self, fifo: Arc<File>, threads: FileThreads) -> Call {
        Box::pin(async move {
            loop {
                let request = self.clone();
                let file = fifo.clone();
                // The call updates the FIFO's times, for which it may wait for the volume.
                match (threads.run(move || request.attempt(&file)).await, &mut self) {
                    (Ok(read), Self::Read(_)) if read.is_empty() => return Err(StreamError::Closed),
                    (Ok(rest), Self::Write(bytes)) if !rest.is_empty() => *bytes = rest,
                    (Ok(bytes), _) => return Ok(bytes),
                    (Err(Errno::AGAIN), _) => wait(&fifo, self.interest()).await.map_err(failed)?,
                    (Err(errno), _) => return Err(failed(errno.into())),
                }
            }
        })
    }

    /// Returns the bytes that were read, or those that remain to be written.
    fn attempt(self, fifo: &File) -> Result<Bytes, Errno> {
        match self {
            Self::Read(size) => {
                let mut bytes = vec![0; size];
                let length = rustix::io::read(fifo, &mut bytes[..])?;
                bytes.truncate(length);
                Ok(bytes.into())
            }
            Self::Write(bytes) => Ok(bytes.slice(rustix::io::write(fifo, &bytes)?..)),
        }
    }

    fn interest(&self) -> Interest {
        match self {
            Self::Read(_) => Interest::READABLE,
            Self::Write(_) => Interest::WRITABLE,
        }
    }
}

/// Waits until a FIFO is ready, or its other end is closed.
async fn wait(fifo: &File, interest: Interest) -> io::Result<()> {
    // Several streams may wait for one descriptor, but epoll accepts it only once.
    let copy = OwnedFd::from(fifo.try_clone()?);
    // SAFETY: an `OwnedFd` keeps the same open descriptor until it is dropped.
    let registered = unsafe { AsyncFd::register_with_interest(copy, interest) }?;

    registered.ready(interest).await.map(drop)
}
