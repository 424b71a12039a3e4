//! Logging to stderr. The node records a timestamp and the container for each line, so lines need not include them.

use core::fmt;

/// Severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Normal operation.
    Info,
    /// An unexpected condition that the program can continue from.
    Warn,
    /// A failure.
    Error,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Level::Info => "INFO",
            Level::Warn => "WARN",
            Level::Error => "ERROR",
        }
    }
}

/// Writes one line to stderr. It uses a single write, so that lines from concurrent writers do not interleave.
pub fn line(level: Level, message: fmt::Arguments<'_>) {
    crate::sys::system::log(format_args!("{:<5} {message}\n", level.name()));
}

/// Logs a line at the info level. Accepts the same arguments as `format!`.
#[macro_export]
macro_rules! info {
    ($($message:tt)*) => { $crate::log::line($crate::log::Level::Info, format_args!($($message)*)) };
}

/// Logs a line at the warn level. Accepts the same arguments as `format!`.
#[macro_export]
macro_rules! warn {
    ($($message:tt)*) => { $crate::log::line($crate::log::Level::Warn, format_args!($($message)*)) };
}

/// Logs a line at the error level. Accepts the same arguments as `format!`.
#[macro_export]
macro_rules! error {
    ($($message:tt)*) => { $crate::log::line($crate::log::Level::Error, format_args!($($message)*)) };
}
