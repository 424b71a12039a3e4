//! File names that are not UTF-8, for components, whose paths are strings.
//!
//! Each byte `b` that is not part of a valid character appears as the private-use character U+10FE00 + `b`. Such a
//! character stands for its byte in a path. No escape yields an ASCII byte, so none can be a slash or a dot.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};

const ESCAPES: u32 = 0x10_fe00;

/// Converts a name or the target of a symlink to the string that a component receives.
pub(super) fn to_guest(name: &OsStr) -> String {
    let escape = |byte: u8| char::from_u32(ESCAPES + u32::from(byte));
    let mut text = String::with_capacity(name.len());
    for chunk in name.as_bytes().utf8_chunks() {
        for letter in chunk.valid().chars() {
            match escaped_byte(letter) {
                // A name that really has this character must differ from the one with the byte.
                Some(_) => text.extend(letter.encode_utf8(&mut [0; 4]).bytes().filter_map(escape)),
                None => text.push(letter),
            }
        }
        text.extend(chunk.invalid().iter().copied().filter_map(escape));
    }
    text
}

/// Reverses [`to_guest`].
pub(super) fn from_guest(path: String) -> OsString {
    if path.is_ascii() {
        return path.into();
    }

    let mut bytes = Vec::with_capacity(path.len());
    for letter in path.chars() {
        match escaped_byte(letter) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(letter.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    OsString::from_vec(bytes)
}

fn escaped_byte(letter: char) -> Option<u8> {
    u8::try_from(u32::from(letter).checked_sub(ESCAPES)?).ok().filter(|byte| !byte.is_ascii())
}
