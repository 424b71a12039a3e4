//! Init's messages and problems. Both signal that the state of the board may have changed, so nothing has to poll it.

use std::fmt::Display;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Mutex, PoisonError};

use super::stdio::err;

static PROBLEMS: Mutex<Vec<(&str, String)>> = Mutex::new(Vec::new());
static CHANGE: AtomicU8 = AtomicU8::new(0);

/// The strength of a sign that the state of the board has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The agent has logged a line.
    Possible = 1,
    /// Init has logged a line, or has changed the network.
    Likely = 2,
}

impl Change {
    pub(crate) fn signal(self) {
        CHANGE.fetch_max(self as u8, Ordering::Relaxed);
    }

    /// Returns the strongest sign since the last call.
    pub(crate) fn take() -> Option<Self> {
        match CHANGE.swap(0, Ordering::Relaxed) {
            0 => None,
            1 => Some(Self::Possible),
            _ => Some(Self::Likely),
        }
    }
}

/// Writes a line to the console and also to the journal, because the console may be unattended.
pub(crate) fn log(line: impl Display) {
    log_line(&line);
}

fn log_line(line: &dyn Display) {
    super::append("init", line);
    err(format_args!("init: {line}"));
    Change::Likely.signal();
}

/// Sets or clears the problems of one part of init, one per line, for the screen and `status.txt`.
pub(crate) fn problem(key: &'static str, text: Option<String>) {
    let mut problems = PROBLEMS.lock().unwrap_or_else(PoisonError::into_inner);
    problems.retain(|(other, _)| *other != key);
    problems.extend(text.map(|text| (key, text)));
    Change::Likely.signal();
}

/// Returns the problems of the data partition and of init.
pub(crate) fn problems() -> Vec<String> {
    let mut lines = Vec::from_iter(husk_node::host::storage::problem());
    for (_, text) in PROBLEMS.lock().unwrap_or_else(PoisonError::into_inner).iter() {
        text.lines().for_each(|line| lines.push(line.into()));
    }
    lines
}
