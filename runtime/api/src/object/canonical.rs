//! Recognizes JSON that can be served as it is, without building a tree.
//!
//! The check may reject valid JSON, which the caller then parses and encodes again. It never accepts text that
//! `serde_json` rejects, because one such object would make every list that contains it unreadable.

use serde_json::Value;

/// Maximum number of digits of an integer that certainly fits into 64 bits.
const MAX_PLAIN_DIGITS: usize = 18;

/// Returns whether the text is compact JSON with sorted keys, and with at most `max_depth` nested maps and lists.
pub(super) fn is_canonical(json: &[u8], max_depth: usize) -> bool {
    str::from_utf8(json).is_ok() && skip_value(json, max_depth).is_some_and(<[u8]>::is_empty)
}

/// Returns the text after the first value, or `None` if that value is not canonical.
fn skip_value(json: &[u8], levels: usize) -> Option<&[u8]> {
    match json {
        [b'"', rest @ ..] => split_string(rest).map(|(_, rest)| rest),
        [b'{' | b'[', ..] if levels == 0 => None,
        [b'{', b'}', rest @ ..] | [b'[', b']', rest @ ..] => Some(rest),
        [b'{', rest @ ..] => skip_members(rest, levels - 1),
        [b'[', rest @ ..] => skip_items(rest, levels - 1),
        [b't', ..] => json.strip_prefix(b"true"),
        [b'f', ..] => json.strip_prefix(b"false"),
        [b'n', ..] => json.strip_prefix(b"null"),
        _ => skip_number(json),
    }
}

fn skip_members(mut json: &[u8], levels: usize) -> Option<&[u8]> {
    let mut previous = None;
    loop {
        let [b'"', rest @ ..] = json else { return None };
        let (key, [b':', rest @ ..]) = split_string(rest)? else { return None };
        if previous.replace(key).is_some_and(|previous| !precedes(previous, key)) {
            return None;
        }

        match skip_value(rest, levels)? {
            [b',', rest @ ..] => json = rest,
            [b'}', rest @ ..] => return Some(rest),
            _ => return None,
        }
    }
}

/// Compares two encoded keys. An escaped quote, which is common in `managedFields`, is sorted as a quote.
fn precedes(first: &[u8], second: &[u8]) -> bool {
    let common = first.iter().zip(second).take_while(|(first, second)| first == second).count();
    let next = |key: &[u8]| match &key[common..] {
        [b'\\', b'"', ..] => Some(b'"'),
        rest => rest.first().copied(),
    };
    next(first) < next(second)
}

fn skip_items(mut json: &[u8], levels: usize) -> Option<&[u8]> {
    loop {
        match skip_value(json, levels)? {
            [b',', rest @ ..] => json = rest,
            [b']', rest @ ..] => return Some(rest),
            _ => return None,
        }
    }
}

/// Splits the text after an opening quote at the closing one.
fn split_string(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut at = 0;
    while at < json.len() {
        at += match json[at] {
            b'"' => return Some((&json[..at], &json[at + 1..])),
            b'\\' => match json[at + 1..] {
                [b'"' | b'\\' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 2,
                [b'u', b'0', b'0', b'0' | b'1', b'0'..=b'9' | b'a'..=b'f', ..] => 6,
                _ => return None,
            },
            0..0x20 => return None,
            _ => 1,
        };
    }
    None
}

fn skip_number(json: &[u8]) -> Option<&[u8]> {
    let length = json.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e')).count();
    let (number, rest) = json.split_at(length);

    let is_plain = matches!(number, [b'0'] | [b'1'..=b'9', ..])
        && length <= MAX_PLAIN_DIGITS
        && number.iter().all(u8::is_ascii_digit);
    (is_plain || serde_json::from_slice::<Value>(number).is_ok()).then_some(rest)
}
