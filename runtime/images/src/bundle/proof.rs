//! Creates and verifies the [`Proof`] of a bundle.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::read::BundleHeader;
use super::trust::Trust;
use crate::proof::Proof;
use crate::{Digest, oci};

impl Proof {
    /// Returns the proof for the images of a bundle.
    pub(super) fn from_header(header: &BundleHeader) -> Self {
        Self {
            index: STANDARD.encode(header.layout.index_text()),
            signatures: header.signatures.iter().map(|it| (it.key, STANDARD.encode(it.bytes))).collect(),
            blobs: header.layout.index().manifests.iter().map(|entry| entry.digest).collect(),
            manifests: Vec::new(),
        }
    }

    /// Returns the digest of each manifest in the index, once with each trusted key whose signature is valid.
    pub(crate) fn verify(&self, trust: &Trust) -> Vec<(Digest, Digest)> {
        let text = STANDARD.decode(&self.index).unwrap_or_default();
        let index: oci::Index = husk_api::go_json::from_slice(&text, oci::DOCUMENT).unwrap_or_default();

        let mut signed = Vec::new();
        for key in trust.keys() {
            let signature = self.signatures.get(&key.id()).and_then(|it| STANDARD.decode(it).ok()?.try_into().ok());
            if signature.is_some_and(|signature| key.verifies(&text, &signature)) {
                signed.extend(index.manifests.iter().map(|entry| (entry.digest, key.id())));
            }
        }
        signed
    }
}
