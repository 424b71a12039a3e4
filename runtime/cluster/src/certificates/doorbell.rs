//! Lets `husk join` and `husk leave` wake the agent, which thus needs neither a watch nor a timer outside a cluster.
//!
//! The socket has an abstract address, so it leaves no file behind. Any local user can send to it, which only makes the
//! agent reread its files.

use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;

/// Returns the socket on which the agent with this data directory is woken.
pub(super) fn listen(data_dir: &Path) -> io::Result<tokio::net::UnixDatagram> {
    let socket = UnixDatagram::bind_addr(&address(data_dir)?)?;
    socket.set_nonblocking(true)?;
    socket.try_into()
}

/// Wakes the agent with this data directory, and returns whether there is one.
pub(super) fn ring(data_dir: &Path) -> bool {
    let sent = UnixDatagram::unbound().and_then(|socket| {
        socket.set_nonblocking(true)?;
        socket.send_to_addr(&[0], &address(data_dir)?)
    });
    // A full queue wakes the agent as well.
    sent.err().is_none_or(|error| error.kind() == io::ErrorKind::WouldBlock)
}

#[cfg(target_os = "linux")]
fn address(data_dir: &Path) -> io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::fs::MetadataExt as _;

    let dir = data_dir.metadata()?;
    SocketAddr::from_abstract_name(format!("husk/{}/{}", dir.dev(), dir.ino()))
}

/// Only Linux has abstract addresses.
#[cfg(not(target_os = "linux"))]
fn address(_: &Path) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}
