//! Tests of the state machine on a simulated board.

mod board;
mod compilation;
mod fallback;
mod files;
mod power_cuts;
mod refusals;
mod state_format;
mod transfers;
mod transitions;
mod trials;

use ed25519_dalek::SigningKey;

use self::board::Board;
use crate::{Install, Operation, Release, Reply};

const URL: &str = "https://updates.test/board.huskup";
/// Size of a test image in bytes. Writing one takes several calls.
const IMAGE_SIZE: usize = 300_000;

/// A small deterministic random number generator (xorshift). The seed must not be 0.
pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) as usize % limit
    }

    pub(crate) fn bytes(&mut self, length: usize) -> Vec<u8> {
        (0..length).map(|_| self.below(256) as u8).collect()
    }
}

/// A release and its image. The images of all versions share most of their content.
#[derive(Clone)]
struct System {
    release: Release,
    image: Vec<u8>,
}

impl System {
    fn new(version: &str) -> Self {
        let mut image = Rng(7).bytes(IMAGE_SIZE);
        image.splice(1000..1000, version.repeat(version.len()).into_bytes());
        image.extend_from_slice(version.as_bytes());
        Self { release: Release::new("virt", version.parse().expect("a version"), false), image }
    }

    /// Returns the full update file.
    fn update(&self) -> Vec<u8> {
        self.update_with(None, &[])
    }

    fn update_with(&self, base: Option<&Self>, bundles: &[Vec<u8>]) -> Vec<u8> {
        let base = base.map(|base| (&base.release, base.image.as_slice()));
        crate::write::build(&self.release, &self.image, base, bundles, &trusted_key()).expect("an update")
    }
}

fn trusted_key() -> SigningKey {
    SigningKey::from_bytes(&[1; 32])
}

/// Returns a board that runs version 1.0.0, and whose server has the full update to the returned version 2.0.0.
fn board_and_update() -> (Board, System) {
    let (board, new) = (Board::new(&System::new("1.0.0")), System::new("2.0.0"));
    board.serve(&new, new.update());
    (board, new)
}

fn request() -> Install {
    Install { url: Some(URL.into()), ..Install::default() }
}

fn install() -> Operation {
    Operation::Install(request())
}

fn stage() -> Operation {
    Operation::Install(Install { stage_only: true, ..request() })
}

/// Returns the message of a reply that reports a problem.
fn message(reply: Reply) -> String {
    match reply {
        Reply::AlreadyRunning(text) | Reply::Refused(text) | Reply::Conflict(text) | Reply::Failed(text) => text,
        other => panic!("unexpected success: {other:?}"),
    }
}
