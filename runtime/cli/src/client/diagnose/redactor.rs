//! Removes credentials from text: known values, and those that have a recognizable form.

use std::collections::HashMap;
use std::ops::Range;

/// The text that replaces a removed value.
pub(super) const REDACTED: &str = "[redacted]";
/// Minimum length of a known value. A shorter one would match ordinary text everywhere.
const MIN_VALUE_LENGTH: usize = 4;
/// Minimum length of a part of a known value, such as one of its lines.
const MIN_PART_LENGTH: usize = 8;
/// The endings of names that introduce a credential, in lower case.
const SENSITIVE_NAMES: &[&str] = &[
    "auth",
    "authorization",
    "cookie",
    "credential",
    "credentials",
    "key",
    "pass",
    "passphrase",
    "passwd",
    "password",
    "psk",
    "pwd",
    "secret",
    "token",
];

/// A set of values to remove.
#[derive(Default)]
pub(super) struct Redactor {
    /// The values by their first bytes, so that one pass over a text finds all of them.
    values: HashMap<Vec<u8>, Vec<String>>,
}

impl Redactor {
    /// Adds a value, and its lines and assigned values, because a program may print only those.
    pub(super) fn add(&mut self, value: &str) {
        let assigned = value.lines().filter_map(|line| Some(line.split_once(['=', ':'])?.1));
        let parts = value.lines().chain(assigned).map(|part| part.trim_matches([' ', '\t', '"', '\'', ',']));
        for part in parts.filter(|part| part.len() >= MIN_PART_LENGTH) {
            self.insert(part);
        }
        self.insert(value.trim());
        self.add_recognized(value);
    }

    /// Adds the parts of a text that have the form of a credential.
    pub(super) fn add_recognized(&mut self, text: &str) {
        for range in recognize(text) {
            self.insert(&text[range]);
        }
    }

    fn insert(&mut self, value: &str) {
        let Some(start) = value.as_bytes().get(..MIN_VALUE_LENGTH) else { return };
        let known = self.values.entry(start.to_vec()).or_default();
        if !known.iter().any(|known| known == value) {
            known.push(value.to_owned());
        }
    }

    /// Returns the text with [`REDACTED`] in place of each credential.
    pub(super) fn redact(&self, text: &str) -> String {
        let mut ranges = recognize(text);
        for (at, start) in text.as_bytes().windows(MIN_VALUE_LENGTH).enumerate() {
            let candidates = self.values.get(start).into_iter().flatten();
            let found = candidates.filter(|value| text.as_bytes()[at..].starts_with(value.as_bytes()));
            ranges.extend(found.map(|value| at..at + value.len()));
        }
        ranges.sort_unstable_by_key(|range| range.start);
        let (mut result, mut copied) = (String::new(), 0);
        for range in ranges {
            if range.start >= copied {
                result.extend([&text[copied..range.start], REDACTED]);
            }
            copied = copied.max(range.end);
        }
        result + &text[copied..]
    }
}

/// Returns whether the name of a variable or a key suggests that its value is a credential.
pub(super) fn is_sensitive(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SENSITIVE_NAMES.iter().any(|part| name.contains(part))
}

/// Returns the non-empty ranges that have the form of a credential.
fn recognize(text: &str) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = private_keys(text).chain(url_credentials(text)).collect();
    let is_in_word = |letter: char| letter.is_ascii_alphanumeric() || "_-.".contains(letter);
    let mut end = 0;
    while let Some(offset) = text[end..].find(is_in_word) {
        let start = end + offset;
        end = find_from(text, start, |letter| !is_in_word(letter));
        let word = text[start..end].trim_end_matches('.');
        if is_token(word) {
            ranges.push(start..start + word.len());
        } else if let Some(value) = value_after(text, &word.to_ascii_lowercase(), end) {
            end = value.end;
            ranges.push(value);
        }
    }
    ranges.retain(|range| range.start < range.end);
    ranges
}

/// Returns whether a word is a JSON Web Token or a Kubernetes bootstrap token.
fn is_token(word: &str) -> bool {
    let is_random = |part: &str, length| {
        part.len() == length && part.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    let Some((first, rest)) = word.split_once('.') else { return false };
    (first.starts_with("eyJ") && rest.contains('.')) || (is_random(first, 6) && is_random(rest, 16))
}

/// Returns the value in `name=value`, `"name": "value"`, `--name value` or `Bearer value`, if the name is sensitive.
/// The name ends at `end`.
fn value_after(text: &str, name: &str, end: usize) -> Option<Range<usize>> {
    let is_scheme = name == "bearer";
    if !is_scheme && !SENSITIVE_NAMES.iter().any(|ending| name.ends_with(ending)) {
        return None;
    }
    let rest = match text[end..].trim_start_matches(['\\', '"', '\'', ' ']).strip_prefix(['=', ':']) {
        Some(rest) => rest,
        None if is_scheme || name.starts_with("--") => text[end..].strip_prefix(' ')?,
        None => return None,
    };
    let rest = rest.trim_start_matches([' ', '\t', '\\']);
    let start = text.len() - rest.len();
    Some(match rest.chars().next()? {
        quote @ ('"' | '\'') => {
            let mut previous = quote;
            let is_closing = |letter| std::mem::replace(&mut previous, letter) != '\\' && letter == quote;
            let line = &text[start + 1..find_from(text, start, |letter| letter == '\n')];
            start + 1..start + 1 + line.find(is_closing).unwrap_or(line.len())
        }
        // The values of these headers contain spaces.
        _ if name.ends_with("authorization") || name.ends_with("cookie") => {
            start..find_from(text, start, |letter| letter == '\n')
        }
        _ => start..find_from(text, start, char::is_whitespace),
    })
}

/// Returns the PEM blocks of private keys. One without an end extends to the end of the text.
fn private_keys(text: &str) -> impl Iterator<Item = Range<usize>> {
    const MARKER: &str = "PRIVATE KEY-----";
    let markers = text.match_indices(MARKER).map(|(at, _)| at);
    let is_begin = |at: &usize| text[..*at].rsplit("-----").next().is_some_and(|label| label.starts_with("BEGIN"));
    markers.filter(is_begin).map(|at| {
        let start = at + MARKER.len();
        start..text[start..].find("-----END").map_or(text.len(), |length| start + length)
    })
}

/// Returns the user information and the query of each URL.
fn url_credentials(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices("://").flat_map(|(at, separator)| {
        let start = at + separator.len();
        let end = find_from(text, start, |letter| letter.is_whitespace() || letter == '"');
        let (address, query) = text[start..end].split_once('?').unwrap_or((&text[start..end], ""));
        // A password may contain a slash, but the `@` of an image's digest is not part of one.
        let user = address.rfind('@').filter(|at| !address[*at..].starts_with("@sha256:"));
        [start..start + user.unwrap_or(0), end - query.len()..end]
    })
}

/// Returns the position of the first matching character at or after `start`, or the length of the text.
fn find_from(text: &str, start: usize, matches: impl FnMut(char) -> bool) -> usize {
    text[start..].find(matches).map_or(text.len(), |offset| start + offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redacted(values: &[&str], text: &str) -> String {
        let mut redactor = Redactor::default();
        values.iter().for_each(|value| redactor.add(value));
        redactor.redact(text).replace(REDACTED, "#")
    }

    #[test]
    fn known_values_are_removed() {
        assert_eq!(redacted(&["hunter2\n", "größe"], "a hunter2, ä größe"), "a #, ä #");
        assert_eq!(redacted(&["abcdef", "cdefgh", "bcde"], "abcdefgh!"), "#!", "overlapping values");
        assert_eq!(redacted(&["on", ""], "turned on"), "turned on", "too short");
    }

    #[test]
    fn parts_of_values_are_removed() {
        let file = "first line\r\npin = \"12345678\"\nurl=mqtt://ada:p4ss@broker\npassword: tiny";
        assert_eq!(redacted(&[file], "1 first line 2 12345678 3 ada:p4ss 4 tiny"), "1 # 2 # 3 # 4 #");
    }

    #[test]
    fn credentials_are_recognized() {
        for (text, expected) in [
            ("DB_PASSWORD=x1 user=ada", "DB_PASSWORD=# user=ada"),
            (r#"{"apiKey": "a \" b", "port": 1}"#, r##"{"apiKey": "#", "port": 1}"##),
            ("psk: 'two words'\nssid: shop", "psk: '#'\nssid: shop"),
            ("join --token abc --other x", "join --token # --other x"),
            ("Authorization: Basic YTpi\nHost: x", "Authorization: #\nHost: x"),
            ("sent Bearer é1 twice", "sent Bearer # twice"),
            ("got eyJhbGc.eyJzdWI.c2ln.", "got #."),
            ("with abcdef.0123456789abcdef", "with #"),
            ("via http://ada:a/b@c@proxy:3128/x", "via http://#@proxy:3128/x"),
            ("GET https://host/file?sig=1&e=2 failed", "GET https://host/file?# failed"),
            (
                "-----BEGIN EC PRIVATE KEY-----\nAAAA\n-----END EC PRIVATE KEY-----\nok",
                "-----BEGIN EC PRIVATE KEY-----#-----END EC PRIVATE KEY-----\nok",
            ),
            ("-----BEGIN PRIVATE KEY-----\nAAAA", "-----BEGIN PRIVATE KEY-----#"),
        ] {
            assert_eq!(redacted(&[], text), expected);
        }
    }

    #[test]
    fn ordinary_text_is_kept() {
        for text in ["secret \"db\" not found", "token:", "key=\"", "oci://host/app@sha256:00", "://", "é.ü 1.2.3"] {
            assert_eq!(redacted(&[], text), text);
        }
    }
}
