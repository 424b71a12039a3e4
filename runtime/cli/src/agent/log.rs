//! The destination of the agent's log.

use std::io::{self, Write};

use husk_util::recent_log;

/// Writes to standard error, and keeps the end for the cluster's administrators.
pub(super) struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        recent_log::append(text);
        io::stderr().write_all(text).map(|()| text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
