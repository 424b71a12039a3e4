//! Keeps the other users of the host from a TCP port that a pod has bound to localhost.
//!
//! The port is on the pod's address in the node's network namespace, to which any process can connect, from any loopback
//! address.

use std::fs;
use std::net::SocketAddr;

use husk_util::payer::Callers;

/// The kernel's table of IPv4 TCP sockets.
const SOCKETS: &str = "/proc/thread-self/net/tcp";

/// Decides which clients of one listener reach the guest.
#[derive(Debug)]
pub(super) struct LocalhostGuard {
    address: SocketAddr,
    containers: Callers,
}

impl LocalhostGuard {
    /// Creates the guard of the listener that has this address in the kernel.
    pub(super) fn new(address: SocketAddr) -> Self {
        Self { address, containers: Callers::new(address) }
    }

    /// Returns whether a client is a container that routing has admitted, or has the agent's user, as a probe and a
    /// forwarded port have.
    pub(super) fn admits(&self, client: SocketAddr) -> bool {
        self.containers.take(client).is_some() || self.owner(client) == Some(rustix::process::geteuid().as_raw())
    }

    /// Returns the user of a client's socket, unless that is closed.
    fn owner(&self, client: SocketAddr) -> Option<u32> {
        let (source, destination) = (encode(client)?, encode(self.address)?);

        fs::read_to_string(SOCKETS).ok()?.lines().find_map(|row| match row.split_whitespace().collect::<Vec<_>>()[..] {
            // A closed socket has no inode, and is listed as root's.
            [_, from, to, _, _, _, _, user, _, inode, ..] if from == source && to == destination && inode != "0" => {
                user.parse().ok()
            }
            _ => None,
        })
    }
}

/// Formats an IPv4 address as [`SOCKETS`] does.
fn encode(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}
