//! Recognition of errors that end when a resource is available again. They are no evidence against a pod or a disk.

use std::io;
use std::os::unix::net::UnixDatagram;

use rustix::io::Errno;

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
    /// Returns the shortage that caused an error, if any.
    pub fn from_error(error: &io::Error) -> Option<Self> {
        match Errno::from_io_error(error) {
            Some(cause) => Self::find(|errno| errno == cause),
            None => Self::from_message(&error.to_string()),
        }
    }

    /// Like [`from_error`](Self::from_error), for an error that has kept only the text of its cause.
    pub fn from_message(message: &str) -> Option<Self> {
        Self::find(|errno| message.contains(&io::Error::from(errno).to_string()))
    }

    fn find(is_cause: impl Fn(Errno) -> bool) -> Option<Self> {
        if DISK_FULL.into_iter().any(&is_cause) {
            return Some(Self::DiskFull);
        }
        TRANSIENT.into_iter().any(is_cause).then_some(Self::Transient)
    }
}

/// Fails if the process is out of file descriptors, or nearly so.
pub fn check_descriptors() -> io::Result<()> {
    // Duplicates count against the same limit, and are much cheaper than sockets.
    let duplicate = |first: UnixDatagram| (1..SPARE_DESCRIPTORS).map(|_| first.try_clone()).collect();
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
            assert_eq!(Shortage::from_error(&io::Error::other(format!("/data: {error}; retrying"))), expected);
        }
    }
}
