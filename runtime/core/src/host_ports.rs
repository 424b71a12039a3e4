//! Host ports, of which only one admitted pod can hold each (NET-02).

use alloc::string::String;
use core::net::IpAddr;

/// The scheduler's reason for a conflict.
pub const CONFLICT: &str = "node(s) didn't have free ports for the requested pod ports";

/// A port of the node that a pod needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// `protocol`.
    pub protocol: String,
    /// `hostIP`, or `None` for all of the node's addresses.
    pub ip: Option<IpAddr>,
    /// `hostPort`.
    pub port: u16,
}

impl HostPort {
    /// Returns whether two pods cannot have these ports at the same time.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let is_wildcard = |port: &Self| port.ip.is_none_or(|ip| ip.is_unspecified());
        self.port == other.port
            && self.protocol == other.protocol
            && (self.ip == other.ip || is_wildcard(self) || is_wildcard(other))
    }
}
