//! The node's certificates: requesting, storing and rotating them.

pub(crate) mod authorities;
mod changes;
pub(crate) mod dependent;
mod doorbell;
mod files;
mod identity;
mod manager;
mod request;
mod serving;
mod state;
mod timing;
mod x509;

pub(crate) use files::read_file;
pub use files::write_atomically;
pub(crate) use husk_util::internal::pem::encode as pem;
pub use identity::Identity;
pub(crate) use identity::digest;
pub use manager::{CertificateManager, Membership};
pub use serving::maintain_serving_certificate;
pub use state::{JoinConfig, JoinProgress};
pub use x509::CertificateInfo;
