//! Time, logging and environment for targets with `std`.

use std::fmt;
use std::io::Write as _;
use std::sync::OnceLock;
use std::time::{Duration, Instant, UNIX_EPOCH};

pub(crate) use std::thread::sleep;

pub(crate) fn now() -> Duration {
    static FIRST: OnceLock<Instant> = OnceLock::new();
    FIRST.get_or_init(Instant::now).elapsed()
}

pub(crate) fn since_epoch() -> Option<Duration> {
    UNIX_EPOCH.elapsed().ok()
}

pub(crate) fn log(line: fmt::Arguments<'_>) {
    // A closed stderr must not make the program fail.
    let _ = std::io::stderr().write_all(line.to_string().as_bytes());
}

pub(crate) fn args() -> Vec<String> {
    std::env::args().collect()
}

pub(crate) fn var(name: &str) -> Option<String> {
    std::env::var(name).ok()
}
