//! The channel between a board and its gateway over TCP: `Noise_IK_25519_ChaChaPoly_SHA256`.
//!
//! Each Noise message follows its length in two bytes, big-endian. The board initiates, and then sends an empty message,
//! which shows that its first one was no replay. Each further message is one [frame](crate::frame).
//!
//! A board without a random number generator first sends an empty message, and receives a [`CHALLENGE`] of random bytes.
//!
//! The gateway's static key is its Ed25519 key in Montgomery form. The primitives are wired up here, because
//! `noise-rust-crypto` needs the random numbers of an operating system.

use chacha20poly1305::{AeadInOut as _, ChaCha20Poly1305, KeyInit as _, Nonce, Tag};
use curve25519_dalek::MontgomeryPoint;
use ed25519_dalek::{SigningKey, VerifyingKey};
use noise_protocol::patterns::noise_ik;
use noise_protocol::{Cipher, CipherState, DH, HandshakeState, Hash};
use sha2::{Digest as _, Sha256};

use super::Identity;
use crate::frame::MAX_FRAME;

const PROLOGUE: &[u8] = b"HUSKLINK1";
const TAG: usize = 16;
/// Size of the board's and of the gateway's handshake message in bytes.
pub const GREETING: usize = 96;
#[expect(missing_docs, reason = "see above")]
pub const REPLY: usize = 48;
/// Number of random bytes that the gateway sends on request.
pub const CHALLENGE: usize = 32;
/// Maximum size of a message in bytes, without its length.
pub const MAX_MESSAGE: usize = MAX_FRAME + TAG;

/// Returns the ID of the device with this secret.
pub fn device_id(secret: &[u8; 32]) -> [u8; 16] {
    id_of(&X25519::pubkey(secret))
}

fn id_of(public: &[u8; 32]) -> [u8; 16] {
    let digest = Sha256::digest(public);
    core::array::from_fn(|at| digest[at])
}

/// The source of the nonces for a board's handshakes. Its state does not reveal earlier nonces.
#[derive(Default)]
pub struct Nonces {
    state: [u8; 32],
    is_seeded: bool,
}

impl Nonces {
    /// Starts a sequence from the number of the boot, and from the output of a hardware generator if there is one.
    pub fn new(boot: u32, seed: Option<[u8; 32]>) -> Self {
        Self { state: Sha::hmac(&seed.unwrap_or_default(), &boot.to_le_bytes()), is_seeded: seed.is_some() }
    }

    /// Returns whether a nonce needs a challenge. The number of the boot alone repeats after the flash is written again.
    pub fn needs_challenge(&self) -> bool {
        !self.is_seeded
    }

    /// Returns the next nonce, or `None` if the challenge is needed and has the wrong length.
    pub fn generate(&mut self, challenge: &[u8]) -> Option<[u8; 32]> {
        if self.needs_challenge() && challenge.len() != CHALLENGE {
            return None;
        }

        let key = Sha::hmac(&self.state, challenge);
        self.state = Sha::hmac(&key, b"state");
        Some(Sha::hmac(&key, b"nonce"))
    }
}

/// A board's handshake in progress.
pub struct Initiator(HandshakeState<X25519, ChaChaPoly, Sha>);

impl Initiator {
    /// Returns the state and the greeting. `nonce` must never repeat on this device: the ephemeral key is derived from it
    /// and the device's secret. See [`Nonces`].
    pub fn new(identity: &Identity, nonce: &[u8]) -> Option<(Self, [u8; GREETING])> {
        let gateway = VerifyingKey::from_bytes(&identity.gateway_key).ok()?.to_montgomery().0;
        let ephemeral = Sha::hmac(&identity.secret, nonce);
        let mut state = HandshakeState::new(
            noise_ik(),
            true,
            PROLOGUE,
            Some(identity.secret),
            Some(ephemeral),
            Some(gateway),
            None,
        );

        let mut greeting = [0; _];
        state.write_message(&[], &mut greeting).ok()?;
        Some((Self(state), greeting))
    }

    /// Completes the handshake, if the reply is the gateway's.
    pub fn finish(&mut self, reply: &[u8]) -> Option<Session> {
        (reply.len() == REPLY).then(|| self.0.read_message(reply, &mut []).ok())??;
        let (sending, receiving) = self.0.get_ciphers();
        Some(Session { sending, receiving })
    }
}

/// Answers a greeting with the gateway's key and 32 random bytes. Returns the device's ID, the reply and the session.
pub fn accept(key: &SigningKey, random: [u8; 32], greeting: &[u8]) -> Option<([u8; 16], [u8; REPLY], Session)> {
    let secret = Some(key.to_scalar_bytes());
    let mut state =
        HandshakeState::<X25519, ChaChaPoly, Sha>::new(noise_ik(), false, PROLOGUE, secret, Some(random), None, None);
    (greeting.len() == GREETING).then(|| state.read_message(greeting, &mut []).ok())??;

    let mut reply = [0; _];
    state.write_message(&[], &mut reply).ok()?;
    let (receiving, sending) = state.get_ciphers();
    Some((id_of(&state.get_rs()?), reply, Session { sending, receiving }))
}

/// An established channel.
pub struct Session {
    sending: CipherState<ChaChaPoly>,
    receiving: CipherState<ChaChaPoly>,
}

impl Session {
    /// Encrypts a frame. Returns `None` if it is too long.
    pub fn seal<'a>(&mut self, frame: &[u8], buffer: &'a mut [u8; MAX_MESSAGE]) -> Option<&'a [u8]> {
        let message = buffer.get_mut(..frame.len() + TAG)?;
        self.sending.encrypt(frame, message);
        Some(message)
    }

    /// Decrypts the next message. After `None`, the connection must be closed.
    pub fn open<'a>(&mut self, message: &[u8], buffer: &'a mut [u8; MAX_FRAME]) -> Option<&'a [u8]> {
        let frame = buffer.get_mut(..message.len().checked_sub(TAG)?)?;
        self.receiving.decrypt(message, frame).ok()?;
        Some(frame)
    }
}

enum X25519 {}

impl DH for X25519 {
    type Key = [u8; 32];
    type Pubkey = [u8; 32];
    type Output = [u8; 32];

    fn name() -> &'static str {
        "25519"
    }

    fn genkey() -> [u8; 32] {
        unreachable!("both sides supply their ephemeral key")
    }

    fn pubkey(secret: &[u8; 32]) -> [u8; 32] {
        curve25519_dalek::constants::X25519_BASEPOINT.mul_clamped(*secret).0
    }

    fn dh(secret: &[u8; 32], public: &[u8; 32]) -> Result<[u8; 32], ()> {
        Ok(MontgomeryPoint(*public).mul_clamped(*secret).0)
    }
}

enum ChaChaPoly {}

fn nonce(counter: u64) -> Nonce {
    let mut nonce = Nonce::default();
    nonce[4..].copy_from_slice(&counter.to_le_bytes());
    nonce
}

impl Cipher for ChaChaPoly {
    type Key = [u8; 32];

    fn name() -> &'static str {
        "ChaChaPoly"
    }

    fn encrypt(key: &[u8; 32], counter: u64, associated: &[u8], plain: &[u8], out: &mut [u8]) {
        out[..plain.len()].copy_from_slice(plain);
        Self::encrypt_in_place(key, counter, associated, out, plain.len());
    }

    fn encrypt_in_place(key: &[u8; 32], counter: u64, associated: &[u8], bytes: &mut [u8], length: usize) -> usize {
        let (text, rest) = bytes.split_at_mut(length);
        let tag = ChaCha20Poly1305::new(key.into()).encrypt_inout_detached(&nonce(counter), associated, text.into());
        // It fails only beyond 256 GiB.
        rest[..TAG].copy_from_slice(&tag.unwrap_or_default());
        length + TAG
    }

    fn decrypt(key: &[u8; 32], counter: u64, associated: &[u8], message: &[u8], out: &mut [u8]) -> Result<(), ()> {
        let (text, tag) = message.split_last_chunk::<TAG>().ok_or(())?;
        out.copy_from_slice(text);
        decrypt(key, counter, associated, out, tag)
    }

    fn decrypt_in_place(
        key: &[u8; 32],
        counter: u64,
        associated: &[u8],
        bytes: &mut [u8],
        length: usize,
    ) -> Result<usize, ()> {
        let (text, tag) = bytes[..length].split_last_chunk_mut::<TAG>().ok_or(())?;
        decrypt(key, counter, associated, text, tag).map(|()| text.len())
    }
}

fn decrypt(key: &[u8; 32], counter: u64, associated: &[u8], text: &mut [u8], tag: &[u8; TAG]) -> Result<(), ()> {
    let cipher = ChaCha20Poly1305::new(key.into());
    cipher.decrypt_inout_detached(&nonce(counter), associated, text.into(), &Tag::from(*tag)).map_err(drop)
}

#[derive(Default)]
struct Sha(Sha256);

impl Hash for Sha {
    type Block = [u8; 64];
    type Output = [u8; 32];

    fn name() -> &'static str {
        "SHA256"
    }

    fn input(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    fn result(&mut self) -> [u8; 32] {
        self.0.finalize_reset().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(gateway: &SigningKey) -> Identity {
        let gateway_key = gateway.verifying_key().to_bytes();
        Identity { id: device_id(&[1; 32]), secret: [1; 32], gateway_key, gateway_address: None }
    }

    #[test]
    fn nonces_differ_if_any_source_does() {
        let mut seen = alloc::collections::BTreeSet::new();
        for (boot, seed, challenge) in [
            (1, Some([1; 32]), &[][..]),
            (1, Some([2; 32]), &[]),
            (2, Some([2; 32]), &[]),
            (1, None, &[1; CHALLENGE]),
            (1, None, &[2; CHALLENGE]),
            (2, None, &[2; CHALLENGE]),
        ] {
            let mut nonces = Nonces::new(boot, seed);
            assert!((0..3).all(|_| seen.insert(nonces.generate(challenge).expect("a nonce"))));
        }

        assert_eq!(Nonces::new(1, None).generate(&[]), None);
    }

    #[test]
    fn both_ends_are_authenticated_and_messages_cannot_be_replayed() {
        let key = SigningKey::from_bytes(&[2; 32]);
        let (mut board, greeting) = Initiator::new(&identity(&key), b"1").expect("a greeting");
        assert!(accept(&SigningKey::from_bytes(&[3; 32]), [4; 32], &greeting).is_none());

        let (id, reply, mut gateway) = accept(&key, [4; 32], &greeting).expect("accepted");
        assert_eq!(id, identity(&key).id);
        let mut board = board.finish(&reply).expect("a session");
        assert!(Initiator::new(&identity(&key), b"2").expect("a greeting").0.finish(&reply).is_none());

        let mut buffer = [0; _];
        let message = gateway.seal(b"a frame", &mut buffer).expect("sealed");
        assert!(!message.windows(5).any(|part| part == b"frame"));
        assert_eq!(board.open(message, &mut [0; _]), Some(&b"a frame"[..]));
        assert_eq!(board.open(message, &mut [0; _]), None);
    }
}
