//! Parses JSON that may be nested more deeply than `serde_json` accepts.
//!
//! Only free-form fields such as `fieldsV1` can be that deep, and Husk does not act on their content. Dropping their
//! innermost levels keeps the object usable, and with it every list that contains the object.

use serde_json::Value;

/// Maximum number of nested maps and lists that `serde_json` parses.
pub const MAX_READABLE_DEPTH: usize = 127;
/// Number of levels that remain of a deeper document. It leaves room for lists and derived objects around it.
pub const KEPT_DEPTH: usize = 100;

/// Parses JSON. If it is deeper than [`MAX_READABLE_DEPTH`], the maps and lists at [`KEPT_DEPTH`] become empty.
pub fn parse(text: &[u8]) -> serde_json::Result<Value> {
    serde_json::from_slice(text).or_else(|error| serde_json::from_slice(&truncated(text)).map_err(|_| error))
}

fn truncated(text: &[u8]) -> Vec<u8> {
    let mut kept = Vec::new();
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut is_escaped = false;
    for &byte in text {
        let before = depth;
        match byte {
            _ if is_escaped => is_escaped = false,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => is_escaped = byte == b'\\',
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if before.min(depth) < KEPT_DEPTH {
            kept.push(byte);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(levels: usize) -> Value {
        (1..levels).fold(json!({}), |inner, _| json!({"a\"{[\\": inner, "z": "]"}))
    }

    #[test]
    fn only_unreadable_depths_are_truncated() {
        for (written, read) in [(MAX_READABLE_DEPTH, MAX_READABLE_DEPTH), (MAX_READABLE_DEPTH + 1, KEPT_DEPTH)] {
            assert_eq!(parse(nested(written).to_string().as_bytes()).expect("JSON"), nested(read));
        }
    }

    #[test]
    fn malformed_text_is_rejected() {
        for text in ["", "]]", "{\"a", &"[".repeat(100_000)] {
            assert!(parse(text.as_bytes()).is_err());
        }
    }
}
