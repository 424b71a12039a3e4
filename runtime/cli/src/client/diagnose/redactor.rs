//! Removes credentials from text: known values, and those that have a recognizable form.

use std::collections::{HashMap, HashSet};

use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, Engine as _};
use serde_json::Value;

use super::forms::recognize;
use crate::client::query::encoded;

/// The text that replaces a removed value.
pub(super) const REDACTED: &str = "[redacted]";
/// Minimum length of a known value. A shorter one would match ordinary text everywhere.
const MIN_VALUE_LENGTH: usize = 4;
/// Minimum length of a part of a known value, such as a string in JSON.
const MIN_PART_LENGTH: usize = 8;
/// Minimum length of a word of letters and digits that counts as a generated key.
const MIN_RANDOM_LENGTH: usize = 16;

/// A set of values to remove.
#[derive(Default)]
pub(super) struct Redactor {
    /// The values by their first bytes, so that one pass over a text finds all of them.
    values: HashMap<Vec<u8>, Vec<String>>,
    /// The words that are not removed even if a value equals them.
    public: HashSet<String>,
}

impl Redactor {
    /// Creates a set that keeps the given words. Removing a name that the archive shows elsewhere would hide nothing.
    pub(super) fn keeping<'a>(words: impl Iterator<Item = &'a str>) -> Self {
        Self { public: words.chain(["true", "false"]).map(str::to_owned).collect(), ..Self::default() }
    }

    /// Adds the value of a Secret, also in the encodings that HTTP clients use.
    pub(super) fn add_secret(&mut self, value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        self.add(&text);
        self.insert(&encoded(text.trim()));
        self.insert(&BASE64_STANDARD.encode(value));
        // In a longer text such as `user:password`, the value has one of three alignments. Each whole group of three
        // bytes is encoded independently of its neighbours.
        for aligned in (0..3).filter_map(|skipped| value.trim_ascii().get(skipped..)) {
            let groups = BASE64_STANDARD_NO_PAD.encode(&aligned[..aligned.len() / 3 * 3]);
            if groups.len() >= MIN_PART_LENGTH {
                self.insert(&groups);
            }
        }
    }

    /// Adds a value, and its lines, assigned values and JSON strings, because a program may print only those.
    pub(super) fn add(&mut self, value: &str) {
        let assigned = value.lines().filter_map(|line| Some(line.split_once(['=', ':'])?.1));
        for part in value.lines().chain(assigned.filter(|part| part.trim().len() >= MIN_PART_LENGTH)) {
            self.insert(part.trim_matches([' ', '\t', '"', '\'', ',']));
        }
        self.insert(value.trim());
        // This is the form of the value in a structured log.
        let quoted = Value::from(value.trim()).to_string();
        self.insert(&quoted[1..quoted.len() - 1]);
        self.add_strings(&serde_json::from_str(value).unwrap_or_default());
        self.add_recognized(value);
    }

    fn add_strings(&mut self, value: &Value) {
        match value {
            Value::String(text) if text.len() >= MIN_PART_LENGTH => self.add(text),
            Value::Array(items) => items.iter().for_each(|item| self.add_strings(item)),
            Value::Object(fields) => {
                fields.values().for_each(|field| self.add_strings(field));
                // A Docker configuration has `user:password` in base64.
                let auth = fields.iter().find(|(key, _)| key.eq_ignore_ascii_case("auth"));
                let auth = auth.and_then(|(_, auth)| auth.as_str()).unwrap_or_default();
                let login = BASE64_STANDARD_NO_PAD.decode(auth.replace(['=', '\r', '\n'], "")).ok();
                if let Some((_, password)) = String::from_utf8_lossy(&login.unwrap_or_default()).split_once(':') {
                    self.insert(password);
                }
            }
            _ => {}
        }
    }

    /// Adds the parts of a text that have the form of a credential or of a generated key.
    pub(super) fn add_recognized(&mut self, text: &str) {
        for range in recognize(text) {
            self.insert(&text[range]);
        }
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"+-_".contains(letter));
        for word in words.filter(|word| word.len() >= MIN_RANDOM_LENGTH) {
            if word.bytes().filter(u8::is_ascii_digit).count() >= 2 {
                self.insert(word);
            }
        }
    }

    /// Adds exactly this text, unless it is short or public.
    pub(super) fn insert(&mut self, value: &str) {
        if self.public.contains(value) {
            return;
        }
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
        let file = "first line\r\npin = \"12345678\"\nurl=mqtt://ada:p4ss@broker\npassword: tiny\n9876";
        assert_eq!(redacted(&[file], "1 first line 2 12345678 3 ada:p4ss 4 tiny 5 9876"), "1 # 2 # 3 # 4 # 5 #");
    }

    #[test]
    fn values_in_json_are_removed() {
        let file = r#"{"db": {"login": "12345678", "hosts": ["a"]}}"#;
        assert_eq!(redacted(&[file], "using 12345678"), "using #");
        assert_eq!(redacted(&[r#"a"b\c"#], r#"{"sent": "a\"b\\c"}"#), r##"{"sent": "#"}"##);
    }

    #[test]
    fn encoded_secret_is_removed() {
        let mut redactor = Redactor::default();
        redactor.add_secret(b"open sesame/123\n");
        redactor.add_secret(br#"{"auths": {"registry": {"auth": "YWRhOnA0c3M="}}}"#);
        assert_eq!(redactor.redact("open%20sesame%2F123 p4ss"), "[redacted] [redacted]");
        for user in ["a", "ad", "ada"] {
            let text = redactor.redact(&BASE64_STANDARD.encode(format!("{user}:open sesame/123")));
            assert!(text.contains(REDACTED) && text.len() <= REDACTED.len() + 12, "{text}");
        }
    }

    #[test]
    fn public_words_are_kept() {
        let mut redactor = Redactor::keeping(["postgres"].into_iter());
        ["postgres", "true", "postgres-1"].iter().for_each(|value| redactor.add_secret(value.as_bytes()));
        assert_eq!(redactor.redact("postgres true postgres-1 pw=postgres"), "postgres true [redacted] pw=[redacted]");
    }

    #[test]
    fn random_words_of_settings_are_removed() {
        let mut redactor = Redactor::default();
        redactor.add_recognized("meter -k 4f9a0c77d1e2b3a4 /var/lib/readings-of-the-day");
        assert_eq!(redactor.redact("4f9a0c77d1e2b3a4 readings-of-the-day"), "[redacted] readings-of-the-day");
    }
}
