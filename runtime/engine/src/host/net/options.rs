//! Socket options, and the creation of kernel sockets that have them.

use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::time::Duration;

use nix::libc::{self, c_int};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use super::Protocol;

/// Maximum listen backlog of a guest's socket. Each pending connection has a kernel buffer.
pub(crate) const BACKLOG: u16 = 32;

/// Time after which the kernel closes a connection whose peer acknowledges or reads nothing (`TCP_USER_TIMEOUT`).
const PEER_TIMEOUT: Duration = Duration::from_secs(300);

/// The maximum segment size on Ethernet, in bytes.
const ETHERNET_SEGMENT: u64 = 1460;
/// Linux's maximum for `TCP_MAXSEG`.
const MAX_SEGMENT: u64 = 32_767;

/// The options of a guest's socket. They are stored because the kernel socket is created only when the guest binds or
/// connects, and its address family is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// `SO_KEEPALIVE`, if the guest has set it. Otherwise keep-alive is on, so that half-open connections end, but is
    /// reported as off, which is the default in WASI.
    pub(crate) keep_alive: Option<bool>,
    pub(crate) keep_alive_idle: Duration,
    pub(crate) keep_alive_interval: Duration,
    pub(crate) keep_alive_count: u32,
    /// The TTL or hop limit, if the guest has set it.
    pub(crate) hop_limit: Option<u8>,
    /// Size of the kernel's receive buffer, in bytes.
    pub(crate) receive_buffer: u64,
    /// Size of the kernel's send buffer, in bytes.
    pub(crate) send_buffer: u64,
    pub(crate) backlog: u16,
}

impl Options {
    /// Returns the default options for kernel buffers of the given size.
    pub(crate) fn new(buffer: u64) -> Self {
        Self {
            keep_alive: None,
            keep_alive_idle: Duration::from_secs(120),
            keep_alive_interval: Duration::from_secs(30),
            keep_alive_count: 6,
            hop_limit: None,
            receive_buffer: buffer,
            send_buffer: buffer,
            backlog: BACKLOG,
        }
    }

    /// Creates a non-blocking socket. An IPv6 socket also carries IPv4.
    pub(crate) fn socket(&self, protocol: Protocol, is_v6: bool) -> io::Result<OwnedFd> {
        let family = if is_v6 { AddressFamily::INET6 } else { AddressFamily::INET };
        let kind = match protocol {
            Protocol::Tcp => SocketType::STREAM,
            Protocol::Udp => SocketType::DGRAM,
        };
        let socket = rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
        if is_v6 {
            sockopt::set_ipv6_v6only(&socket, false)?;
        }
        if protocol == Protocol::Tcp {
            // WASI has no `TCP_NODELAY`, so a guest could not turn off Nagle's algorithm itself.
            sockopt::set_tcp_nodelay(&socket, true)?;
            // Segments on loopback have 64 KiB. A send buffer that holds fewer than two waits for each delayed ACK.
            let segment = (self.send_buffer / 8).clamp(ETHERNET_SEGMENT, MAX_SEGMENT) as u32;
            nix::sys::socket::setsockopt(&socket, nix::sys::socket::sockopt::TcpMaxSeg, &segment)?;
        }
        self.apply(protocol, &socket)?;
        Ok(socket)
    }

    /// Sets the options on a socket. Accepted connections inherit them from their listener.
    pub(crate) fn apply(&self, protocol: Protocol, socket: &dyn AsFd) -> io::Result<()> {
        let socket = socket.as_fd();
        // The kernel doubles the requested size, and grows a buffer to megabytes if none is set.
        let half = |bytes: u64| usize::try_from(bytes / 2).unwrap_or(usize::MAX);
        sockopt::set_socket_recv_buffer_size(socket, half(self.receive_buffer))?;
        sockopt::set_socket_send_buffer_size(socket, half(self.send_buffer))?;
        if let Some(hops) = self.hop_limit {
            sockopt::set_ip_ttl(socket, hops.into())?;
            if sockopt::socket_domain(socket)? == AddressFamily::INET6 {
                sockopt::set_ipv6_unicast_hops(socket, Some(hops))?;
            }
        }
        if protocol == Protocol::Tcp {
            sockopt::set_socket_keepalive(socket, self.keep_alive.unwrap_or(true))?;
            sockopt::set_tcp_keepidle(socket, self.keep_alive_idle)?;
            sockopt::set_tcp_keepintvl(socket, self.keep_alive_interval)?;
            sockopt::set_tcp_keepcnt(socket, self.keep_alive_count)?;
            // The timeout replaces the probe count, so it must not outlast the probes that the guest asked for.
            let probes = self.keep_alive_idle + self.keep_alive_interval * self.keep_alive_count;
            set_peer_timeout(&socket, if self.keep_alive == Some(true) { probes } else { PEER_TIMEOUT })?;
        }
        Ok(())
    }
}

/// Sets the time after which the kernel closes a connection whose peer acknowledges or reads nothing.
pub(crate) fn set_peer_timeout(socket: &dyn AsFd, timeout: Duration) -> io::Result<()> {
    let milliseconds = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    Ok(sockopt::set_tcp_user_timeout(socket.as_fd(), milliseconds.unsigned_abs())?)
}

/// Sets a socket option for which neither rustix nor nix has a function.
pub(super) fn set_integer_option(socket: BorrowedFd<'_>, level: c_int, name: c_int, value: c_int) -> Result<(), Errno> {
    let length = size_of::<c_int>() as libc::socklen_t;

    // SAFETY: the pointer and the length describe `value`, which the kernel only reads.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, (&raw const value).cast(), length) };
    if result == 0 { Ok(()) } else { Err(Errno::from_raw_os_error(nix::Error::last_raw())) }
}

/// Closes a connection with a reset, so that the client fails at once and the kernel keeps no state.
pub(crate) fn reset(socket: impl AsFd) {
    // If this fails, the connection is closed in the ordinary way.
    let _ = sockopt::set_socket_linger(&socket, Some(Duration::ZERO));
}
