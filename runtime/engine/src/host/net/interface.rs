//! A container's network interface, which turns the addresses that guests use into kernel sockets.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use husk_util::payer::{Payer, connect_as};
use rustix::io::Errno;
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use super::claim::{self, Step};
use super::grants::Grants;
use super::ports::{Inbox, OpenPort, Port};
use super::tls::TlsClient;
use super::{
    BufferBudget, LookupError, Network, Options, Ports, Protocol, Refused, Resolution, Route, autotune, canonical,
    in_family,
};

/// Lowest port that can be bound without privileges.
const FIRST_UNPRIVILEGED: u16 = 1024;
/// Maximum number of a container's closed connections that still send data.
const MAX_LINGERING: usize = 8;
/// Maximum length of a host name, with the trailing dot.
const MAX_NAME_LENGTH: usize = 254;

/// The network access of one container.
#[derive(Debug)]
pub(crate) struct Interface {
    /// The pod's loopback address. With `hostNetwork` it only identifies the pod in the port table.
    pub(crate) ip: Ipv4Addr,
    /// Whether the container may open sockets.
    pub(crate) is_enabled: bool,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) ports: Ports,
    /// Initial size of a socket's kernel buffer in each direction, in bytes.
    pub(crate) socket_buffer: u64,
    /// The memory for TCP buffers that grow beyond their initial size.
    pub(crate) buffer_budget: Arc<BufferBudget>,
    /// One permit per connection that may finish sending after the guest has closed it.
    pub(crate) lingering: Arc<Semaphore>,
    /// The TLS client, if the pod declares TLS destinations.
    pub(crate) tls: Option<Arc<TlsClient>>,
    /// The grants for broadcast and multicast, if the pod has any.
    pub(crate) udp: Option<Grants>,
    /// The account for lookups, and for requests to the agent's API.
    pub(crate) payer: Arc<dyn Payer>,
}

/// A bound kernel socket.
#[derive(Debug)]
pub(crate) struct Bound {
    pub(crate) socket: OwnedFd,
    /// The local address as the guest sees it.
    pub(crate) local: SocketAddr,
    /// The local address in the kernel.
    pub(crate) real: SocketAddr,
    /// Whether the guest asked for localhost, in which case other pods and published ports cannot reach the socket.
    pub(crate) is_localhost: bool,
}

/// A destination after routing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Destination {
    /// The address to pass to the kernel.
    pub(crate) real: SocketAddr,
    /// Whether the traffic is sent from the pod's own address.
    pub(crate) is_from_pod_address: bool,
}

impl From<Refused> for io::Error {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NoListener => Errno::CONNREFUSED.into(),
            Refused::Denied => Errno::ACCESS.into(),
        }
    }
}

impl Interface {
    /// Returns the initial value of [`lingering`](Self::lingering).
    pub(crate) fn linger_permits() -> Arc<Semaphore> {
        Arc::new(Semaphore::new(MAX_LINGERING))
    }

    /// Returns the default socket options.
    pub(crate) fn options(&self) -> Options {
        Options::new(self.socket_buffer)
    }

    /// Returns the multicast groups that a UDP socket on a port joins.
    pub(super) fn groups(&self, port: u16) -> &[IpAddr] {
        self.udp.as_ref().map_or(&[], |grants| grants.groups(port))
    }

    /// Creates a socket and binds it to the address that corresponds to `requested`.
    pub(crate) fn bind(&self, protocol: Protocol, requested: SocketAddr, options: &Options) -> io::Result<Bound> {
        if !self.is_enabled {
            return Err(Errno::ACCESS.into());
        }
        let (requested, is_host) = (canonical(requested), self.network.is_host_network());
        let is_localhost = match requested.ip() {
            ip if is_host => ip.is_loopback(),
            ip => ip != self.ip && is_localhost(ip),
        };
        let pod_address = SocketAddrV4::new(self.ip, requested.port());
        let address = match requested.ip() {
            _ if is_host => requested,
            ip if ip == self.ip || ip.is_unspecified() || is_localhost => pod_address.into(),
            _ => return Err(Errno::ADDRNOTAVAIL.into()),
        };
        if !is_host {
            self.check_unused(protocol, address.port())?;
        }

        let socket = options.socket(protocol, address.is_ipv6())?;
        // The port of a multicast group is shared with other listeners on the node.
        if protocol == Protocol::Tcp || !self.groups(address.port()).is_empty() {
            sockopt::set_socket_reuseaddr(&socket, true)?;
        }
        if is_host {
            self.claim_for_node(protocol, &socket, address, Step::Bind)?;
        } else {
            self.bind_on_pod_address(protocol, &socket, address.port())?;
        }

        let real = local_address(&socket)?;
        let local = if address.port() == 0 { real } else { address };
        Ok(Bound { socket, local, real, is_localhost })
    }

    /// Makes a bound TCP socket listen, and enters it into the port table.
    pub(super) fn listen(&self, bound: &mut Bound, options: &Options, inbox: &Inbox) -> io::Result<OpenPort> {
        let step = Step::Listen(options.backlog.into());
        if self.network.is_host_network() {
            self.claim_for_node(Protocol::Tcp, &bound.socket, bound.real, step)?;
            return Ok(self.open(Protocol::Tcp, bound, inbox.clone()));
        }

        // The entry comes first, so that a probe which has connected always finds it.
        let listen = |bound: &Bound| {
            let port = self.open(Protocol::Tcp, bound, inbox.clone());
            claim::for_pod(&bound.socket, bound.real, step).map(|()| port)
        };

        self.check_unused(Protocol::Tcp, bound.local.port())?;
        match listen(bound) {
            // The node has taken the port since the guest bound it.
            Err(Errno::ADDRINUSE) => {
                bound.socket = options.socket(Protocol::Tcp, false)?;
                sockopt::set_socket_reuseaddr(&bound.socket, true)?;
                self.bind_on_pod_address(Protocol::Tcp, &bound.socket, 0)?;
                bound.real = local_address(&bound.socket)?;
                Ok(listen(bound)?)
            }
            result => Ok(result?),
        }
    }

    /// Fails if the pod has a port open. The kernel cannot detect a conflict with a substituted port.
    fn check_unused(&self, protocol: Protocol, port: u16) -> io::Result<()> {
        self.ports.locate(protocol, SocketAddrV4::new(self.ip, port)).map_or(Ok(()), |_| Err(Errno::ADDRINUSE.into()))
    }

    /// Binds a socket to the pod's address, with the guest's port number if that is available, or else with any.
    fn bind_on_pod_address(&self, protocol: Protocol, socket: &OwnedFd, port: u16) -> io::Result<()> {
        let bind = |port| {
            let address = SocketAddr::from((self.ip, port));
            match protocol {
                // With `SO_REUSEADDR`, the socket blocks no listener until it listens itself.
                Protocol::Tcp => rustix::net::bind(socket, &address),
                Protocol::Udp => claim::for_pod(socket, address, Step::Bind),
            }
        };

        match bind(if self.network.has_private_ports() { 0 } else { port }) {
            // The agent may not bind the port, or the node or another process has it on all addresses.
            Err(Errno::ACCESS | Errno::ADDRINUSE) if port != 0 => Ok(bind(0)?),
            result => Ok(result?),
        }
    }

    /// Takes a port for a pod with `hostNetwork`, and reports a failure that the user can correct.
    fn claim_for_node(&self, protocol: Protocol, socket: &OwnedFd, address: SocketAddr, step: Step) -> io::Result<()> {
        let result = claim::for_node(socket, address, step);
        match result {
            Err(Errno::ACCESS) if (1..FIRST_UNPRIVILEGED).contains(&address.port()) => {
                let message = format_args!(
                    "cannot bind {protocol} port {} of the node: the agent lacks CAP_NET_BIND_SERVICE; use a port from \
                     1024 up, or grant the capability",
                    address.port()
                );
                self.network.warn("FailedToBind", message);
            }
            Err(Errno::ADDRINUSE) => {
                let message = format_args!(
                    "cannot bind {address}/{protocol} on the node: the port is in use; stop the process that holds it, \
                     or choose another port"
                );
                self.network.warn("FailedToBind", message);
            }
            _ => {}
        }
        Ok(result?)
    }

    /// Enters a bound socket into the port table.
    pub(crate) fn open(&self, protocol: Protocol, bound: &Bound, inbox: Inbox) -> OpenPort {
        let ip = if bound.real.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { bound.real.ip() };
        let inbox = (!bound.is_localhost).then_some(inbox);
        let port = Port { bound: SocketAddr::new(ip, bound.real.port()), inbox };
        self.ports.open(protocol, SocketAddrV4::new(self.ip, bound.local.port()), port)
    }

    /// Routes a connection or a datagram.
    pub(crate) fn route(
        &self,
        protocol: Protocol,
        source_port: u16,
        requested: SocketAddr,
    ) -> Result<Destination, Refused> {
        if !self.is_enabled {
            return Err(Refused::Denied);
        }
        let (mut address, is_host) = (canonical(requested), self.network.is_host_network());
        match address.ip() {
            ip if !is_host && (ip.is_unspecified() || is_localhost(ip)) => address.set_ip(self.ip.into()),
            IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        Ok(match self.network.route(protocol, source_port, address)? {
            Route::Host(real) => Destination { real, is_from_pod_address: false },
            Route::Pod(port) => {
                let is_reachable = |open: &Port| open.inbox.is_some() || *port.ip() == self.ip;
                let real = self.ports.get(protocol, port).filter(is_reachable).ok_or(Refused::NoListener)?.bound;
                Destination { real, is_from_pod_address: !is_host && real.is_ipv4() }
            }
        })
    }

    /// Starts a TCP connection, which is established when the stream becomes writable without an error.
    pub(crate) fn connect(&self, remote: SocketAddr, bound: Option<Bound>, options: &Options) -> io::Result<TcpStream> {
        let Destination { real, is_from_pod_address } = self.route(Protocol::Tcp, 0, remote)?;
        // Servers on the node's loopback interface, such as the API, distinguish pods by their addresses.
        let is_to_node = real.is_ipv4() && real.ip().is_loopback() && !self.network.is_host_network();
        let is_from_pod_address = is_from_pod_address || is_to_node;
        let (socket, real) = match bound {
            Some(bound) if is_from_pod_address => (bound.socket, real),
            Some(bound) if self.network.is_host_network() && (bound.real.is_ipv6() || real.is_ipv4()) => {
                (bound.socket, in_family(real, bound.real.is_ipv6()))
            }
            // A loopback address cannot be the source of traffic to other machines, so the node's address is used.
            _ => {
                let socket = options.socket(Protocol::Tcp, real.is_ipv6())?;
                // The connection's source port must not block a listener of the node.
                sockopt::set_socket_reuseaddr(&socket, true)?;
                if is_from_pod_address {
                    // Defer the choice of the port, so that connections to different servers can share one.
                    nix::sys::socket::setsockopt(&socket, nix::sys::socket::sockopt::IpBindAddressNoPort, &true)?;
                    rustix::net::bind(&socket, &SocketAddrV4::new(self.ip, 0))?;
                }
                (socket, real)
            }
        };
        let connect = || autotune::connect(socket.as_fd(), real);
        match connect_as(&self.payer, canonical(real), connect, || local_address(&socket).ok()) {
            Ok(()) | Err(Errno::INPROGRESS) => TcpStream::from_std(socket.into()),
            Err(error) => Err(error.into()),
        }
    }

    /// Resolves a host name or an IP address literal.
    pub(crate) fn resolve(&self, name: &str) -> Resolution {
        let literal = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(name);
        if let Ok(ip) = literal.parse::<IpAddr>() {
            return Resolution::Ready(Ok(vec![ip.to_canonical()]));
        }
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if name.is_empty() || name.len() > MAX_NAME_LENGTH || !name.bytes().all(is_valid) {
            return Resolution::Ready(Err(LookupError::Invalid));
        }
        self.tls.as_ref().map_or_else(|| self.network.resolve(name), |tls| tls.resolve(name))
    }

    pub(crate) fn count_received(&self, bytes: usize) {
        self.network.traffic().received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_sent(&self, bytes: usize) {
        self.network.traffic().sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Reports an error of an established connection if the kernel closed it because of an unresponsive peer.
    pub(crate) fn report_timeout(&self, peer: SocketAddr, error: &io::Error) {
        if error.kind() == io::ErrorKind::TimedOut {
            let message = format_args!(
                "closed the connection with {peer}: the peer stopped reading or is unreachable; check the peer and the \
                 link"
            );
            self.network.warn("ConnectionTimedOut", message);
        }
    }
}

/// Counts and reports incoming traffic that a pod has no capacity for. `cause` ends with the remedy.
pub(crate) fn report_drop(network: &dyn Network, protocol: Protocol, port: u16, cause: &str) {
    network.traffic().dropped.fetch_add(1, Ordering::Relaxed);
    let what = if protocol == Protocol::Tcp { "connections" } else { "datagrams" };
    network.warn("NetworkOverloaded", format_args!("dropping {what} to {protocol} port {port}: {cause}"));
}

/// Returns the address to which a kernel socket is bound.
pub(crate) fn local_address(socket: &dyn AsFd) -> io::Result<SocketAddr> {
    Ok(canonical(rustix::net::getsockname(socket.as_fd())?.try_into()?))
}

/// Returns whether an address is `127.0.0.1` or `::1`. The rest of the loopback network contains the pods' addresses.
fn is_localhost(ip: IpAddr) -> bool {
    ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST
}
