//! A JSON parser that tracks line numbers and, like kubectl, accepts concatenated objects.
//!
//! The YAML parser accepts most JSON, but not concatenated objects or all escapes, and it is slower on long lines.

use serde::de::DeserializeOwned;

use crate::tree::{Entry, MAX_DEPTH, MAX_VALUES, Node, Value};

/// Parses concatenated JSON values. Returns `None` if the text is not JSON, for example flow-style YAML.
pub(crate) fn documents(text: &str) -> Option<Vec<(usize, Node)>> {
    documents_at(text, 1)
}

/// Like [`documents`], for a text that starts on the given line of a file.
pub(crate) fn documents_at(text: &str, line: usize) -> Option<Vec<(usize, Node)>> {
    let mut scanner = Scanner { text, offset: 0, line, values: 0 };
    let mut documents = Vec::new();
    while scanner.peek().is_some() {
        let node = scanner.value(0)?;
        documents.push((documents.len() + 1, node));
    }
    Some(documents)
}

/// Returns the text after a leading JSON value.
pub(crate) fn after_value(text: &str) -> Option<&str> {
    let mut scanner = Scanner { text, offset: 0, line: 1, values: 0 };
    scanner.value(0)?;
    text.get(scanner.offset..)
}

struct Scanner<'a> {
    text: &'a str,
    offset: usize,
    line: usize,
    /// Number of values parsed so far, limited to `MAX_VALUES`.
    values: usize,
}

impl<'a> Scanner<'a> {
    /// Skips whitespace and returns the next byte without consuming it.
    fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = *self.text.as_bytes().get(self.offset)?;
            match byte {
                b'\n' => self.line += 1,
                b' ' | b'\t' | b'\r' => {}
                _ => return Some(byte),
            }
            self.offset += 1;
        }
    }

    fn take(&mut self, expected: u8) -> Option<()> {
        (self.peek()? == expected).then(|| self.offset += 1)
    }

    fn value(&mut self, depth: usize) -> Option<Node> {
        self.values += 1;
        // If a limit is exceeded, fall back to the YAML parser, which reports the error.
        if depth > MAX_DEPTH || self.values > MAX_VALUES {
            return None;
        }
        let first = self.peek()?;
        let line = self.line;
        let value = match first {
            b'{' => Value::Map(self.map(depth)?),
            b'[' => Value::List(self.list(depth)?),
            b'"' => Value::Str(self.string()?),
            _ => self.word()?,
        };
        Some(Node { line, value })
    }

    fn list(&mut self, depth: usize) -> Option<Vec<Node>> {
        self.take(b'[')?;
        let mut items = Vec::new();
        if self.take(b']').is_some() {
            return Some(items);
        }
        loop {
            items.push(self.value(depth + 1)?);
            if self.take(b',').is_none() {
                return self.take(b']').map(|()| items);
            }
        }
    }

    fn map(&mut self, depth: usize) -> Option<Vec<Entry>> {
        self.take(b'{')?;
        let mut entries = Vec::new();
        if self.take(b'}').is_some() {
            return Some(entries);
        }
        loop {
            self.peek()?;
            let line = self.line;
            let key = self.string()?;
            self.take(b':')?;
            entries.push(Entry { key, line, value: self.value(depth + 1)? });
            if self.take(b',').is_none() {
                return self.take(b'}').map(|()| entries);
            }
        }
    }

    fn string(&mut self) -> Option<String> {
        self.take(b'"')?;
        let start = self.offset - 1;
        loop {
            match *self.text.as_bytes().get(self.offset)? {
                b'"' => break,
                b'\\' => self.offset += 2,
                _ => self.offset += 1,
            }
        }
        self.offset += 1;
        let token = self.text.get(start..self.offset)?;
        parsed(token).or_else(|| with_unpaired_surrogates(token))
    }

    fn word(&mut self) -> Option<Value> {
        let rest = &self.text.as_bytes()[self.offset..];
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
        let length = rest.iter().take_while(|byte| is_part(byte)).count();
        let word = self.text.get(self.offset..self.offset + length)?;
        self.offset += length;
        match word {
            "null" => Some(Value::Null),
            "true" => Some(Value::Bool(true)),
            "false" => Some(Value::Bool(false)),
            _ => parsed(word).map(Value::Int).or_else(|| parsed(word).map(Value::Float)),
        }
    }
}

/// Parses a string or number token with `serde_json`.
fn parsed<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_str(text).ok()
}

/// Parses a string token in which escapes denote unpaired surrogates. As in Go, they become U+FFFD.
fn with_unpaired_surrogates(token: &str) -> Option<String> {
    let mut rest = token.get(1..token.len() - 1).filter(|text| text.bytes().all(|byte| byte >= b' '))?;
    let mut units = Vec::new();
    while let Some((text, escape)) = rest.split_once('\\') {
        units.extend(text.encode_utf16());
        let (escape, after) = escape.split_at_checked(if escape.starts_with('u') { 5 } else { 1 })?;
        match escape.strip_prefix('u').filter(|hex| hex.bytes().all(|byte| byte.is_ascii_hexdigit())) {
            Some(hex) => units.push(u16::from_str_radix(hex, 16).ok()?),
            None => units.extend(parsed::<String>(&format!("\"\\{escape}\""))?.encode_utf16()),
        }
        rest = after;
    }
    units.extend(rest.encode_utf16());
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concatenated_objects_keep_line_numbers() {
        let documents = documents("{\"a\": [1, -2.5,\n null],\n \"b\": \"\\ud83d\\ude00\"}\n{}").unwrap();
        assert_eq!(documents.len(), 2);
        let (_, first) = &documents[0];
        assert_eq!(first.text("b"), Some("😀"));
        assert_eq!((first.line_of("a"), first.line_of("a[2]"), first.line_of("b")), (1, 2, 3));
        assert_eq!(documents[1].1.line, 4);
    }

    #[test]
    fn invalid_json_is_left_to_yaml_parser() {
        for text in ["{a: 1}", "{\"a\": 1,}", "[1", "a: 1", "\"a", "\"\\", "{\"a\" 1}", "01", "1 2 x", "{\"a\": é}"] {
            assert!(documents(text).is_none(), "{text}");
        }
        assert!(documents(&"[".repeat(100_000)).is_none());
    }
}
