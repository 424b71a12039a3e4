//! Listening sockets, for the kubelet API and the relay.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpStream};

/// Idle time after which TCP probes a peer, which may have disappeared while it followed a quiet log. It is longer than
/// the interval of a metered tunnel's pings, so that the relay adds no traffic to them.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(240);
/// Delay after `accept` has failed, most likely for lack of file descriptors.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Binds a listening socket. The address `::` includes IPv4.
pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    husk_apiserver::listen(address, false)
}

/// Waits for the next connection, and returns it with the peer's address. Cancelling the call loses no connection.
pub(crate) async fn accept(listener: &TcpListener) -> (TcpStream, IpAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                // The connection also works without these options.
                let _ = stream.set_nodelay(true);
                let _ = sockopt::set_socket_keepalive(&stream, true);
                let _ = sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE);
                return (stream, from.ip().to_canonical());
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
