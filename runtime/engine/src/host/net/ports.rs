//! The table of the ports on which guests listen.

use std::collections::HashMap;
use std::net::{SocketAddr, SocketAddrV4, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::mpsc;

use super::Protocol;
use super::datagram::DatagramQueue;

type Table = HashMap<(Protocol, SocketAddrV4), Vec<(u64, Port)>>;

/// The open ports of all guests, by pod address and the port number that the guest requested. Clones share the table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ports(Arc<Mutex<Table>>);

/// A port on which a guest listens.
#[derive(Clone, Debug)]
pub(crate) struct Port {
    /// The host address at which the guest's socket is reached.
    pub(crate) bound: SocketAddr,
    /// The queue for traffic from published ports, or `None` if the guest listens on localhost only.
    pub(crate) inbox: Option<Inbox>,
}

/// A queue through which the traffic of a published port reaches a guest's socket.
#[derive(Clone, Debug)]
pub(crate) enum Inbox {
    /// Accepted connections, each with its client's address.
    Tcp(mpsc::Sender<(TcpStream, SocketAddr)>),
    Udp(DatagramQueue),
}

impl Ports {
    /// Makes `address` reachable until the returned guard is dropped. The newest socket takes precedence: a restarted
    /// container may listen before its predecessor's last socket is closed.
    pub(crate) fn open(&self, protocol: Protocol, address: SocketAddrV4, port: Port) -> OpenPort {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        self.table().entry((protocol, address)).or_default().push((id, port));
        OpenPort { ports: self.clone(), key: (protocol, address), id }
    }

    /// Returns the host address of a port, if a guest listens on it.
    pub(crate) fn locate(&self, protocol: Protocol, address: SocketAddrV4) -> Option<SocketAddr> {
        Some(self.table().get(&(protocol, address))?.last()?.1.bound)
    }

    /// Like [`Self::locate`], but returns `None` for a port that the guest has bound to localhost only.
    pub(crate) fn locate_exposed(&self, protocol: Protocol, address: SocketAddrV4) -> Option<SocketAddr> {
        self.get(protocol, address).filter(|port| port.inbox.is_some()).map(|port| port.bound)
    }

    /// Returns a port, if a guest listens on it.
    pub(crate) fn get(&self, protocol: Protocol, address: SocketAddrV4) -> Option<Port> {
        Some(self.table().get(&(protocol, address))?.last()?.1.clone())
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Guard that keeps a port reachable until it is dropped.
#[derive(Debug)]
#[must_use = "the port is closed again when this is dropped"]
pub(crate) struct OpenPort {
    ports: Ports,
    key: (Protocol, SocketAddrV4),
    id: u64,
}

impl Drop for OpenPort {
    fn drop(&mut self) {
        let mut table = self.ports.table();
        if let Some(sockets) = table.get_mut(&self.key) {
            sockets.retain(|(id, _)| *id != self.id);
            if sockets.is_empty() {
                table.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_port_is_not_exposed() {
        let ports = Ports::default();
        let address = SocketAddrV4::new([127, 40, 0, 1].into(), 80);
        let bound = SocketAddr::from(address);

        let _private = ports.open(Protocol::Tcp, address, Port { bound, inbox: None });
        assert_eq!(ports.locate(Protocol::Tcp, address), Some(bound));
        assert_eq!(ports.locate_exposed(Protocol::Tcp, address), None);

        let inbox = Some(Inbox::Tcp(mpsc::channel(1).0));
        let _exposed = ports.open(Protocol::Tcp, address, Port { bound, inbox });
        assert_eq!(ports.locate_exposed(Protocol::Tcp, address), Some(bound));
    }
}
