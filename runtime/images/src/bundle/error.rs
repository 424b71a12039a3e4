//! Errors from building or importing a bundle.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use husk_api::Problem;
use husk_engine::{ENGINE_VERSION, Metering, Target};
use k8s_openapi::jiff::Timestamp;

use crate::code::metering_name;
use crate::{Digest, StoreError};

/// A bundle error. Each message names the file and, where there is one, the remedy.
#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    /// An error in the layout, in one of its blobs or images, or in the node's image store.
    #[error(transparent)]
    Layout(#[from] StoreError),
    /// The path is an OCI image layout but not a bundle.
    #[error("{path}: an OCI image layout, but not a bundle: import its images with `husk image import`")]
    NoBundle {
        /// Path of the layout.
        path: PathBuf,
    },
    /// A key file is invalid or cannot be read or written.
    #[error("{path}: {detail}")]
    Key {
        /// Path of the key file.
        path: PathBuf,
        /// Description of the problem.
        detail: String,
    },
    /// A signature does not match the bundle.
    #[error(
        "{path}: the signature of key {key} is invalid: the bundle is corrupt or changed after signing; get a new copy"
    )]
    WrongSignature {
        /// Path of the bundle.
        path: PathBuf,
        /// ID of the key.
        key: Digest,
    },
    /// The bundle is signed only by untrusted keys.
    #[error("{path}: signed by {keys}, which is not trusted here: put the public key into trust.d (husk.trustedKeys)")]
    UnknownKey {
        /// Path of the bundle.
        path: PathBuf,
        /// IDs of the signing keys.
        keys: String,
    },
    /// The bundle is unsigned, but a signature is required.
    #[error(
        "{path}: not signed, but a signature is required: sign it with `husk bundle sign`, \
         or set husk.requireSignedBundles to false on the node"
    )]
    NotSigned {
        /// Path of the bundle.
        path: PathBuf,
    },
    /// The node has no compiler and the bundle has no trusted code for it, so its pods could not start.
    #[error(
        "{path}: this husk has no compiler, and image {image} has no code for {here} (engine {ENGINE_VERSION}, {metering}) signed by a trusted key: \
         build the bundle with `husk bundle build --target {here} --metering {metering}` using this husk version, or add code to it with `husk bundle migrate`, \
         and sign it with a key in trust.d",
        here = Target::here(),
        metering = metering_name(*.metering)
    )]
    NoCode {
        /// Path of the bundle.
        path: PathBuf,
        /// First image that has no usable code.
        image: String,
        /// Metering mode of this node.
        metering: Metering,
    },
    /// The node has imported a later version of the bundle.
    #[error(
        "{path}: the bundle has {version}, but this node has imported version {installed}: \
         build it with a higher --version, or use `husk bundle import --allow-downgrade`"
    )]
    Older {
        /// Path of the bundle.
        path: PathBuf,
        /// `version` and the bundle's version, or `no version`.
        version: String,
        /// Version of the last imported bundle of that name.
        installed: String,
    },
    /// The node has imported a bundle of the same version that was signed later.
    #[error(
        "{path}: the bundle {signed}, but this node has imported one signed at {installed}: \
         sign it again, build it with a higher --version, or use `husk bundle import --allow-downgrade`",
        signed = .signed_at.map_or_else(|| "has no signing time".to_owned(), |time| format!("was signed at {time}"))
    )]
    SignedEarlier {
        /// Path of the bundle.
        path: PathBuf,
        /// Signing time of the bundle.
        signed_at: Option<Timestamp>,
        /// Signing time of the last imported bundle of that name.
        installed: Timestamp,
    },
    /// The bundle's pod manifests are invalid.
    #[error("{}", lines(.0))]
    Pods(Vec<Problem>),
}

impl BundleError {
    pub(crate) fn refused(path: &Path, detail: impl Into<String>) -> Self {
        StoreError::refused(path, detail).into()
    }
}

/// Formats the problems, one per line.
fn lines(problems: &[Problem]) -> String {
    let mut text = String::new();
    for (n, problem) in problems.iter().enumerate() {
        let _ = write!(text, "{}{problem}", if n == 0 { "" } else { "\n" });
    }
    text
}

#[cfg(test)]
mod tests {
    use husk_util::Shortage;
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn shortage_is_recognised_by_cause_not_text() {
        let cause = std::io::Error::from(Errno::MFILE);
        let unreadable = BundleError::from(StoreError::unreadable(Digest::of(b""), Path::new("blob"), &cause));
        assert_eq!(Shortage::from_cause(&unreadable), Some(Shortage::Transient));
        assert_eq!(Shortage::from_cause(&BundleError::refused(Path::new("bundle"), cause.to_string())), None);
    }
}
