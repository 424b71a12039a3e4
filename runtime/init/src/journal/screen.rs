//! The screen and the keyboard, through a virtual terminal. The console scrolls below a fixed overview.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use rustix::termios::{Action, OptionalActions, Termios, tcflow, tcgetwinsize, tcsetattr};

/// `KDSKBMODE` with `K_OFF`, and `KDSETMODE` with `KD_GRAPHICS`, from linux/kd.h.
const IGNORE_KEYS: (u16, libc::c_ulong) = (0x4b45, 4);
const STOP_DRAWING: (u16, libc::c_ulong) = (0x4b3a, 1);

/// A virtual terminal that has a display.
pub(crate) struct Screen {
    /// It is non-blocking, because Scroll Lock would otherwise stop every thread that logs.
    file: File,
    /// The kernel rejects a non-blocking write during another one.
    writing: Mutex<()>,
    has_keyboard: AtomicBool,
    pub(crate) columns: usize,
    /// Number of rows of the overview.
    pub(crate) rows: usize,
}

impl Screen {
    /// Clears and divides the screen. Returns `None` if the machine has no display.
    pub(super) fn new(file: File, mode: &Termios) -> Option<Self> {
        let driver = |number: u8| fs::read_to_string(format!("/sys/class/vtconsole/vtcon{number}/name")).ok();
        (0..2).filter_map(driver).find(|name| !name.contains("dummy"))?;

        let size = tcgetwinsize(&file).ok()?;
        let _ = tcsetattr(&file, OptionalActions::Now, mode);
        // A blinking cursor wakes the CPU five times a second, even without a monitor.
        let _ = fs::write("/sys/class/graphics/fbcon/cursor_blink", "0");

        let rows = usize::from(size.ws_row) * 2 / 5;
        let screen =
            Self { file, writing: Mutex::new(()), has_keyboard: true.into(), columns: size.ws_col.into(), rows };
        screen.write(&format!("\x1b[2J\x1b[{0};{1}r\x1b[{0};1H", rows + 2, size.ws_row));
        screen.draw(&["Husk is starting".into()]);
        Some(screen)
    }

    /// Appends output to the console.
    pub(super) fn print(&self, bytes: &[u8]) {
        self.write(&printable(&String::from_utf8_lossy(bytes)));
    }

    /// Replaces the overview, and leaves the cursor in the line that is being typed.
    pub(crate) fn draw(&self, lines: &[String]) {
        self.write(&frame(lines, self.rows, self.columns));
    }

    pub(super) fn keyboard(&self) -> Option<&File> {
        self.has_keyboard.load(Relaxed).then_some(&self.file)
    }

    /// Makes the kernel ignore all keys, including Ctrl-Alt-Del.
    pub(crate) fn disable_keyboard(&self) {
        self.has_keyboard.store(false, Relaxed);
        self.control(IGNORE_KEYS);
    }

    /// Blanks the screen, for the kernel's messages too.
    pub(crate) fn disable(&self) {
        self.disable_keyboard();
        self.write("\x1b[2J\x1b[?25l");
        self.control(STOP_DRAWING);
    }

    fn control(&self, (request, value): (u16, libc::c_ulong)) {
        // SAFETY: both requests take an integer, and access no memory of this process.
        unsafe { libc::ioctl(self.file.as_raw_fd(), request.into(), value) };
    }

    fn write(&self, text: &str) {
        let _writing = self.writing.lock();
        // This releases Scroll Lock, which KVM switches use as their hotkey. Only suspended output can be resumed.
        if (&self.file).write_all(text.as_bytes()).is_err() {
            let _ = tcflow(&self.file, Action::OOff).and_then(|()| tcflow(&self.file, Action::OOn));
            let _ = (&self.file).write_all(text.as_bytes());
        }
    }
}

/// Replaces control characters, with which a log or a file name could redraw the screen or make the terminal type.
fn printable(text: &str) -> String {
    let is_control = |character: char| character.is_control() && !matches!(character, '\n' | '\t');
    text.chars().filter(|character| *character != '\r').map(|it| if is_control(it) { '?' } else { it }).collect()
}

/// Returns the output that draws an overview. Wrapping is off meanwhile, because some characters take two columns.
fn frame(lines: &[String], rows: usize, columns: usize) -> String {
    let mut text = String::from("\x1b7\x1b[?7l");
    for row in 0..rows {
        let line = printable(lines.get(row).map_or("", String::as_str)).replace('\n', " ");
        let _ = write!(text, "\x1b[{};1H\x1b[K{line:.columns$}", row + 1);
    }

    let _ = write!(text, "\x1b[{};1H{:-<columns$}\x1b[?7h\x1b8", rows + 1, "");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_text() {
        assert_eq!(printable("a\x1b[2J\u{9b}6n\x0e\x08\x7f\tü\r\n"), "a?[2J?6n???\tü\n");
    }

    #[test]
    fn overview_stays_within_its_area() {
        let lines = ["a\n\x1bcdef".into(), "beyond".into()];
        assert_eq!(frame(&lines, 1, 4), "\x1b7\x1b[?7l\x1b[1;1H\x1b[Ka ?c\x1b[2;1H----\x1b[?7h\x1b8");
    }
}
