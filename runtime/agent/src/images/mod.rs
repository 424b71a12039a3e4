//! Images on the node: resolution of `image:` names, pulling, storage and garbage collection.

pub(crate) mod builtin;
pub(crate) mod code;
mod config;
pub(crate) mod digest;
mod error;
pub(crate) mod files;
mod gc;
pub(crate) mod import;
pub(crate) mod index;
pub(crate) mod layout;
mod lease;
mod names;
pub(crate) mod oci;
mod partials;
mod pull;
mod reference;
mod registry;
mod signed_only;
mod source;
mod staging;
pub(crate) mod store;
mod tree;
mod turns;
mod unpack;

pub use builtin::BuiltinImage;
pub use config::ImagesConfig;
pub use digest::{Digest, NoDigest};
pub use error::StoreError;
pub use gc::Collected;
pub use import::Imported;
pub use names::ImageTable;
pub(crate) use pull::{Asker, Found, Images, News, NoImage};
pub use reference::{InvalidName, Reference};
pub use registry::{
    CAN_PULL, Keyring, Progress, Pull, PullFailure, Puller, Registries, RegistryConfig, WhyNot, pull_as_told,
};
pub use source::ImageSource;
pub use store::{ImageStore, StoredImage};
