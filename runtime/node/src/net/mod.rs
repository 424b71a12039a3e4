//! Pod networking: addresses, names, Services, NetworkPolicy and published ports (NET-01 to NET-05).
//!
//! All decisions are made by a routing table that does no I/O. The kubelet updates it directly from the pods' statuses,
//! so that a change of readiness takes effect without a round trip through the API.

pub(crate) mod addresses;
mod config;
mod dns;
mod events;
pub(crate) mod host_addresses;
mod names;
mod node;
pub(crate) mod node_files;
pub(crate) mod own_hosts;
mod pod;
pub(crate) mod pod_info;
mod policy;
pub(crate) mod publisher;
mod resolver;
mod routing;
pub(crate) mod server;
mod service;
mod table;
pub(crate) mod tls;
pub(crate) mod udp;

pub use self::config::NetworkConfig;
pub use self::host_addresses::NodeAddresses;
pub use self::node::{NodeNetwork, ServiceProblem};
pub(crate) use self::pod::PodNetwork;

/// The DNS suffix of the names of Services and pods.
pub(crate) const CLUSTER_DOMAIN: &str = "cluster.local";

#[cfg(test)]
mod tests;
