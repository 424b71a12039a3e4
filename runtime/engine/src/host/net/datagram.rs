//! A guest's bound UDP socket.
//!
//! It has up to three sources of datagrams: a kernel socket on the pod's address, an uplink socket on the node's
//! addresses for traffic to other machines, and the queue of published ports. Like a NAT, it remembers recent peers so
//! that replies take the same path as their requests and appear to come from the address that the guest used.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::grants::{Fanout, Grants, Membership, report_missing_grant};
use super::interface::{Destination, local_address};
use super::ports::{Inbox, OpenPort};
use super::published::{HostSocket, ReplyPath};
use super::recent::{PEER_TIMEOUT, Recent};
use super::{Interface, Options, Protocol, Refused, canonical, in_family};

/// Maximum size of a UDP payload, rounded up.
pub(crate) const MAX_DATAGRAM: usize = 1 << 16;
/// Bytes that a queued datagram is assumed to occupy in addition to its payload.
const QUEUE_OVERHEAD: usize = 256;
/// Maximum number of unwanted datagrams that one poll discards before it yields.
const MAX_DISCARDED: usize = 32;

/// A payload and its sender's address.
type Datagram = (Vec<u8>, SocketAddr);

/// The sending side of a socket's queue for datagrams from published ports.
#[derive(Clone, Debug)]
pub(crate) struct DatagramQueue {
    sender: mpsc::UnboundedSender<Queued>,
    /// One permit per free byte.
    space: Arc<Semaphore>,
    capacity: u32,
}

#[derive(Debug)]
struct Queued {
    payload: Vec<u8>,
    reply: ReplyPath,
    _space: OwnedSemaphorePermit,
}

impl DatagramQueue {
    /// Queues a datagram. Returns `false` if the queue is full.
    pub(crate) fn push(&self, payload: &[u8], reply: ReplyPath) -> bool {
        let size = u32::try_from(payload.len() + QUEUE_OVERHEAD).unwrap_or(u32::MAX).min(self.capacity);
        let Ok(space) = self.space.clone().try_acquire_many_owned(size) else { return false };
        // A socket that has just been closed needs no report.
        let _ = self.sender.send(Queued { payload: payload.to_vec(), reply, _space: space });
        true
    }
}

/// A bound UDP socket of a guest.
pub(crate) struct DatagramSocket {
    _port: OpenPort,
    interface: Arc<Interface>,
    /// Whether the guest's socket is IPv6.
    is_v6: bool,
    options: Options,
    /// The local address as the guest sees it.
    local: SocketAddr,
    own: Outlet,
    uplink: Option<Outlet>,
    inbox: mpsc::UnboundedReceiver<Queued>,
    /// The only peer of a connected socket.
    remote: Option<SocketAddr>,
    /// The addresses that the guest has sent to, by the real address that they were routed to.
    servers: Recent<SocketAddr>,
    /// The peers that have sent to the guest first, with the path for replies if it is a published port.
    clients: Recent<Option<ReplyPath>>,
    /// The socket whose send buffer was full at the last attempt.
    congested: Option<Arc<UdpSocket>>,
    /// Index of the source that the next poll starts with.
    next_source: usize,
    /// Whether the guest has bound the socket to localhost, so that it has no port on the node.
    is_localhost: bool,
    /// The multicast groups of the socket's port.
    membership: Option<Arc<Membership>>,
    /// Time of the last broadcast or multicast from the uplink. Any address may reply to it.
    last_query: Option<Instant>,
}

/// A kernel socket.
struct Outlet {
    socket: Arc<UdpSocket>,
    is_v6: bool,
    connected_to: Option<SocketAddr>,
    /// Waits for an ICMP error, which does not make a socket readable.
    error: Option<Pin<Box<dyn Future<Output = io::Error> + Send>>>,
}

impl DatagramSocket {
    pub(crate) fn bind(
        interface: Arc<Interface>,
        requested: SocketAddr,
        is_v6: bool,
        options: Options,
    ) -> io::Result<Self> {
        let mut requested = canonical(requested);
        if requested.ip().is_multicast() {
            if !interface.groups(requested.port()).contains(&requested.ip()) {
                report_missing_grant(&*interface.network, requested);
            } else if !interface.network.is_host_network() {
                requested.set_ip(Ipv4Addr::UNSPECIFIED.into());
            }
        }

        let bound = interface.bind(Protocol::Udp, requested, &options)?;
        let (sender, inbox) = mpsc::unbounded_channel();
        let capacity = u32::try_from(interface.socket_buffer).unwrap_or(u32::MAX).min(1 << 28);
        let queue = DatagramQueue { sender, space: Arc::new(Semaphore::new(capacity as usize)), capacity };
        let port = interface.open(Protocol::Udp, &bound, Inbox::Udp(queue));
        let grants = interface.udp.as_ref().filter(|_| !bound.is_localhost);
        let membership = grants.and_then(|grants| grants.join(&interface, bound.local.port()));
        Ok(Self {
            _port: port,
            interface,
            is_v6,
            options,
            local: bound.local,
            own: Outlet::new(bound.socket.into(), bound.real.is_ipv6())?,
            uplink: None,
            inbox,
            remote: None,
            servers: Recent::default(),
            clients: Recent::default(),
            congested: None,
            next_source: 0,
            is_localhost: bound.is_localhost,
            membership,
            last_query: None,
        })
    }

    /// Returns the local address. For a socket that is connected to another machine, this is the node's address.
    pub(crate) fn local(&self) -> SocketAddr {
        let connected = self.outlets().find(|outlet| outlet.connected_to.is_some());
        let source = connected.and_then(|outlet| local_address(&*outlet.socket).ok());
        SocketAddr::new(source.unwrap_or(self.local).ip(), self.local.port())
    }

    pub(crate) fn remote(&self) -> Option<SocketAddr> {
        self.remote
    }

    /// Returns the memory that the socket occupies, in bytes. Its kernel buffers and its queue count as full.
    pub(crate) fn held_bytes(&self) -> u64 {
        let buffers = 2 * self.outlets().count() as u64 + 1;
        let groups = self.membership.as_ref().map_or(0, |membership| membership.held_bytes());
        buffers * self.interface.socket_buffer + self.servers.held_bytes() + self.clients.held_bytes() + groups
    }

    pub(crate) fn set_options(&mut self, options: Options) -> io::Result<()> {
        self.options = options;
        self.outlets().try_for_each(|outlet| options.apply(Protocol::Udp, &*outlet.socket))
    }

    /// Restricts the socket to one peer, or lifts the restriction.
    pub(crate) fn connect(&mut self, remote: Option<SocketAddr>) -> io::Result<()> {
        if self.remote.take().is_some() {
            self.close_uplink();
            if self.own.connected_to.take().is_some() {
                rustix::net::connect_unspec(&*self.own.socket)?;
            }
        }
        let Some(remote) = remote.map(canonical) else { return Ok(()) };
        if self.clients.get(&remote).is_none() {
            match self.interface.route(Protocol::Udp, self.local.port(), remote) {
                // These datagrams leave through sockets or on interfaces that a connection in the kernel would exclude.
                Ok(destination) if self.is_granted(remote) || self.host_socket(remote, destination).is_some() => {}
                Ok(destination) if !destination.is_from_pod_address => {
                    let result = self.outlet_to_host()?.connect(destination.real);
                    result.inspect_err(|error| self.report_denied_broadcast(remote, error))?;
                }
                // A server may start before the guest sends its first datagram.
                Ok(_) | Err(Refused::NoListener) => {}
                Err(refused) => return Err(refused.into()),
            }
        }
        self.remote = Some(remote);
        Ok(())
    }

    pub(crate) fn close_uplink(&mut self) {
        (self.uplink, self.congested) = (None, None);
    }

    /// Returns the socket that must become writable before the next send.
    pub(crate) fn congested(&mut self) -> Option<Arc<UdpSocket>> {
        self.congested.take_if(|socket| socket.try_io(Interest::WRITABLE, || Ok(())).is_ok());
        self.congested.clone()
    }

    pub(crate) fn send(&mut self, payload: &[u8], to: SocketAddr) -> io::Result<()> {
        let to = canonical(to);
        let interface = self.interface.clone();
        if let Some(grants) = &interface.udp
            && let Some(fanout) = grants.fanout(to)
        {
            interface.route(Protocol::Udp, self.local.port(), to)?;
            self.send_granted(payload, to, grants, &fanout)?;
            interface.count_sent(payload.len());
            return Ok(());
        }

        let (socket, address) = match self.clients.get(&to) {
            Some(Some(reply)) if reply.is_open() => {
                reply.send(payload)?;
                self.interface.count_sent(payload.len());
                return Ok(());
            }
            Some(None) => (self.own.socket.clone(), in_family(to, self.own.is_v6)),
            Some(Some(_)) | None => {
                let destination = self.interface.route(Protocol::Udp, self.local.port(), to)?;
                // With `hostNetwork`, a query from another port than the group's works without a grant.
                if to.ip().is_multicast() && (!interface.network.is_host_network() || to.port() == self.local.port()) {
                    report_missing_grant(&*interface.network, to);
                }
                if let Some(socket) = self.host_socket(to, destination) {
                    socket.send(payload, to).inspect_err(|error| self.report_denied_broadcast(to, error))?;
                    interface.count_sent(payload.len());
                    return Ok(());
                }

                self.servers.insert(destination.real, to);
                let is_connected = self.remote.is_some();
                let outlet = if destination.is_from_pod_address { &mut self.own } else { self.outlet_to_host()? };
                if is_connected && !destination.is_from_pod_address {
                    outlet.connect(destination.real)?;
                }
                (outlet.socket.clone(), outlet.address(destination.real)?)
            }
        };
        let send = || Ok(rustix::net::sendto(&*socket, payload, SendFlags::empty(), &address)?);
        // The first attempt does not wait for the reactor. The second one clears a stale readiness flag.
        let is_full = |result: &io::Result<usize>| matches!(result, Err(e) if e.kind() == io::ErrorKind::WouldBlock);
        let mut sent = send();
        if is_full(&sent) {
            sent = socket.try_io(Interest::WRITABLE, send);
            self.congested = is_full(&sent).then(|| socket.clone());
        }
        self.interface.count_sent(sent.inspect_err(|error| self.report_denied_broadcast(to, error))?);
        Ok(())
    }

    /// Sends a broadcast or multicast datagram, from the guest's own port number if the pod has that on the node.
    fn send_granted(&mut self, payload: &[u8], to: SocketAddr, grants: &Grants, fanout: &Fanout<'_>) -> io::Result<()> {
        let network = self.interface.network.clone();
        if let Some(socket) = grants.host_socket(self.local.port(), to.ip()).filter(|_| !self.is_localhost) {
            return socket.with(|socket| fanout.send(&*network, socket, payload)).unwrap_or(Ok(()));
        }

        if let Some(membership) = &self.membership
            && let Some(result) = fanout.send_as_member(&*network, membership, payload)
        {
            return result;
        }

        self.last_query = Some(Instant::now());
        fanout.send(&*network, self.outlet_to_host()?.socket.as_fd(), payload)
    }

    /// Returns whether an address is a group or a broadcast address that the pod may send to.
    fn is_granted(&self, to: SocketAddr) -> bool {
        self.interface.udp.as_ref().is_some_and(|grants| grants.fanout(to).is_some())
    }

    /// Returns the host port through which a datagram leaves, if the socket's port has a grant and a host port.
    fn host_socket(&self, to: SocketAddr, destination: Destination) -> Option<&HostSocket> {
        // Replies to a host port are not translated back to the address of a Service.
        let is_direct = !destination.is_from_pod_address && destination.real == to;
        let grants = self.interface.udp.as_ref().filter(|_| is_direct && !self.is_localhost)?;
        grants.host_socket(self.local.port(), to.ip())
    }

    /// Reports an error of the kernel if it means that the destination is a broadcast address.
    fn report_denied_broadcast(&self, to: SocketAddr, error: &io::Error) {
        if to.is_ipv4() && Errno::from_io_error(error) == Some(Errno::ACCESS) {
            report_missing_grant(&*self.interface.network, to);
        }
    }

    /// Returns whether a datagram at the uplink may be a reply to a broadcast or multicast, and the policies admit it.
    fn admits_reply_to_query(&self, from: SocketAddr) -> bool {
        self.last_query.is_some_and(|time| time.elapsed() < PEER_TIMEOUT)
            && self.interface.udp.as_ref().is_some_and(|grants| grants.admits(from, self.local.port()))
    }

    /// Receives a datagram with its sender's address, in the guest's address family.
    pub(crate) fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Datagram>> {
        for _ in 0..MAX_DISCARDED {
            let Some((payload, from)) = ready!(self.poll_sources(context))? else { continue };
            if self.remote.is_none_or(|remote| remote == from) {
                self.interface.count_received(payload.len());
                return Poll::Ready(Ok((payload, in_family(from, self.is_v6))));
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Polls the sources in rotation. Yields `None` for a datagram that is discarded.
    fn poll_sources(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Option<Datagram>>> {
        const SOURCES: usize = 3;
        for _ in 0..SOURCES {
            self.next_source = (self.next_source + 1) % SOURCES;
            match (self.next_source, &mut self.uplink) {
                (0, _) => {
                    let Poll::Ready(Some(Queued { payload, reply, .. })) = self.inbox.poll_recv(context) else {
                        continue;
                    };
                    let client = canonical(in_family(reply.client(), self.is_v6));
                    self.clients.insert(client, Some(reply));
                    return Poll::Ready(Ok(Some((payload, client))));
                }
                (1, _) => {
                    let Poll::Ready((payload, from)) = self.own.poll_receive(context)? else { continue };
                    let server = self.servers.get(&from).copied();
                    if server.is_none() {
                        self.clients.insert(from, None);
                    }
                    return Poll::Ready(Ok(Some((payload, server.unwrap_or(from)))));
                }
                (_, Some(uplink)) => {
                    let Poll::Ready((payload, from)) = uplink.poll_receive(context)? else { continue };
                    // The uplink's port is not published, so it accepts only replies.
                    let connected = self.remote.filter(|_| uplink.connected_to == Some(from));
                    let server = connected.or_else(|| self.servers.get(&from).copied());
                    let server = server.or_else(|| self.admits_reply_to_query(from).then_some(from));
                    return Poll::Ready(Ok(server.map(|server| (payload, server))));
                }
                (_, None) => {}
            }
        }
        Poll::Pending
    }

    /// Returns the socket for traffic that leaves from the node's addresses.
    fn outlet_to_host(&mut self) -> io::Result<&mut Outlet> {
        if self.interface.network.is_host_network() {
            return Ok(&mut self.own);
        }
        match &mut self.uplink {
            Some(uplink) => Ok(uplink),
            none => {
                let (socket, any): (_, SocketAddr) = match self.options.socket(Protocol::Udp, true) {
                    Ok(socket) => (socket, (Ipv6Addr::UNSPECIFIED, 0).into()),
                    // The kernel may lack IPv6.
                    Err(_) => (self.options.socket(Protocol::Udp, false)?, (Ipv4Addr::UNSPECIFIED, 0).into()),
                };
                rustix::net::bind(&socket, &any)?;
                Ok(none.insert(Outlet::new(socket.into(), any.is_ipv6())?))
            }
        }
    }

    fn outlets(&self) -> impl Iterator<Item = &Outlet> {
        [&self.own].into_iter().chain(&self.uplink)
    }
}

impl Outlet {
    fn new(socket: std::net::UdpSocket, is_v6: bool) -> io::Result<Self> {
        Ok(Self { socket: Arc::new(UdpSocket::from_std(socket)?), is_v6, connected_to: None, error: None })
    }

    /// Returns a destination in the socket's address family.
    fn address(&self, destination: SocketAddr) -> io::Result<SocketAddr> {
        match destination.is_ipv6() && !self.is_v6 {
            true => Err(Errno::NETUNREACH.into()),
            false => Ok(in_family(destination, self.is_v6)),
        }
    }

    /// Connects the socket, so that the kernel selects a source address and reports ICMP errors.
    fn connect(&mut self, destination: SocketAddr) -> io::Result<()> {
        if self.connected_to != Some(destination) {
            rustix::net::connect(&*self.socket, &self.address(destination)?)?;
            self.connected_to = Some(destination);
        }
        Ok(())
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Datagram>> {
        if self.connected_to.is_some() {
            let error = self.error.get_or_insert_with(|| Box::pin(wait_for_error(self.socket.clone())));
            if let Poll::Ready(error) = error.as_mut().poll(context) {
                self.error = None;
                return Poll::Ready(Err(error));
            }
        }
        loop {
            ready!(self.socket.poll_recv_ready(context))?;
            let receive = || {
                let mut payload = Vec::with_capacity(MAX_DATAGRAM);
                let (.., from) =
                    rustix::net::recvfrom(&*self.socket, spare_capacity(&mut payload), RecvFlags::empty())?;
                Ok((payload, canonical(from.ok_or(Errno::AFNOSUPPORT)?.try_into()?)))
            };
            match self.socket.try_io(Interest::READABLE, receive) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                received => return Poll::Ready(received),
            }
        }
    }
}

async fn wait_for_error(socket: Arc<UdpSocket>) -> io::Error {
    let take = || socket.take_error()?.ok_or_else(|| io::ErrorKind::WouldBlock.into());
    socket.async_io(Interest::ERROR, take).await.unwrap_or_else(|error| error)
}
