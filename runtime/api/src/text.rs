//! Decoding of the character encodings in which editors and shells save files.

use std::borrow::Cow;

/// Reason why [`decode_text`] rejected a file. The message continues a sentence that starts with the file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodingError {
    /// The file is UTF-32, which kubectl rejects too.
    #[error("is encoded as UTF-32: save it as UTF-8")]
    Utf32,
    /// The file has both control characters and bytes that are not UTF-8.
    #[error("is not text: it contains binary data; use a YAML or JSON file")]
    Binary,
}

/// Decodes a YAML or JSON file that is UTF-8 or UTF-16.
///
/// As in kubectl, undecodable bytes become U+FFFD, so a comment may use an encoding such as Latin-1. The readers of this
/// crate warn if that character is part of a value.
///
/// # Errors
/// Returns an error if the file is UTF-32 or is not text.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    // Without a byte order mark, the zero bytes of the leading ASCII characters identify the encoding.
    let (units, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(EncodingError::Utf32),
        [0xff, 0xfe, units @ ..] => (units, u16::from_le_bytes),
        [0xfe, 0xff, units @ ..] => (units, u16::from_be_bytes),
        [b'\t'..=b'~', 0, 1..=0xff, 0, ..] => (bytes, u16::from_le_bytes),
        [0, b'\t'..=b'~', 0, 1..=0xff, ..] => (bytes, u16::from_be_bytes),
        _ => {
            return match String::from_utf8_lossy(bytes) {
                Cow::Owned(_) if bytes.iter().any(|byte| *byte < b'\t') => Err(EncodingError::Binary),
                text => Ok(text),
            };
        }
    };
    let (pairs, odd_byte) = units.as_chunks();
    let chars =
        char::decode_utf16(pairs.iter().copied().map(unit)).map(Result::ok).chain(odd_byte.iter().map(|_| None));
    Ok(chars.map(|char| char.unwrap_or(char::REPLACEMENT_CHARACTER)).collect())
}
