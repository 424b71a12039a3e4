//! Standard output that waits for its reader, even if another process has made the descriptor non-blocking.

use std::io::{self, Write};
use std::time::Duration;

/// Delay before a write to a full, non-blocking descriptor is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// A writer to standard output that never fails with `WouldBlock`.
pub(super) struct Stdout;

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        blocking(|| io::stdout().write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        blocking(|| io::stdout().flush())
    }
}

/// Writes and flushes a line.
pub(super) fn print(line: &str) -> io::Result<()> {
    Stdout.write_all(format!("{line}\n").as_bytes())?;
    Stdout.flush()
}

fn blocking<T>(operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
    loop {
        match operation() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(RETRY_DELAY),
            result => return result,
        }
    }
}
