//! Allocation of a loopback address to each pod, so that two pods can use the same port (NET-01).
//!
//! Several agents may run on one machine, each with its own pods. An agent claims an address by binding an abstract
//! socket named after it. There is no file to trust or to leave behind, the claim applies to exactly the users of this
//! loopback interface, and it is released however the owning process exits.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Number of addresses per user of the machine.
const ADDRESSES: u32 = 65_534;
/// The lowest second octet. Lower ones are left for manual configuration.
const FIRST_NET: u8 = 40;
/// Number of second octets over which users are spread, by user ID. The validation of endpoints has the same range.
const NETS: u8 = 200;

/// An allocator of pod addresses.
#[derive(Debug)]
pub(crate) struct Addresses {
    /// The second octet of this user's range, `127.NET.0.0/16`.
    net: u8,
    /// Index of the address that is tried next, modulo the number of addresses.
    next: AtomicU32,
    released: Released,
}

/// The addresses that this agent has released, which are tried first.
type Released = Arc<Mutex<BTreeSet<Ipv4Addr>>>;

/// An address that stays claimed until this value is dropped.
#[derive(Debug)]
pub(crate) struct Address {
    ip: Ipv4Addr,
    /// The bound socket that makes the claim visible to other agents.
    claim: Option<UnixDatagram>,
    released: Released,
}

impl Drop for Address {
    fn drop(&mut self) {
        self.claim = None;
        self.released.lock().unwrap_or_else(PoisonError::into_inner).insert(self.ip);
    }
}

impl Address {
    /// Returns the IP address.
    pub(crate) fn ip(&self) -> Ipv4Addr {
        self.ip
    }
}

impl Addresses {
    /// Returns the allocator for the current user. Other users may share its range.
    pub(crate) fn for_current_user() -> io::Result<Self> {
        let uid = fs::metadata("/proc/self")?.uid();
        let offset = u8::try_from(uid % u32::from(NETS)).unwrap_or_default();
        // Agents start at different offsets, a multiplicative hash of the PID, so that one does not grab the addresses
        // that another releases while it restarts.
        let first = std::process::id().wrapping_mul(0x9E37_79B1) % ADDRESSES;
        Ok(Self { net: FIRST_NET + offset, next: first.into(), released: Arc::default() })
    }

    /// Claims an address that this agent has released, or else the next free one.
    pub(crate) fn allocate(&self) -> io::Result<Address> {
        let released = std::iter::from_fn(|| self.released.lock().unwrap_or_else(PoisonError::into_inner).pop_first());
        let unused = (0..ADDRESSES).map(|_| {
            let [_, _, third, fourth] = (1 + self.next.fetch_add(1, Ordering::Relaxed) % ADDRESSES).to_be_bytes();
            Ipv4Addr::new(127, self.net, third, fourth)
        });
        for ip in released.chain(unused) {
            match self.claim_address(ip) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                taken => return taken,
            }
        }
        Err(io::Error::other("all pod addresses of this machine are in use"))
    }

    /// Claims a specific address that a pod had before.
    pub(crate) fn claim_address(&self, ip: Ipv4Addr) -> io::Result<Address> {
        if ip.octets()[..2] != [127, self.net] {
            return Err(io::Error::other(format!("{ip} is not in this user's pod address range")));
        }
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("husk/pod-address/{ip}"))?)?;
        Ok(Address { ip, claim: Some(socket), released: self.released.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_exclusive_until_dropped() {
        let starting_at = |next: u32| Addresses { net: 250, next: next.into(), released: Arc::default() };
        // Two agents whose users share a range. No real user maps to this range.
        let (one, other) = (starting_at(0), starting_at(0));
        let first = one.allocate().expect("free");
        let second = other.allocate().expect("free");
        assert_ne!(first.ip(), second.ip());
        let ip = first.ip();
        drop(first);
        assert_eq!(one.allocate().expect("free").ip(), ip);
        assert_eq!(other.claim_address(ip).expect("free").ip(), ip);
        assert_eq!(one.claim_address(second.ip()).expect_err("taken").kind(), io::ErrorKind::AddrInUse);
        drop(second);
        let last = starting_at(ADDRESSES - 1);
        let (end, wrapped) = (last.allocate().expect("free"), last.allocate().expect("free"));
        assert_eq!((end.ip(), wrapped.ip()), (Ipv4Addr::new(127, 250, 255, 254), Ipv4Addr::new(127, 250, 0, 1)));
        assert!(one.claim_address(Ipv4Addr::new(127, 250, 0, 2)).is_ok());
        assert!(one.claim_address(Ipv4Addr::LOCALHOST).is_err(), "not in any pod address range");
    }
}
