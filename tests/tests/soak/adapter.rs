//! A serial adapter, which is a pseudoterminal behind a symlink.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{OpenOptionsExt as _, symlink};
use std::path::PathBuf;

use husk_test_support::hosts::check;

/// An adapter that is plugged in until it is dropped.
pub(crate) struct Adapter {
    path: PathBuf,
    far_end: File,
}

impl Adapter {
    pub(crate) fn plug_in(path: PathBuf) -> Self {
        let flags = libc::O_NOCTTY | libc::O_NONBLOCK;
        let far_end = File::options().read(true).write(true).custom_flags(flags).open("/dev/ptmx").expect("a pty");

        let mut number: libc::c_uint = 0;
        // SAFETY: The descriptor is open, and `TIOCGPTN` writes one integer.
        unsafe {
            check(libc::unlockpt(far_end.as_raw_fd()));
            check(libc::ioctl(far_end.as_raw_fd(), libc::TIOCGPTN, &raw mut number));
        }

        symlink(format!("/dev/pts/{number}"), &path).expect("a symlink");
        Self { path, far_end }
    }

    /// Discards what the guest has sent since the last call, and returns whether there was any.
    pub(crate) fn drain(&self) -> bool {
        let mut received = Vec::new();
        // The read ends with an error when no more data is waiting.
        let _ = (&self.far_end).read_to_end(&mut received);
        !received.is_empty()
    }
}

impl Drop for Adapter {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}
