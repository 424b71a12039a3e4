//! Makes a Husk agent a node of a Kubernetes cluster.
//!
//! A [`CertificateManager`] obtains and rotates the node's certificate, and hands out a [`Client`] for the API server.
//! A [`Watcher`] follows a collection through that client.

mod backoff;
mod error;

pub use backoff::{Backoff, jitter};
pub use error::Error;
