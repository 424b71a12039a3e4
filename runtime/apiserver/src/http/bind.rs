//! Binds a TCP port on a machine whose network may not be configured yet.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket};

/// Length of the queue of connections that have not been accepted yet.
const BACKLOG: u32 = 1024;

/// Binds an address, even if no interface has it yet. `::` includes IPv4, also on a kernel without IPv6.
pub(super) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    match listen(address, false) {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != io::ErrorKind::AddrInUse => {
            listen(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())), false)
        }
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            let listener = listen(address, true)?;
            tracing::warn!("no interface has the address {} yet; the API is served there once one has", address.ip());
            Ok(listener)
        }
        bound => bound,
    }
}

/// Binds a listening socket. With `is_absent`, no interface needs to have the address.
pub fn listen(address: SocketAddr, is_absent: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    if is_absent {
        // This option also applies to IPv6 sockets.
        #[cfg(target_os = "linux")]
        sockopt::set_ip_freebind(&socket, true)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn absent_address_is_bound() {
        // No machine has an address that is reserved for documentation. Binding it sends nothing.
        let ip = Ipv4Addr::new(203, 0, 113, 7);
        let listener = bind(SocketAddr::from((ip, 0))).expect("a listener");
        assert_eq!(listener.local_addr().expect("an address").ip(), ip);
    }

    #[tokio::test]
    async fn ipv6_wildcard_accepts_ipv4() {
        let listener = bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))).expect("a listener");
        let port = listener.local_addr().expect("an address").port();
        let _client = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.expect("a connection");
        let (_, from) = listener.accept().await.expect("a connection");
        assert_eq!(from.ip().to_canonical(), Ipv4Addr::LOCALHOST);
    }

    #[tokio::test]
    async fn used_port_is_an_error() {
        let first = bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).expect("a listener");
        let error = bind(first.local_addr().expect("an address")).expect_err("the port is in use");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
