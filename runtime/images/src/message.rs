//! Makes untrusted input fit for error messages, which end up in pod statuses, events and terminals.
//!
//! A message may name a file of an image or quote a registry's error, but never contains the content of a blob.

use std::io;

use serde_json::error::Category;

/// Maximum number of characters of untrusted text in a message.
const MAX_CHARS: usize = 200;

/// Shortens a name or a remote error message to one line of limited length, without control characters.
pub(crate) fn one_line(text: &str) -> String {
    let line: String = text.chars().take(MAX_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect();
    line.trim().to_owned()
}

/// Describes a JSON error by its position. The parser's own message quotes the offending value.
pub(crate) fn json_error(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let cause = match error.classify() {
        Category::Data if text.starts_with("missing field") => return text,
        Category::Data if text.contains("is not a valid digest") => "a digest that is not a valid SHA-256 digest",
        Category::Data => "a value of the wrong type",
        Category::Syntax | Category::Eof | Category::Io => return text,
    };
    format!("{cause} at line {} column {}", error.line(), error.column())
}

/// Replaces an error of the `tar` crate, which quotes the bytes of an invalid header. Other errors are unchanged.
pub(crate) fn tar_error(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::Other => io::Error::new(io::ErrorKind::InvalidData, "a tar header is corrupt or truncated"),
        _ => error,
    }
}
