//! The sockets of the DNS client.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hickory_resolver::net::runtime::{DnsUdpSocket, RuntimeProvider, TokioRuntimeProvider};
use tokio::net::UdpSocket;

/// Flags and response codes in the header of a message (RFC 1035, 4.1.1).
const AUTHORITATIVE: u16 = 0x0400;
const TRUNCATED: u16 = 0x0200;
const RECURSION_AVAILABLE: u16 = 0x0080;
const RESPONSE_CODE: u16 = 0x000f;
const REFUSED: u8 = 5;

/// Opens the sockets for one server. Hickory's configuration has no field for the zone of a link-local address.
#[derive(Clone)]
pub(super) struct Connector {
    address: SocketAddr,
    tokio: TokioRuntimeProvider,
}

impl Connector {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self { address, tokio: TokioRuntimeProvider::default() }
    }
}

type Opening<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

impl RuntimeProvider for Connector {
    type Handle = <TokioRuntimeProvider as RuntimeProvider>::Handle;
    type Timer = <TokioRuntimeProvider as RuntimeProvider>::Timer;
    type Udp = TolerantSocket;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;

    fn create_handle(&self) -> Self::Handle {
        self.tokio.create_handle()
    }

    fn connect_tcp(&self, _: SocketAddr, local: Option<SocketAddr>, timeout: Option<Duration>) -> Opening<Self::Tcp> {
        self.tokio.connect_tcp(self.address, local, timeout)
    }

    fn bind_udp(&self, local: SocketAddr, _: SocketAddr) -> Opening<Self::Udp> {
        let (binding, address) = (self.tokio.bind_udp(local, self.address), self.address);
        Box::pin(async move {
            let socket = binding.await?;
            // Connecting binds the socket to the zone's interface, which then applies to every datagram.
            if matches!(address, SocketAddr::V6(address) if address.scope_id() != 0) {
                socket.connect(address).await?;
            }
            Ok(TolerantSocket(socket))
        })
    }
}

/// A socket that applies [`normalize`] to each response.
pub(super) struct TolerantSocket(UdpSocket);

impl DnsUdpSocket for TolerantSocket {
    type Time = <UdpSocket as DnsUdpSocket>::Time;

    fn poll_recv_from(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<(usize, SocketAddr)>> {
        let (length, from) = ready!(DnsUdpSocket::poll_recv_from(&self.0, cx, buffer))?;
        if let Some(header) = buffer[..length].first_chunk_mut() {
            normalize(header);
        }
        Poll::Ready(Ok((length, from)))
    }

    fn poll_send_to(&self, cx: &mut Context<'_>, buffer: &[u8], to: SocketAddr) -> Poll<io::Result<usize>> {
        self.0.poll_send_to(cx, buffer, to)
    }
}

/// Rewrites the header of a response so that Hickory treats it as glibc does.
///
/// Hickory rejects a message with any malformed record, so the counts of the sections that are not needed are cleared.
fn normalize(header: &mut [u8; 12]) {
    const ANSWERS: usize = 6;
    const AUTHORITIES: usize = 8;
    const ADDITIONALS: usize = 10;

    let flags = u16::from_be_bytes([header[2], header[3]]);
    let first_unused = if flags & TRUNCATED != 0 {
        ANSWERS
    } else if header[ANSWERS..AUTHORITIES] != [0, 0] {
        AUTHORITIES
    } else {
        // An empty response from a server that does not recurse is no proof that the name has no address.
        if flags & (AUTHORITATIVE | RECURSION_AVAILABLE | RESPONSE_CODE) == 0 {
            header[3] |= REFUSED;
        }
        ADDITIONALS
    };
    header[first_unused..].fill(0);
}
