//! The node's certificates: requesting, storing and rotating them.

pub(crate) mod authorities;
mod changes;
pub(crate) mod dependent;
mod doorbell;
mod manager;
mod request;
mod servers;
mod serving;
mod state;
mod timing;

pub use manager::{CertificateManager, Membership};
pub use serving::maintain_serving_certificate;
pub use state::{JoinConfig, JoinProgress};
