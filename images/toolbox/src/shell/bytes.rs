//! Conversion between bytes and the shell's text.
//!
//! Variables are strings. So that `while read line; do echo "$line"; done` does not damage a Latin-1 file, each byte
//! that is not valid UTF-8 is stored as a private-use character and converted back on output. The node gives a
//! component the same characters in file names.

use std::ffi::OsStr;
use std::path::PathBuf;

/// The byte `b` is stored as the character `ESCAPES + b`.
const ESCAPES: u32 = 0x10_fe00;

/// Converts bytes to text. Drops null bytes, as other shells do.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.extend(chunk.valid().split('\0'));
        text.extend(chunk.invalid().iter().filter_map(|byte| char::from_u32(ESCAPES + u32::from(*byte))));
    }
    text
}

/// Returns whether the text contains a byte that is not valid UTF-8.
pub(super) fn has_escapes(text: &str) -> bool {
    text.chars().any(|letter| escaped_byte(letter).is_some())
}

/// Reverses [`decode`] in the output of a command.
pub(crate) fn encode(output: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(output.len());
    for chunk in output.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match escaped_byte(letter) {
                Some(byte) => bytes.push(byte),
                None => bytes.extend(letter.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        bytes.extend(chunk.invalid());
    }
    bytes
}

/// Converts the name of a file to text.
pub(crate) fn from_path(path: impl AsRef<OsStr>) -> String {
    decode(path.as_ref().as_encoded_bytes())
}

/// Reverses [`from_path`]. The paths of a component must remain UTF-8.
pub(crate) fn to_path(path: impl Into<PathBuf>) -> PathBuf {
    let path = path.into();
    if cfg!(target_env = "p2") {
        return path;
    }

    let bytes = encode(path.as_os_str().as_encoded_bytes());
    // SAFETY: On Unix and WASI, every sequence of bytes is a valid OS string.
    unsafe { OsStr::from_encoded_bytes_unchecked(&bytes) }.into()
}

fn escaped_byte(letter: char) -> Option<u8> {
    u8::try_from(u32::from(letter).checked_sub(ESCAPES)?).ok().filter(|byte| !byte.is_ascii())
}
