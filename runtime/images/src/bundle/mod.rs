//! Bundles: pods and their images in one file, for nodes without a network.
//!
//! ```text
//! oci-layout           marks an OCI image layout, as a directory or a tar file
//! index.json           the bundle's name and signing time (annotations), its images by full name, and its pods
//! blobs/sha256/        image manifests, modules, layers and pod manifests, by digest
//! signatures/KEY.sig   Ed25519 signature (64 bytes) of the exact bytes of index.json; KEY is the key ID
//! ```
//!
//! The index references everything by digest, so its signature covers the whole bundle. The pods are a separate
//! artifact (`application/vnd.husk.pods.v1`, one layer per YAML file). Precompiled code for a target is a layer of its
//! image (`application/vnd.husk.code.v1`), and is accepted only if a key that the node trusts has signed the bundle.
//!
//! An imported bundle is stored in two places: its images in the store, and its pods in one file in a static pod
//! directory. Both change together. The store's index is authoritative and the file is updated to match it, at the next
//! start if power was lost.

mod add_code;
#[cfg(feature = "pull")]
mod attestation;
mod build;
pub(crate) mod compare;
mod contents;
mod error;
pub(crate) mod import;
mod installed;
pub(crate) mod keys;
pub mod ledger;
pub(crate) mod migrate;
pub(crate) mod objects;
mod pods;
mod pods_file;
mod policy;
mod proof;
mod read;
pub(crate) mod rebind;
pub(crate) mod report;
pub(crate) mod settings;
mod sign;
pub(crate) mod status;
mod summary;
pub(crate) mod trust;
mod verification;
mod version;
mod write;

pub use crate::paths::pods_dir;
pub use add_code::add_trusted_code;
#[cfg(feature = "pull")]
pub(crate) use attestation::{SignedImage, is_attested, signed_tags};
pub use build::{BuildOptions, CompileFor, CompileWithHuskFuel, Plan, build};
pub use compare::{Action, Change, Effect, Owner};
pub use error::BundleError;
pub use import::{Installer, TakenBundle, take};
pub use installed::{InstalledBundle, installed, installed_versions, remove};
pub use keys::{PrivateKey, PublicKey, key_seed};
pub use migrate::{Compilers, migrate};
pub use objects::{InstalledContents, ObjectId};
pub use pods::{ForNode, PodFile};
pub use pods_file::finish_interrupted_import;
pub use policy::{SignaturePolicy, Unsigned};
pub use read::{Bundle, BundleHeader};
pub use rebind::{known_shipments, rebind};
pub use report::{Outcome, Report, ReportedBundle, ReportedImage};
pub use semver::Version;
pub use settings::{Document, DocumentError, Extension, MAX_DOCUMENT_BYTES};
pub use sign::{sign, sign_with};
pub use status::{Cause, Release, ReleaseState, SavedStatus, describe_verdict};
pub use summary::{CodeSummary, ImageSummary, PodsSummary, SignatureSummary, Summary};
pub use trust::{Signed, Trust, is_read_failure, trusted_keys};
pub use version::SIGNED_AT;

/// Index annotation that holds the bundle's name.
const NAME: &str = "dev.husk.bundle.name";
/// Annotation of an image that a pod pins by the digest of its multi-platform index. It holds that digest, and the
/// bundle contains the index as a blob.
const PINNED_INDEX: &str = "dev.husk.bundle.index";
/// Maximum length of a bundle name, which is used in file names.
const MAX_NAME: usize = 100;
/// Directory that holds the signatures.
const SIGNATURES: &str = "signatures";
/// File name suffix of a signature.
const SIGNATURE_SUFFIX: &str = ".sig";

/// Returns whether `name` is a valid bundle name.
pub fn is_bundle_name(name: &str) -> bool {
    name.len() <= MAX_NAME && husk_core::names::is_dns_subdomain(name)
}
