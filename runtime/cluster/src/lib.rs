//! Makes a Husk agent a node of a Kubernetes cluster.
//!
//! A [`CertificateManager`] obtains and rotates the node's certificate, and hands out a [`Client`] for the API server.
//! A [`Watcher`] follows a collection through that client. The [`Replicator`] registers the Node, copies its pods into
//! the node's store and reports their statuses.
//!
//! [`serve_kubelet_api`] serves logs, exec and metrics to the cluster, directly or through a [`Relay`].

mod backoff;
mod certificates;
mod client;
mod discovery;
mod error;
mod join_text;
mod k0s;
mod kubeconfig;
mod kubelet_api;
mod lease;
mod mirror;
mod node;
mod refusals;
mod relay;
mod replica;
mod report;
mod simulation;
mod supervisor;
mod token;
mod tunnel;
mod watch;

pub use backoff::{Backoff, jitter};
pub use certificates::{
    CertificateInfo, CertificateManager, Identity, JoinConfig, JoinProgress, Membership, maintain_serving_certificate,
    write_atomically,
};
pub use client::{Client, Patch, encode};
pub use discovery::{Bootstrap, JoinCommand};
pub use error::Error;
pub use kubeconfig::{Credentials, Server};
pub use kubelet_api::{KUBELET_API_FEATURES, KubeletApiConfig, KubeletEndpoint, serve_kubelet_api};
pub use relay::{Relay, RelayConfig};
pub use replica::copies::CopyKind;
pub use replica::{ReplicaConfig, Replicator};
pub use token::{stored_token, token_name};
pub use watch::{WatchEvent, Watcher};

/// Items for Husk's other crates. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::certificates::authorities::{describe_authorities, follow_authorities};
    pub use crate::certificates::dependent::follow_gateway;
    pub use crate::client::get_bytes;
    pub use crate::client::plugin::resolve as run_plugin;
    pub use crate::client::transport::Transport;
    pub use crate::k0s::is_k0s_token;
    pub use crate::kubeconfig::read_context;
    pub use crate::replica::{Preparer, node_annotations, set_preparer};
    pub use crate::simulation::{Simulation, simulate};
}
