//! What a board says: lines on its console, which is the only thing that is there from the beginning to the end.

use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::fd::AsRawFd as _;

use rustix::termios::{InputModes, LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

/// Makes the console this process's output, if the kernel could not.
pub(super) fn begin() {
    let Ok(console) = OpenOptions::new().read(true).write(true).open("/dev/console") else { return };
    for standard in 0..=2 {
        // SAFETY: both are numbers of files, and the standard ones are nobody's before this.
        let _ = unsafe { libc::dup2(console.as_raw_fd(), standard) };
    }
    ignore_noise(&console);
}

/// A line without a cable picks up any byte. None may stop the output, and with it who writes (Ctrl-S), end the input (Ctrl-D) or
/// switch the board off (a break, and the kernel's magic key after it).
fn ignore_noise(console: &File) {
    let _ = fs::write("/proc/sys/kernel/sysrq", "0");
    let Ok(mut settings) = tcgetattr(console) else { return };
    settings.input_modes -= InputModes::IXON;
    settings.local_modes -= LocalModes::ISIG;
    settings.special_codes[SpecialCodeIndex::VEOF] = libc::_POSIX_VDISABLE;
    let _ = tcsetattr(console, OptionalActions::Now, &settings);
}

/// Writes a line, and notes it: nobody may be there to read it.
pub(super) fn say(line: impl Display) {
    super::journal::note("init", &line);
    let _ = writeln!(std::io::stderr().lock(), "init: {line}");
}
