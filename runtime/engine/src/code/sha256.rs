//! SHA-256 for modules, code and blobs, whose verification takes much of a board's boot.
//!
//! ring uses the SHA instructions of an Arm CPU, which `sha2` does only with a further dependency.

use ring::digest::{Context, SHA256};

/// The state of a hash.
#[derive(Clone)]
pub struct Sha256(Context);

impl Sha256 {
    /// Returns the digest of `bytes`.
    pub fn digest(bytes: &[u8]) -> [u8; 32] {
        let mut hash = Self::default();
        hash.update(bytes);
        hash.finalize()
    }

    /// Appends to the input.
    pub fn update(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.update(bytes.as_ref());
    }

    /// Returns the digest of the input.
    pub fn finalize(self) -> [u8; 32] {
        self.0.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl std::fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sha256").finish_non_exhaustive()
    }
}
