//! The changes that need the gateway's signature.

use alloc::vec::Vec;

use ed25519_dalek::{Signature, VerifyingKey};
use serde::{Deserialize, Serialize};

/// The start of what is signed. No bundle begins with it.
const DOMAIN: [u8; 10] = *b"HUSKORDER1";

/// A change for one device, which it carries out at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The [ID](super::Identity::id) of the device.
    pub device: [u8; 16],
    /// A number above that of every earlier order. A pod is known by that of the order that has added it.
    pub serial: u32,
    /// The change.
    pub change: Change,
}

/// A change of a board's pods or firmware. Each takes one write to the flash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds the pod that has been written to a free place.
    Put {
        /// Index of the place.
        place: u8,
        /// Digest of its bundle.
        digest: [u8; 32],
        /// Serial of a pod that is removed in the same write. The new one starts when it has ended.
        replaces: Option<u32>,
    },
    /// Terminates a pod, or shortens its termination.
    Remove {
        /// Serial of the pod.
        pod: u32,
        /// Grace period that overrides the pod's own.
        grace_seconds: Option<u32>,
    },
    /// Stops all pods, and tries the staged firmware with this digest.
    TryFirmware([u8; 32]),
    /// Keeps the firmware that is on trial.
    CommitFirmware,
}

impl Order {
    /// Returns the bytes that the signature covers.
    pub fn message(&self) -> Vec<u8> {
        postcard::to_allocvec(&(DOMAIN, self)).unwrap_or_default()
    }

    /// Returns whether `key` has signed the order.
    #[inline(never)]
    pub fn is_signed_by(&self, key: &[u8], signature: &[u8]) -> bool {
        let verify = || VerifyingKey::try_from(key)?.verify_strict(&self.message(), &Signature::from_slice(signature)?);
        verify().is_ok()
    }
}
