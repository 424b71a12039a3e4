//! Recognition of errors that end when a resource is available again. They are no evidence against a pod or a disk.

use std::error::Error;
use std::os::unix::net::UnixDatagram;
use std::{fmt, io};

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// The errors for a lack of descriptors, kernel memory or threads.
const TRANSIENT: [Errno; 6] = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::NOBUFS, Errno::AGAIN, Errno::INTR];
/// The errors for a lack of blocks or inodes.
const DISK_FULL: [Errno; 2] = [Errno::NOSPC, Errno::DQUOT];
/// Number of descriptors that a probe or the creation of a sandbox may need at once.
const SPARE_DESCRIPTORS: usize = 8;

/// A resource that has run out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// Descriptors, kernel memory or threads.
    Transient,
    /// Blocks or inodes.
    DiskFull,
}

impl Shortage {
    /// Returns the shortage that caused an I/O error, if any.
    pub fn from_error(error: &io::Error) -> Option<Self> {
        Self::from_cause(error)
    }

    /// Returns the shortage that caused an error or one of its sources, if any.
    pub fn from_cause(error: &(dyn Error + 'static)) -> Option<Self> {
        let errno = os_cause(error)?;
        if DISK_FULL.contains(&errno) {
            return Some(Self::DiskFull);
        }
        TRANSIENT.contains(&errno).then_some(Self::Transient)
    }
}

/// Returns the first error number in an error's chain of sources.
pub fn os_cause(mut error: &(dyn Error + 'static)) -> Option<Errno> {
    loop {
        error = match (error.downcast_ref::<io::Error>(), error.downcast_ref::<Errno>()) {
            (_, Some(errno)) => return Some(*errno),
            (Some(io), _) => match (Errno::from_io_error(io), io.kind(), io.get_ref()) {
                (Some(errno), ..) => return Some(errno),
                // Some libraries, such as tempfile, keep only the kind when they add a path.
                (_, io::ErrorKind::StorageFull, _) => return Some(Errno::NOSPC),
                (_, io::ErrorKind::QuotaExceeded, _) => return Some(Errno::DQUOT),
                // `source` would skip the wrapped error.
                (.., wrapped) => wrapped?,
            },
            (None, None) => match error.downcast_ref::<Reworded>() {
                Some(reworded) => &reworded.cause,
                None => error.source()?,
            },
        };
    }
}

/// Returns an error that displays `message`, and has the kind and the [`os_cause`] of `cause`.
pub fn with_message(cause: io::Error, message: String) -> io::Error {
    io::Error::new(cause.kind(), Reworded { message, cause })
}

#[derive(Debug)]
struct Reworded {
    message: String,
    cause: io::Error,
}

impl fmt::Display for Reworded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

// The message includes the cause, so a printer of chains would repeat it if it were the source.
impl Error for Reworded {}

/// Fails if the process is out of file descriptors, or nearly so.
pub fn check_descriptors() -> io::Result<()> {
    // Since Linux 6.2, the size of this directory is the number of open descriptors.
    let open = std::fs::metadata("/proc/self/fd").map_or(0, |dir| dir.len());
    let has_room = open > 0 && getrlimit(Resource::Nofile).current.is_none_or(|limit| open < limit / 2);
    let tested = if has_room { 1 } else { SPARE_DESCRIPTORS };

    // Duplicates count against the same limit, and are much cheaper than sockets.
    let duplicate = |first: UnixDatagram| (1..tested).map(|_| first.try_clone()).collect();
    match UnixDatagram::unbound().and_then::<Vec<_>, _>(duplicate) {
        Err(error) if Shortage::from_error(&error).is_some() => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_errors_keep_their_class() {
        for (errno, expected) in [
            (Errno::MFILE, Some(Shortage::Transient)),
            (Errno::NOMEM, Some(Shortage::Transient)),
            (Errno::NOSPC, Some(Shortage::DiskFull)),
            (Errno::IO, None),
            (Errno::NOENT, None),
        ] {
            let error = io::Error::from(errno);
            assert_eq!(Shortage::from_error(&error), expected);
            assert_eq!(Shortage::from_error(&io::Error::other(error.to_string())), None, "text is no evidence");

            let reworded = with_message(error, "/data: retrying".into());
            assert_eq!(reworded.to_string(), "/data: retrying");
            assert_eq!(Shortage::from_error(&io::Error::other(reworded)), expected);
        }
    }
}
