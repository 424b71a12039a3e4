//! The node's network interfaces, as far as broadcast and multicast depend on them.

use std::io;
use std::net::IpAddr;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::{InterfaceFlags, if_nametoindex};

/// An IP address of an interface that is up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkAddress {
    pub(super) name: String,
    /// The interface's index. An interface that is created again gets a new one.
    pub(super) index: u32,
    pub(super) ip: IpAddr,
    /// The broadcast address of the subnet, if it has one.
    pub(super) broadcast: Option<IpAddr>,
    /// Whether the interface is attached to a broadcast medium, unlike loopback, tunnels and most cellular modems.
    pub(super) is_lan: bool,
}

impl LinkAddress {
    /// Reads the addresses of all interfaces from the kernel.
    pub fn read_all() -> io::Result<Vec<Self>> {
        let up = getifaddrs()?.filter(|entry| entry.flags.contains(InterfaceFlags::IFF_UP));
        up.filter_map(|entry| Self::new(&entry).transpose()).collect()
    }

    fn new(entry: &InterfaceAddress) -> io::Result<Option<Self>> {
        let v4 = entry.address.and_then(|address| Some(address.as_sockaddr_in()?.ip()));
        let v6 = entry.address.and_then(|address| Some(address.as_sockaddr_in6()?.ip()));
        let Some(ip) = v4.map(IpAddr::from).or(v6.map(IpAddr::from)) else { return Ok(None) };

        // A subnet with a prefix of 31 or 32 bits has no broadcast address.
        let mask = entry.netmask.and_then(|mask| Some(mask.as_sockaddr_in()?.ip()));
        let broadcast = v4.zip(mask.filter(|mask| mask.to_bits().count_zeros() > 1)).map(|(ip, mask)| ip | !mask);

        // An IPv4 address may have a label such as `eth0:1`.
        let name = entry.interface_name.split(':').next().unwrap_or_default();
        let index = match if_nametoindex(name) {
            Err(nix::Error::ENODEV) => return Ok(None),
            result => result?,
        };

        let is_lan = entry.flags.contains(InterfaceFlags::IFF_BROADCAST);
        Ok(Some(Self { name: name.to_owned(), index, ip, broadcast: broadcast.map(IpAddr::from), is_lan }))
    }
}
