//! Receives datagrams with a deadline.

use std::io;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{RecvFlags, recv};

/// Receives datagrams until `accept` returns a value. Returns `None` after the timeout.
pub(crate) fn receive<T>(
    socket: impl AsFd,
    timeout: Duration,
    mut accept: impl FnMut(&[u8]) -> Option<T>,
) -> io::Result<Option<T>> {
    let (started, mut buffer) = (Instant::now(), [0_u8; 1500]);
    while let Some(left) = timeout.checked_sub(started.elapsed()).filter(|left| !left.is_zero()) {
        set_socket_timeout(&socket, Timeout::Recv, Some(left))?;
        match recv(&socket, &mut buffer[..], RecvFlags::empty()) {
            Ok((length, _)) => {
                if let Some(value) = accept(&buffer[..length]) {
                    return Ok(Some(value));
                }
            }
            // With a timeout set, any signal interrupts the call, and init gets SIGCHLD for every process that exits.
            Err(Errno::AGAIN | Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}
