//! Images on the node: resolution of `image:` names, pulling, storage and garbage collection.

#![forbid(unsafe_code)]

mod access;
mod adoption;
mod binding;
mod builtin;
pub mod bundle;
mod code;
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

pub use binding::Shipment;
pub use builtin::BuiltinImage;
pub use config::ImagesConfig;
pub use digest::{Digest, NoDigest};
pub use error::StoreError;
pub use gc::Collected;
pub use host_paths::{Beneath, HostPathError, HostPaths, PathUse, RecordedPaths};
pub use index::{Waiting, forget_decoded_index};
pub use layout::{archive_stem, is_layout};
pub use names::{ImageTable, ResolveError, former_alias, guest_name};
pub use paths::{MANAGED_KEYS, managed_keys_or};
pub use pin::ModulePin;
pub use pull::key_removal::KeyRemoval;
pub use pull::{ImageUnavailable, Images, PullContext, PullEvent, ResolvedImage};
pub use reference::{InvalidName, Reference};
pub use registry::access::{Helpers, RegistryAccess};
#[cfg(feature = "pull")]
pub use registry::post::{Poster, Reply};
#[cfg(feature = "pull")]
pub use registry::push::Pushed;
#[cfg(feature = "pull")]
pub use registry::update::open_update;
pub use registry::{
    CAN_PULL, Keyring, Progress, Pull, PullErrorKind, PullFailure, Puller, Registries, RegistryConfig, run_pull_worker,
};
#[cfg(feature = "pull")]
pub use registry::{HttpFile, push};
pub use request::{Order, Request};
pub use source::ImageSource;
pub use store::export::{BlobSource, Export, SavedIndex, hash_output};
pub use store::import::Imported;
pub use store::other_engine::{ImageForEngine, images_for_engine};
pub use store::redundancy::protect_images;
pub use store::screening::Omitted;
pub use store::uploads::{MAX_UPLOADED_ARCHIVE, Received, UploadFormat, pack_directory, upload_file_name};
pub use store::{ImageStore, StoredImage};
pub use toolbox::{TOOLBOX, exec_programs, is_shell_in_builtin};

/// Path of the file that process 1 of a board creates if `update.downloadWhenMetered` is set.
pub const METERED_DOWNLOADS: &str = "/run/husk-update/download-when-metered";
