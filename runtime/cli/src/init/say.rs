//! What a board says: lines on its console, which is the only thing that is there from the beginning to the end.

use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;

/// Makes the console this process's output, if the kernel could not.
pub(super) fn begin() {
    let Ok(console) = OpenOptions::new().read(true).write(true).open("/dev/console") else { return };
    for standard in 0..=2 {
        // SAFETY: both are numbers of files, and the standard ones are nobody's before this.
        let _ = unsafe { libc::dup2(console.as_raw_fd(), standard) };
    }
}

/// Writes a line, and notes it: nobody may be there to read it.
pub(super) fn say(line: impl Display) {
    super::journal::note("init", &line);
    let _ = writeln!(std::io::stderr().lock(), "init: {line}");
}
