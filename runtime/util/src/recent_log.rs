//! The end of this process's own log, which a cluster's administrator can read through the node.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

/// Maximum number of bytes that are kept.
const MAX_BYTES: usize = 64 << 10;

static RECENT: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());

/// Appends text, and drops the oldest lines that no longer fit.
pub fn append(text: &[u8]) {
    let text = &text[text.len().saturating_sub(MAX_BYTES)..];
    let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);

    while recent.len() + text.len() > MAX_BYTES {
        let line = recent.iter().position(|byte| *byte == b'\n').map_or(recent.len(), |end| end + 1);
        recent.drain(..line);
    }
    recent.extend(text);
}

/// Returns the lines that are kept.
pub fn text() -> String {
    let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    String::from_utf8_lossy(recent.make_contiguous()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_whole_lines_are_kept() {
        (0..10_000).for_each(|number| append(format!("line {number}\n").as_bytes()));
        let kept = text();
        assert!(kept.len() <= MAX_BYTES && kept.starts_with("line ") && kept.ends_with("line 9999\n"));
    }
}
