//! Hashes the console's password, in the format that a board stores.

use std::num::NonZeroU32;

use anyhow::{Result, ensure};
use husk_util::text::{base64, hex};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use ring::pbkdf2;

/// Name of the file on the settings partition.
pub(super) const FILE: &str = "console-password.txt";
const ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("not zero");
const MIN_LENGTH: usize = 8;
const SALT_LENGTH: usize = 16;

/// Returns the content of the file. The salt derives from `identity`, so that the build stays reproducible.
pub(super) fn hash(password: &str, identity: &[u8]) -> Result<String> {
    let password = password.trim();
    ensure!(
        password.len() >= MIN_LENGTH && password.bytes().all(|byte| matches!(byte, b' '..=b'~')),
        "consolePassword: it must be one line of at least {MIN_LENGTH} characters of a US keyboard"
    );

    let salt = hex(&digest(&SHA256, identity).as_ref()[..SALT_LENGTH]);
    let mut key = [0; SHA256_OUTPUT_LEN];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, salt.as_bytes(), password.as_bytes(), &mut key);
    Ok(format!("pbkdf2_sha256${ITERATIONS}${salt}${}\n", base64(&key)))
}
