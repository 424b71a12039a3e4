//! Navigation in encoded JSON without parsing it.

use std::sync::{Arc, OnceLock};

use super::json::{FromJson, Json, Source};

/// An encoded JSON document from which views borrow.
///
/// The bytes are not validated, so they must come from an encoder and not from a client. Malformed bytes or duplicate
/// keys cause no panic, but the values that are read from them are unspecified.
pub struct Encoded<'a> {
    bytes: Bytes<'a>,
    pub(super) unescaped: Unescaped,
}

enum Bytes<'a> {
    Borrowed(&'a [u8]),
    Shared(Arc<[u8]>),
}

/// The strings with escapes that have been read. Entries never move, so views can borrow them.
///
/// It is a binary tree in which the bits of a string's offset select the branches.
#[derive(Default)]
pub(super) struct Unescaped(pub(super) OnceLock<Box<Branch>>);

pub(super) struct Branch {
    offset: usize,
    text: Option<String>,
    children: [Unescaped; 2],
}

impl Unescaped {
    fn get(&self, offset: usize, token: &[u8]) -> Option<&str> {
        let decode =
            || Box::new(Branch { offset, text: serde_json::from_slice(token).ok(), children: Default::default() });

        let mut branch = self.0.get_or_init(decode);
        let mut bits = offset;
        while branch.offset != offset {
            branch = branch.children[bits & 1].0.get_or_init(decode);
            bits >>= 1;
        }
        branch.text.as_deref()
    }
}

impl<'a> Encoded<'a> {
    /// Borrows a document. Empty bytes read as null.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes: Bytes::Borrowed(bytes), unescaped: Unescaped::default() }
    }

    /// Shares the ownership of a document.
    pub fn shared(bytes: Arc<[u8]>) -> Self {
        Self { bytes: Bytes::Shared(bytes), unescaped: Unescaped::default() }
    }

    /// Returns the whole document.
    pub fn bytes(&self) -> &[u8] {
        match &self.bytes {
            Bytes::Borrowed(bytes) => bytes,
            Bytes::Shared(bytes) => bytes,
        }
    }

    /// Returns the document's value.
    pub fn json(&self) -> Json<'_> {
        self.at(self.token(0))
    }

    /// Returns the value that starts at an offset.
    pub fn at(&self, offset: usize) -> Json<'_> {
        Json(Source::Encoded(self, offset))
    }

    /// Returns a typed view of the document.
    pub fn view<'v, T: FromJson<'v>>(&'v self) -> T {
        self.json().view()
    }

    pub(super) fn byte(&self, offset: usize) -> Option<u8> {
        self.bytes().get(offset).copied()
    }

    /// Skips whitespace and separators, and returns the offset of the next token.
    pub(super) fn token(&self, mut offset: usize) -> usize {
        let bytes = self.bytes();
        while offset < bytes.len() && matches!(bytes[offset], b',' | b':' | ..=b' ') {
            offset += 1;
        }
        offset
    }

    /// Returns the bytes of the value at `start`.
    pub(super) fn value(&self, start: usize) -> &[u8] {
        let bytes = self.bytes().get(start..).unwrap_or_default();
        let mut depth = 0_usize;
        let mut end = 0;
        while end < bytes.len() {
            match bytes[end] {
                b',' | b'}' | b']' | ..=b' ' if depth == 0 => return &bytes[..end],
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                b'"' => end = closing_quote(bytes, end).0,
                _ => {}
            }
            end += 1;
        }
        bytes
    }

    /// Returns the string at `start`, and the offset after it.
    pub(super) fn string(&self, start: usize) -> Option<(&str, usize)> {
        let bytes = self.bytes();
        bytes.get(start).filter(|byte| **byte == b'"')?;
        let (end, has_escapes) = closing_quote(bytes, start);
        let token = bytes.get(start..end + 1)?;

        let text =
            if has_escapes { self.unescaped.get(start, token) } else { str::from_utf8(&bytes[start + 1..end]).ok() };
        Some((text?, end + 1))
    }

    /// Returns the value of a key in the map at `start`. It compares bytes, because every accessor calls it.
    pub(super) fn find(&self, start: usize, key: &str) -> Option<Json<'_>> {
        let bytes = self.bytes();
        bytes.get(start).filter(|byte| **byte == b'{')?;

        let mut offset = self.token(start + 1);
        while offset < bytes.len() && bytes[offset] == b'"' {
            let (end, has_escapes) = closing_quote(bytes, offset);
            let name = if has_escapes { self.string(offset)?.0.as_bytes() } else { &bytes[offset + 1..end] };
            let value = self.token(end + 1);
            if name == key.as_bytes() {
                return Some(self.at(value));
            }
            offset = self.token(value + self.value(value).len());
        }
        None
    }
}

/// Returns the offset of the quote that ends the string at `start`, and whether the string contains escapes.
fn closing_quote(bytes: &[u8], start: usize) -> (usize, bool) {
    let mut has_escapes = false;
    let mut end = start + 1;
    while end < bytes.len() && bytes[end] != b'"' {
        if bytes[end] == b'\\' {
            has_escapes = true;
            end += 1;
        }
        end += 1;
    }
    (end, has_escapes)
}
