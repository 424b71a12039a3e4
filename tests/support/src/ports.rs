//! Reserves ports for servers that a test starts later, restarts, or expects to be absent.
//!
//! The ports are below the ephemeral range, so the kernel gives them to no other socket. Tests exclude each other by
//! binding a *guard*, a UDP port at a fixed distance from the reserved one. Unlike a lock file, a guard works between
//! users and checkouts, and leaves nothing behind.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::{Range, RangeInclusive};
use std::{mem, process};

/// The ports that can be reserved. Their guards follow them, and end where node ports start.
const PORTS: Range<u16> = 20_000..25_000;
const GUARD_OFFSET: u16 = PORTS.end - PORTS.start;

/// Returns a loopback port that is free for TCP and UDP. No other test gets it until this process exits.
///
/// # Panics
///
/// Panics if all ports are in use.
pub fn reserve() -> u16 {
    *reserve_range(1).start()
}

/// Like [`reserve`], for `count` consecutive ports.
pub fn reserve_range(count: u16) -> RangeInclusive<u16> {
    // Processes start at different ports, so that a port is rarely reused while the children of its last test exit.
    let first = process::id() as usize % PORTS.len();
    let mut candidates = PORTS.cycle().skip(first).take(PORTS.len()).map(|start| start..=start + count - 1);

    candidates
        .find(|range| PORTS.contains(range.end()) && range.clone().all(try_reserve))
        .unwrap_or_else(|| panic!("all loopback ports in {PORTS:?} are in use"))
}

/// Returns the loopback address with a [reserved](reserve) port.
pub fn reserve_address() -> SocketAddr {
    loopback(reserve())
}

fn try_reserve(port: u16) -> bool {
    let Ok(guard) = UdpSocket::bind(loopback(port + GUARD_OFFSET)) else { return false };

    let is_free = TcpListener::bind(loopback(port)).is_ok() && UdpSocket::bind(loopback(port)).is_ok();
    if is_free {
        mem::forget(guard);
    }
    is_free
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_stays_reserved_after_its_server_stops() {
        let address = reserve_address();
        drop(TcpListener::bind(address).expect("the port is free"));

        assert!(!try_reserve(address.port()));
        assert_ne!(reserve(), address.port());
    }
}
