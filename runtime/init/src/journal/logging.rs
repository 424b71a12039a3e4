//! Logging to the console, the only output that is available from boot to shutdown.

use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::fd::AsRawFd as _;

use rustix::termios::{InputModes, LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

/// Connects the standard streams to the console, in case the kernel could not.
pub(crate) fn open_console() {
    let Ok(console) = OpenOptions::new().read(true).write(true).open("/dev/console") else { return };
    for standard in 0..=2 {
        // SAFETY: both are file descriptor numbers, and nothing in this process owns the standard ones yet.
        let _ = unsafe { libc::dup2(console.as_raw_fd(), standard) };
    }
    ignore_noise(&console);
}

/// Makes the console immune to line noise, since a disconnected serial line can receive any byte. Noise must not stop
/// output and block writers (Ctrl-S), end the input (Ctrl-D), or power off the board (a break followed by a `SysRq`
/// key).
fn ignore_noise(console: &File) {
    let _ = fs::write("/proc/sys/kernel/sysrq", "0");
    let Ok(mut settings) = tcgetattr(console) else { return };
    settings.input_modes -= InputModes::IXON;
    settings.local_modes -= LocalModes::ISIG;
    settings.special_codes[SpecialCodeIndex::VEOF] = libc::_POSIX_VDISABLE;
    let _ = tcsetattr(console, OptionalActions::Now, &settings);
}

/// Writes a line to the console and also to the journal, because the console may be unattended.
pub(crate) fn log(line: impl Display) {
    super::append("init", &line);
    let _ = writeln!(std::io::stderr().lock(), "init: {line}");
}
