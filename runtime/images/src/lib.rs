//! Images on the node: resolution of `image:` names, pulling, storage and garbage collection.

#![forbid(unsafe_code)]

mod access;
mod adoption;
mod binding;
mod builtin;
pub mod bundle;
mod code;
mod compat;
mod compression;
mod config;
mod digest;
mod disk;
mod error;
pub mod files;
mod gc;
mod host_paths;
mod index;
mod layout;
mod lease;
mod limiter;
mod message;
mod names;
mod oci;
mod parity;
mod partials;
mod paths;
mod pin;
mod proof;
mod pull;
mod recent_files;
mod reference;
mod registry;
mod request;
mod source;
mod stop_signal;
mod store;
mod toolbox;
mod tree;
mod unpack;

pub use builtin::BuiltinImage;
pub use config::ImagesConfig;
pub use digest::{Digest, NoDigest};
pub use error::StoreError;
pub use gc::Collected;
pub use layout::is_layout;
pub use names::{ImageTable, ResolveError};
pub use pull::{ImageUnavailable, Images, PullContext, PullEvent, ResolvedImage};
pub use reference::{InvalidName, Reference};
pub use registry::{
    CAN_PULL, Keyring, Progress, Pull, PullErrorKind, PullFailure, Puller, Registries, RegistryConfig, run_pull_worker,
};
#[cfg(feature = "pull")]
pub use registry::{HttpFile, push};
pub use source::ImageSource;
pub use store::import::Imported;
pub use store::{ImageStore, StoredImage};
pub use toolbox::{TOOLBOX, exec_programs};

/// Items for Husk's other crates. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use husk_api::internal::modules::MODULES_ANNOTATION;

    pub use crate::binding::Shipment;
    pub use crate::bundle::compare::{Action, Change, Effect, Owner};
    pub use crate::bundle::import::Installer;
    pub use crate::bundle::keys::key_seed;
    pub use crate::bundle::migrate::{Compilers, migrate};
    pub use crate::bundle::objects::{InstalledContents, ObjectId};
    pub use crate::bundle::rebind::{known_shipments, rebind};
    pub use crate::bundle::report::{Outcome, Report, ReportedBundle, ReportedImage};
    pub use crate::bundle::settings::{Document, DocumentError, Extension, MAX_DOCUMENT_BYTES};
    pub use crate::bundle::status::{Cause, Release, ReleaseState, SavedStatus, describe_verdict};
    pub use crate::bundle::trust::is_read_failure;
    pub use crate::host_paths::{Beneath, HostPathError, HostPaths, PathUse, RecordedPaths};
    pub use crate::index::{Waiting, forget_decoded_index};
    pub use crate::layout::archive_stem;
    pub use crate::names::{former_alias, guest_name};
    pub use crate::paths::{MANAGED_KEYS, managed_keys_or};
    pub use crate::pin::ModulePin;
    pub use crate::pull::key_removal::KeyRemoval;
    pub use crate::registry::access::{Helpers, RegistryAccess};
    #[cfg(feature = "pull")]
    pub use crate::registry::post::{Poster, Reply};
    #[cfg(feature = "pull")]
    pub use crate::registry::push::{Pushed, push_with_access, push_with_deltas};
    #[cfg(feature = "pull")]
    pub use crate::registry::update::open_update;
    pub use crate::request::{Order, Request};
    pub use crate::store::export::{BlobSource, Export, SavedIndex, hash_output};
    pub use crate::store::other_engine::{ImageForEngine, images_for_engine};
    pub use crate::store::redundancy::protect_images;
    pub use crate::store::screening::Omitted;
    pub use crate::store::uploads::{MAX_UPLOADED_ARCHIVE, Received, UploadFormat, pack_directory, upload_file_name};
    pub use crate::toolbox::is_shell_in_builtin;

    /// Path of the file that process 1 of a board creates if `update.downloadWhenMetered` is set.
    pub const METERED_DOWNLOADS: &str = "/run/husk-update/download-when-metered";

    /// Computes the digest of `bytes`.
    pub fn digest(bytes: &[u8]) -> crate::Digest {
        crate::Digest::of(bytes)
    }
}
