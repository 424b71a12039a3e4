//! Makes a Husk agent a node of a Kubernetes cluster.
//!
//! A [`CertificateManager`] obtains and rotates the node's certificate, and hands out a [`Client`] for the API server.
//! A [`Watcher`] follows a collection through that client. The [`Replicator`] registers the Node, copies its pods into
//! the node's store and reports their statuses.
//!
//! [`serve_kubelet_api`] serves logs, exec and metrics to the cluster, directly or through a [`Relay`].

#![forbid(unsafe_code)]

mod addresses;
mod backoff;
mod certificates;
mod client;
mod context;
mod discovery;
mod error;
mod files;
mod identity;
mod inbound;
mod json;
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
mod transport;
mod watch;

pub use backoff::{Backoff, jitter};
pub use certificates::authorities::{describe_authorities, follow_authorities};
pub use certificates::dependent::follow_gateway;
pub use certificates::{CertificateManager, JoinConfig, JoinProgress, Membership, maintain_serving_certificate};
pub use client::{Client, Patch, apply, encode, get_bytes};
pub use context::ReplicaConfig;
pub use discovery::{Bootstrap, JoinCommand};
pub use error::Error;
pub use files::write_atomically;
pub use identity::{CertificateInfo, Identity};
pub use k0s::is_k0s_token;
pub use kubeconfig::plugin::resolve as run_plugin;
pub use kubeconfig::{Credentials, Server, read_context};
pub use kubelet_api::{KUBELET_API_FEATURES, KubeletApiConfig, KubeletEndpoint, serve_kubelet_api};
pub use relay::{Relay, RelayConfig};
pub use replica::copies::CopyKind;
pub use replica::token::{stored_token, token_name};
pub use replica::{Replicator, node_annotations, restore_replica, set_preparer};
pub use simulation::{Simulation, simulate};
pub use transport::Transport;
pub use watch::{WatchEvent, Watcher};
