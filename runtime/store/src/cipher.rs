//! The device key, and the encrypted encoding of an object.
//!
//! An encrypted object consists of the byte 2, a random nonce of 12 bytes, and the object's plain encoding encrypted
//! with ChaCha20-Poly1305 (RFC 8439). The associated data is the object's key, so a value is valid only under its own
//! name.

use std::{fmt, io};

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::key::ObjectKey;
use crate::object::Object;

/// Format version of an encrypted object.
pub(crate) const ENCRYPTED_VERSION: u8 = 2;

/// Length of a key in bytes.
const KEY_LEN: usize = 32;

/// A key that encrypts objects.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct DeviceKey([u8; KEY_LEN]);

impl DeviceKey {
    /// Returns the contents of a key file with one new key.
    pub(crate) fn generate_file() -> io::Result<String> {
        Ok(husk_util::hex(&random::<KEY_LEN>()?) + "\n")
    }

    /// Parses a key file, which has one key in hexadecimal per line. The result is not empty.
    pub(crate) fn parse_file(text: &str) -> io::Result<Vec<Self>> {
        let keys: Option<Vec<Self>> = text.split_whitespace().map(Self::parse).collect();
        let invalid = || io::Error::other("expected lines of 64 hexadecimal digits");
        keys.filter(|keys| !keys.is_empty()).ok_or_else(invalid)
    }

    fn parse(digits: &str) -> Option<Self> {
        if digits.len() != 2 * KEY_LEN || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }
        let mut key = [0; KEY_LEN];
        for (n, byte) in key.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&digits[2 * n..2 * n + 2], 16).ok()?;
        }
        Some(Self(key))
    }

    /// Returns the encrypted encoding of an object.
    pub(crate) fn encrypt(&self, object: &Object) -> io::Result<Vec<u8>> {
        self.encrypt_in_place(&object.key, object.to_bytes())
    }

    /// Turns the plain encoding of an object into the encrypted one.
    pub(crate) fn encrypt_in_place(&self, key: &ObjectKey, mut bytes: Vec<u8>) -> io::Result<Vec<u8>> {
        let nonce = random::<NONCE_LEN>()?;
        let associated = Aad::from(key.to_bytes());
        bytes.reserve_exact(1 + NONCE_LEN + CHACHA20_POLY1305.tag_len());
        self.cipher()
            .and_then(|cipher| {
                cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), associated, &mut bytes)
            })
            .map_err(|Unspecified| io::Error::other(format!("cannot encrypt {key}")))?;

        bytes.splice(..0, [&[ENCRYPTED_VERSION][..], &nonce[..]].concat());
        Ok(bytes)
    }

    /// Decodes an encrypted object. Returns `None` if it was encrypted with another key, or has been changed.
    pub(crate) fn decrypt(&self, key: &ObjectKey, stored: &[u8]) -> Option<Object> {
        self.decrypt_in_place(key, stored.to_vec())
    }

    /// Like [`decrypt`](Self::decrypt), with one copy less.
    pub(crate) fn decrypt_in_place(&self, key: &ObjectKey, mut stored: Vec<u8>) -> Option<Object> {
        let nonce = Nonce::assume_unique_for_key(*stored.strip_prefix(&[ENCRYPTED_VERSION])?.first_chunk()?);
        let encrypted = &mut stored[1 + NONCE_LEN..];
        let plain = self.cipher().ok()?.open_in_place(nonce, Aad::from(key.to_bytes()), encrypted).ok()?;
        Object::from_bytes(key.clone(), plain)
    }

    fn cipher(&self) -> Result<LessSafeKey, Unspecified> {
        UnboundKey::new(&CHACHA20_POLY1305, &self.0).map(LessSafeKey::new)
    }
}

impl fmt::Debug for DeviceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeviceKey").finish_non_exhaustive()
    }
}

pub(crate) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|Unspecified| io::Error::other("the kernel provides no random numbers"))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_key() -> DeviceKey {
        DeviceKey::parse_file(&DeviceKey::generate_file().expect("random")).expect("valid").remove(0)
    }

    #[test]
    fn decryption_needs_the_same_key_name_and_bytes() {
        let (key, name) = (new_key(), ObjectKey::new("secrets", "default", "db"));
        let object = Object { key: name.clone(), uid: "u".into(), version: 7, body: b"{}"[..].into(), status: None };
        let stored = key.encrypt(&object).expect("encrypted");
        assert_eq!(key.decrypt(&name, &stored).as_ref(), Some(&object));
        assert_ne!(key.encrypt(&object).expect("encrypted"), stored, "each write has its own nonce");
        assert_eq!(new_key().decrypt(&name, &stored), None);
        assert_eq!(key.decrypt(&ObjectKey::new("secrets", "other", "db"), &stored), None);
        for n in 0..stored.len() {
            let mut changed = stored.clone();
            changed[n] ^= 1;
            assert_eq!((key.decrypt(&name, &changed), key.decrypt(&name, &stored[..n])), (None, None));
        }
    }

    #[test]
    fn invalid_key_files_are_rejected() {
        for text in [String::new(), "ab".repeat(31), "+1".repeat(32), "é".repeat(32), "ab".repeat(32) + "\nx"] {
            assert!(DeviceKey::parse_file(&text).is_err(), "{text:?}");
        }
        assert_eq!(DeviceKey::parse_file(&("aB".repeat(32) + "\r\n\n").repeat(2)).expect("valid").len(), 2);
    }
}
