//! Recovery keys, which open the data of a verified board without its TPM.
//!
//! A board derives a key pair from the key of its data, and publishes the public half as its recovery ID. Its recovery
//! key is a hash of the X25519 secret that this pair shares with the owner's. So the owner stores nothing for each
//! board, and a recovery key opens only one.

use ed25519_dalek::{SigningKey, VerifyingKey};
use husk_text::text::hex;
use sha2::{Digest as _, Sha256, Sha512};

/// Path of the owner's public key in a verified system.
pub const RECOVERY_PUBLIC_KEY: &str = "/etc/husk/recovery.pub";

type DataKey = [u8; 64];
type RecoveryKey = [u8; 16];

/// The private key of the owner or of a board.
pub struct RecoverySecret(SigningKey);

impl RecoverySecret {
    /// Derives the key from secret bytes.
    pub fn derive(secret: &[u8]) -> Self {
        let seed = Sha256::new_with_prefix("husk recovery secret 1").chain_update(secret).finalize();
        Self(SigningKey::from_bytes(&seed.into()))
    }

    /// Returns the public key.
    pub fn public(&self) -> [u8; 32] {
        self.0.verifying_key().to_bytes()
    }

    /// Returns the recovery key of the board with this ID, in groups of digits. Returns `None` if the ID is not valid.
    pub fn recovery_key(&self, id: &str) -> Option<String> {
        let key = self.agree(&parse_hex(id)?)?;
        Some(key.chunks(2).map(hex).collect::<Vec<_>>().join("-"))
    }

    fn agree(&self, peer: &[u8]) -> Option<RecoveryKey> {
        let peer = VerifyingKey::try_from(peer).ok().filter(|peer| !peer.is_weak())?;
        let shared = peer.to_montgomery().mul_clamped(self.0.to_scalar_bytes());
        Sha256::new_with_prefix("husk recovery key 1").chain_update(shared.as_bytes()).finalize().first_chunk().copied()
    }
}

/// A board's recovery ID, and the key of its data encrypted with its recovery key.
pub struct Escrow {
    id: [u8; 32],
    encrypted: DataKey,
}

impl Escrow {
    /// Encrypts a key for the owner with this public key. The same inputs always give the same result.
    pub fn new(key: &DataKey, owner: &[u8]) -> Option<Self> {
        let own = RecoverySecret::derive(key);
        Some(Self { id: own.public(), encrypted: apply_pad(key, &own.agree(owner)?) })
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes), unless it is damaged.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (id, rest) = bytes.split_first_chunk()?;
        Some(Self { id: *id, encrypted: *rest.first_chunk()? }).filter(|escrow| escrow.to_bytes() == bytes)
    }

    /// Returns the ID, the encrypted key, and the SHA-256 of both.
    pub fn to_bytes(&self) -> Vec<u8> {
        let content = [&self.id[..], &self.encrypted].concat();
        [&content[..], &Sha256::digest(&content)].concat()
    }

    /// Returns the recovery ID in hexadecimal.
    pub fn id(&self) -> String {
        hex(&self.id)
    }

    /// Returns the key of the data, or `None` if the recovery key is wrong.
    pub fn open(&self, recovery_key: &str) -> Option<DataKey> {
        let key = apply_pad(&self.encrypted, &parse_hex(recovery_key)?);
        (RecoverySecret::derive(&key).public() == self.id).then_some(key)
    }
}

/// Encrypts or decrypts a key. No pad serves two keys, because the recovery key depends on the key.
fn apply_pad(key: &DataKey, recovery_key: &[u8]) -> DataKey {
    let pad = Sha512::digest(recovery_key);
    std::array::from_fn(|index| key[index] ^ pad[index])
}

/// Decodes hexadecimal digits, ignoring hyphens and white space.
fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let mut digits = text.chars().filter(|character| *character != '-' && !character.is_whitespace());
    let mut bytes = Vec::new();
    while let Some(high) = digits.next() {
        bytes.push((high.to_digit(16)? * 16 + digits.next()?.to_digit(16)?) as u8);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &[u8] = include_bytes!("tests/key-1.recovery");

    #[test]
    fn version_1_opens() {
        let owner = RecoverySecret::derive(b"owner");
        let escrow = Escrow::from_bytes(VERSION_1).expect("valid");
        let key = owner.recovery_key(&escrow.id()).expect("a key");

        assert_eq!(escrow.open(&key), Some([1; 64]));
        assert_eq!(escrow.open(&format!("{}\r\n", key.to_uppercase().replace('-', " "))), Some([1; 64]));
        assert_eq!(Escrow::new(&[1; 64], &owner.public()).expect("valid").to_bytes(), VERSION_1);
    }

    #[test]
    fn keys_of_other_boards_and_owners_are_rejected() {
        let owner = RecoverySecret::derive(b"owner");
        let [own, other] = [1, 2].map(|byte| Escrow::new(&[byte; 64], &owner.public()).expect("valid"));

        for key in [owner.recovery_key(&other.id()), RecoverySecret::derive(b"other").recovery_key(&own.id())] {
            assert_eq!(own.open(&key.expect("a key")), None);
        }
        for text in ["", "abc", "xy", &"0".repeat(64)] {
            assert_eq!((own.open(text), owner.recovery_key(text)), (None, None));
        }
    }

    #[test]
    fn damage_is_detected() {
        for index in 0..VERSION_1.len() {
            let mut damaged = VERSION_1.to_vec();
            damaged[index] ^= 1;
            assert!(Escrow::from_bytes(&damaged).is_none() && Escrow::from_bytes(&VERSION_1[..index]).is_none());
        }
    }
}
