//! Decoding of the character encodings in which editors and shells save files.

use std::borrow::Cow;

use husk_text::text::{self, NotText};

/// Reason why [`decode_text`] rejected a file. The message continues a sentence that starts with the file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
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
    text::decode(bytes).map_err(|error| match error {
        NotText::Utf32 => EncodingError::Utf32,
        NotText::Binary => EncodingError::Binary,
    })
}
