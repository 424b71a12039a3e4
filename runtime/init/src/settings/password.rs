//! The console's password, which is stored as `pbkdf2_sha256$ITERATIONS$SALT$BASE64`.
//!
//! It has a file of its own, because a system from before a rollback would reject a new field of `board.yaml`.

use std::num::NonZeroU32;

use husk_util::text::base64;
use ring::digest::SHA256_OUTPUT_LEN;
use ring::pbkdf2;

/// Name of the file, on the settings partition and on the data partition.
pub(crate) const FILE: &str = "console-password.txt";
const SCHEME: &str = "pbkdf2_sha256";
/// The cost of a new hash, which is OWASP's recommendation. `husk card build` uses the same.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("not zero");
const MIN_LENGTH: usize = 8;
/// Length of a key in Base64.
const KEY_LENGTH: usize = SHA256_OUTPUT_LEN.div_ceil(3) * 4;

/// The reason why a file sets no password. It never quotes the file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidPassword {
    #[error("the password must be one line of at least {MIN_LENGTH} characters of a US keyboard")]
    Unusable,
    #[error("the hash is incomplete; write the password instead")]
    DamagedHash,
}

/// The salted hash of a password.
pub(crate) struct Hash<'a> {
    iterations: NonZeroU32,
    salt: &'a str,
    key: &'a str,
}

impl<'a> Hash<'a> {
    /// Parses the content of a stored file.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (iterations, rest) = text.trim().strip_prefix(SCHEME)?.strip_prefix('$')?.split_once('$')?;
        let (salt, key) = rest.split_once('$').filter(|(_, key)| key.len() == KEY_LENGTH)?;
        Some(Self { iterations: iterations.parse().ok()?, salt, key })
    }

    /// Returns whether this is the hash of `password`. The time of the comparison reveals nothing without the salt.
    pub(crate) fn matches(&self, password: &str) -> bool {
        derive(password, self.salt, self.iterations) == self.key
    }
}

/// Returns the text to store for a file on the settings partition, which holds a password or its hash.
pub(crate) fn to_stored(text: &str) -> Result<String, InvalidPassword> {
    let text = text.trim();
    if text.starts_with(SCHEME) {
        return Hash::parse(text).map(|_| text.to_owned()).ok_or(InvalidPassword::DamagedHash);
    }
    if text.len() < MIN_LENGTH || !text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Err(InvalidPassword::Unusable);
    }

    let salt = uuid::Uuid::new_v4().simple().to_string();
    Ok(format!("{SCHEME}${ITERATIONS}${salt}${}", derive(text, &salt, ITERATIONS)))
}

fn derive(password: &str, salt: &str, iterations: NonZeroU32) -> String {
    let mut key = [0; SHA256_OUTPUT_LEN];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt.as_bytes(), password.as_bytes(), &mut key);
    base64(&key)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The hash of `pump-station`, from Python's `hashlib`.
    pub(crate) const HASH: &str = "pbkdf2_sha256$2$salt$hvDYMkSz057Z0U5C520Tl7SCKyDWD9wwSxX1LF4wy5c=";

    #[test]
    fn hash_is_kept_and_matches_only_its_password() {
        assert_eq!(to_stored(&format!("{HASH}\r\n")).as_deref(), Ok(HASH));

        let hash = Hash::parse(HASH).expect("a hash");
        assert_eq!(["pump-station", "pump-statio", "", HASH].map(|it| hash.matches(it)), [true, false, false, false]);
    }

    #[test]
    fn plain_password_is_hashed() {
        let stored = to_stored("correct horse\r\n").expect("usable");
        assert!(stored.starts_with("pbkdf2_sha256$600000$") && !stored.contains("horse"), "{stored}");
        assert!(Hash::parse(&stored).expect("a hash").matches("correct horse"));
    }

    #[test]
    fn unusable_file_is_rejected() {
        for text in ["", "\n", "short", "first line\nsecond line", "Straßenbahn"] {
            assert_eq!(to_stored(text), Err(InvalidPassword::Unusable), "{text}");
        }
        for text in [&HASH[..HASH.len() - 1], &HASH.replace("$2$", "$0$")] {
            assert_eq!(to_stored(text), Err(InvalidPassword::DamagedHash), "{text}");
        }
    }
}
