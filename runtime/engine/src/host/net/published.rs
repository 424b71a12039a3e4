//! Ports of the node whose traffic goes to guests: `hostPort`, `NodePort` and `LoadBalancer` (NET-02, NET-03).

use std::future::poll_fn;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::os::fd::{AsFd as _, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, ready};
use std::time::Duration;

use nix::libc::{in6_addr, in6_pktinfo};
use nix::sys::socket::{self as nix_socket, ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, sockopt};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;

use super::claim::{self, Step};
use super::datagram::MAX_DATAGRAM;
use super::interface::report_drop;
use super::options::reset;
use super::ports::Inbox;
use super::{Network, Options, Ports, Protocol, canonical, in_family};

/// Listen backlog of a published port.
const BACKLOG: i32 = 256;
/// Maximum number of connections per published port that wait for room in a guest's backlog.
const MAX_WAITING: usize = 128;
/// Maximum time that a connection waits for room in a guest's backlog.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after an error from `accept`, which typically means that the node is out of file descriptors.
const ERROR_DELAY: Duration = Duration::from_millis(100);

/// Selects the pod for each client of a published port. It is called on the guests' threads and must not block.
pub trait Dispatch: Send + Sync + 'static {
    /// Applies the policies to a new connection or a datagram. Returns `None` to reject it.
    fn select(&self, client: SocketAddr) -> Option<Selected>;
}

/// The pod that receives a client's traffic.
#[derive(Clone, Debug)]
pub struct Selected {
    /// The pod's address and port.
    pub address: SocketAddrV4,
    /// The pod's network, which is notified of faults.
    pub network: Arc<dyn Network>,
}

/// A published port. Dropping it frees the port at once, and leaves established connections open.
#[derive(Debug)]
pub struct Published {
    socket: HostSocket,
    task: AbortHandle,
}

/// A socket that can be closed while tasks and guests still refer to it.
#[derive(Clone, Debug)]
pub(super) struct HostSocket(Arc<Mutex<Option<AsyncFd<OwnedFd>>>>);

/// The path of a reply to a datagram that arrived at a published port.
#[derive(Clone, Debug)]
pub(crate) struct ReplyPath {
    socket: HostSocket,
    /// The client's address, in the socket's address family.
    client: SocketAddr,
    /// The node address that the client sent to. A reply from any other address would be discarded.
    local: Option<IpAddr>,
}

impl Published {
    /// Listens on a port of the node, with kernel buffers of `socket_buffer` bytes.
    pub(crate) fn bind(
        protocol: Protocol,
        (ip, port): (Option<IpAddr>, u16),
        socket_buffer: u64,
        ports: Ports,
        dispatch: Arc<dyn Dispatch>,
        threads: &Handle,
    ) -> io::Result<Self> {
        let socket = bind(protocol, ip, port, &Options::new(socket_buffer))?;
        let socket = HostSocket::register(socket, threads)?;

        let forwarder = Forwarder { socket: socket.clone(), ports, dispatch };
        let forwarding: std::pin::Pin<Box<dyn Future<Output = ()> + Send>> = match protocol {
            Protocol::Tcp => Box::pin(forwarder.connections()),
            Protocol::Udp => Box::pin(forwarder.datagrams(None)),
        };
        Ok(Self { socket, task: threads.spawn(forwarding).abort_handle() })
    }

    /// Binds a UDP socket to a group's address, and forwards the datagrams that arrive on the interface `link`.
    pub(super) fn for_group(
        socket: OwnedFd,
        group: SocketAddr,
        link: u32,
        ports: Ports,
        dispatch: Arc<dyn Dispatch>,
        threads: &Handle,
    ) -> io::Result<Self> {
        request_packet_info(&socket, group.ip())?;
        claim::for_pod(&socket, group, Step::Bind)?;

        let socket = HostSocket::register(socket, threads)?;
        let task = threads.spawn(Forwarder { socket: socket.clone(), ports, dispatch }.datagrams(Some(link)));
        Ok(Self { socket, task: task.abort_handle() })
    }

    pub(super) fn socket(&self) -> &HostSocket {
        &self.socket
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        self.task.abort();
        self.socket.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

/// Binds a port of the node.
fn bind(protocol: Protocol, ip: Option<IpAddr>, port: u16, options: &Options) -> io::Result<OwnedFd> {
    let (socket, ip) = match ip {
        Some(ip) => {
            let socket = options.socket(protocol, ip.is_ipv6())?;
            sockopt::set_ip_freebind(&socket, true)?;
            if ip.is_ipv6() {
                sockopt::set_ipv6_v6only(&socket, true)?;
            }
            (socket, ip)
        }
        None => match options.socket(protocol, true) {
            Ok(socket) => (socket, Ipv6Addr::UNSPECIFIED.into()),
            // The kernel may lack IPv6.
            Err(_) => (options.socket(protocol, false)?, Ipv4Addr::UNSPECIFIED.into()),
        },
    };
    match protocol {
        Protocol::Tcp => sockopt::set_socket_reuseaddr(&socket, true)?,
        Protocol::Udp => request_packet_info(&socket, ip)?,
    }

    let address = SocketAddr::new(ip, port);
    claim::for_node(&socket, address, Step::Bind)?;
    if protocol == Protocol::Tcp {
        claim::for_node(&socket, address, Step::Listen(BACKLOG))?;
    }
    Ok(socket)
}

/// Makes a UDP socket of the family of `ip` report the local address and the interface of each datagram.
fn request_packet_info(socket: &OwnedFd, ip: IpAddr) -> nix::Result<()> {
    match ip {
        IpAddr::V4(_) => nix_socket::setsockopt(socket, nix_socket::sockopt::Ipv4PacketInfo, &true),
        IpAddr::V6(_) => nix_socket::setsockopt(socket, nix_socket::sockopt::Ipv6RecvPacketInfo, &true),
    }
}

impl HostSocket {
    fn register(socket: OwnedFd, threads: &Handle) -> io::Result<Self> {
        let _runtime = threads.enter();
        // SAFETY: an `OwnedFd` keeps the same open descriptor until it is dropped.
        let socket = unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?;
        Ok(Self(Arc::new(Mutex::new(Some(socket)))))
    }

    /// Calls `work` with exclusive use of the socket, unless it is closed.
    pub(super) fn with<T>(&self, work: impl FnOnce(BorrowedFd<'_>) -> T) -> Option<T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(|socket| work(socket.as_fd()))
    }

    /// Sends a datagram that is not a reply. It is lost if the socket is closed or its send buffer is full.
    pub(super) fn send(&self, payload: &[u8], to: SocketAddr) -> io::Result<()> {
        let is_v6 = self.with(|socket| sockopt::socket_domain(socket)).transpose()? == Some(AddressFamily::INET6);
        ReplyPath { socket: self.clone(), client: in_family(to, is_v6), local: None }.send(payload)
    }

    /// Waits until the socket is readable and `operation` does not block. Never completes once the socket is closed.
    async fn read<T>(&self, mut operation: impl FnMut(&OwnedFd) -> io::Result<T>) -> io::Result<T> {
        poll_fn(|context| {
            let socket = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(socket) = &*socket else { return Poll::Pending };
            loop {
                let mut guard = ready!(socket.poll_read_ready(context))?;
                if let Ok(result) = guard.try_io(|socket| operation(socket.get_ref())) {
                    return Poll::Ready(result);
                }
            }
        })
        .await
    }
}

/// The task of a published port.
struct Forwarder {
    socket: HostSocket,
    ports: Ports,
    dispatch: Arc<dyn Dispatch>,
}

impl Forwarder {
    async fn connections(self) {
        let waiting = Arc::new(Semaphore::new(MAX_WAITING));
        let accept = |listener: &OwnedFd| {
            let (socket, client) =
                rustix::net::acceptfrom_with(listener, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
            Ok((TcpStream::from(socket), canonical(client.ok_or(Errno::AFNOSUPPORT)?.try_into()?)))
        };
        // While too many connections wait, new ones stay in the kernel's backlog. The semaphore is never closed.
        while let Ok(permit) = waiting.clone().acquire_owned().await {
            let Ok((stream, client)) = self.socket.read(accept).await else {
                tokio::time::sleep(ERROR_DELAY).await;
                continue;
            };
            let Some((selected, Inbox::Tcp(inbox))) = self.select(Protocol::Tcp, client) else {
                reset(stream);
                continue;
            };
            match inbox.try_send((stream, client)) {
                Ok(()) => {}
                Err(mpsc::error::TrySendError::Closed((stream, _))) => reset(stream),
                Err(mpsc::error::TrySendError::Full(connection)) => {
                    husk_util::task::spawn(async move {
                        if let Err(mpsc::error::SendTimeoutError::Timeout((stream, _))) =
                            inbox.send_timeout(connection, BACKLOG_TIMEOUT).await
                        {
                            let cause = "the container does not accept them fast enough; raise its CPU limit, or \
                                         limit the clients with a NetworkPolicy";
                            report_drop(&*selected.network, Protocol::Tcp, selected.address.port(), cause);
                            reset(stream);
                        }
                        drop(permit);
                    });
                }
            }
        }
    }

    /// Forwards datagrams. With `only_link`, it discards those from other interfaces.
    async fn datagrams(self, only_link: Option<u32>) {
        let mut buffer = vec![0; MAX_DATAGRAM];
        loop {
            let received = self.socket.read(|socket| receive(socket, &mut buffer)).await;
            let Ok(Received { length, client, local, link }) = received else {
                tokio::time::sleep(ERROR_DELAY).await;
                continue;
            };
            if only_link.is_some() && link != only_link {
                continue;
            }
            let Some((selected, Inbox::Udp(queue))) = self.select(Protocol::Udp, canonical(client)) else { continue };
            if !queue.push(&buffer[..length], ReplyPath { socket: self.socket.clone(), client, local }) {
                let cause = "the container does not read them fast enough; raise its CPU limit or \
                             husk.guestSocketBuffer";
                report_drop(&*selected.network, Protocol::Udp, selected.address.port(), cause);
            }
        }
    }

    fn select(&self, protocol: Protocol, client: SocketAddr) -> Option<(Selected, Inbox)> {
        let selected = self.dispatch.select(client)?;
        let inbox = self.ports.get(protocol, selected.address)?.inbox;
        if inbox.is_none() {
            let message = format_args!(
                "{protocol} port {} is published, but the container listens on localhost only; listen on 0.0.0.0 or [::]",
                selected.address.port()
            );
            selected.network.warn("PortNotReachable", message);
        }
        Some((selected, inbox?))
    }
}

/// A datagram that has been read into a buffer.
struct Received {
    length: usize,
    client: SocketAddr,
    /// The local address for replies.
    local: Option<IpAddr>,
    /// The index of the interface on which the datagram arrived.
    link: Option<u32>,
}

fn receive(socket: &OwnedFd, buffer: &mut [u8]) -> io::Result<Received> {
    let (mut parts, mut control) = ([IoSliceMut::new(buffer)], nix::cmsg_space!(in6_pktinfo));
    let message =
        nix_socket::recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;
    let arrival = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some((IpAddr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()), info.ipi_ifindex.cast_unsigned()))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => Some((IpAddr::from(info.ipi6_addr.s6_addr), info.ipi6_ifindex)),
        _ => None,
    });
    let client = message.address.and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|address| SocketAddr::from(*address));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::from(*address)))
    });
    let (local, link) = arrival.unzip();
    // With `ip_nonlocal_bind`, the kernel would accept an IPv6 group as the source of a reply.
    let local = local.filter(|ip| !ip.is_multicast());
    Ok(Received { length: message.bytes, client: client.ok_or(Errno::AFNOSUPPORT)?, local, link })
}

impl ReplyPath {
    /// Returns the client's address.
    pub(crate) fn client(&self) -> SocketAddr {
        canonical(self.client)
    }

    /// Returns whether the socket at which the request arrived still exists.
    pub(super) fn is_open(&self) -> bool {
        self.socket.with(|_| ()).is_some()
    }

    /// Sends a reply. It is lost if the port is no longer published or its send buffer is full.
    pub(crate) fn send(&self, payload: &[u8]) -> io::Result<()> {
        let socket = self.socket.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(socket) = &*socket else { return Ok(()) };
        let (parts, client) = ([IoSlice::new(payload)], SockaddrStorage::from(self.client));
        let send = |control: &[ControlMessage<'_>]| {
            nix_socket::sendmsg(socket.as_raw_fd(), &parts, control, MsgFlags::empty(), Some(&client))
        };
        let from_local = match self.local.map(|ip| in_family((ip, 0).into(), self.client.is_ipv6()).ip()) {
            Some(IpAddr::V4(ip)) => {
                let address = |ip: Ipv4Addr| nix::libc::in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
                let info = nix::libc::in_pktinfo {
                    ipi_ifindex: 0,
                    ipi_spec_dst: address(ip),
                    ipi_addr: address(Ipv4Addr::UNSPECIFIED),
                };
                send(&[ControlMessage::Ipv4PacketInfo(&info)])
            }
            Some(IpAddr::V6(ip)) => {
                let info = in6_pktinfo { ipi6_addr: in6_addr { s6_addr: ip.octets() }, ipi6_ifindex: 0 };
                send(&[ControlMessage::Ipv6PacketInfo(&info)])
            }
            None => send(&[]),
        };
        // The request may have been a broadcast, whose destination is not a valid source.
        match from_local.or_else(|_| send(&[])) {
            Ok(_) | Err(nix::Error::EAGAIN) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
