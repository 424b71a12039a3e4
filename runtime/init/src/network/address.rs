//! The addresses and routes of an interface.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

/// An IPv4 or IPv6 address with its prefix length and its default gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) ip: IpAddr,
    pub(crate) prefix: u8,
    pub(crate) gateway: Option<IpAddr>,
}

/// An IPv4 route. Without a gateway, its destination is on the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) destination: Ipv4Addr,
    pub(crate) prefix: u8,
    pub(crate) gateway: Option<Ipv4Addr>,
}

/// A route of either family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AnyRoute {
    pub(crate) destination: IpAddr,
    pub(crate) prefix: u8,
    pub(crate) gateway: Option<IpAddr>,
}

impl From<Route> for AnyRoute {
    fn from(Route { destination, prefix, gateway }: Route) -> Self {
        Self { destination: destination.into(), prefix, gateway: gateway.map(IpAddr::V4) }
    }
}

impl Address {
    /// Returns whether both are IPv4 addresses, and the subnet of one contains the other.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let (IpAddr::V4(own), IpAddr::V4(theirs)) = (self.ip, other.ip) else { return false };
        (own.to_bits() ^ theirs.to_bits()).leading_zeros() >= self.prefix.min(other.prefix).into()
    }

    /// Parses a unicast address in CIDR notation.
    pub(crate) fn parse(text: &str, gateway: Option<IpAddr>) -> Option<Self> {
        let (ip, prefix) = text.split_once('/')?;
        let ip = ip.parse::<IpAddr>().ok().filter(|ip| !ip.is_unspecified() && !ip.is_multicast())?;
        let prefix = prefix.parse().ok().filter(|prefix| *prefix <= if ip.is_ipv4() { 32 } else { 128 })?;
        Some(Self { ip, prefix, gateway })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.ip, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_requires_a_prefix_length() {
        for valid in ["192.168.1.7/24", "2001:db8::7/64"] {
            assert_eq!(Address::parse(valid, None).expect(valid).to_string(), valid);
        }
        for invalid in ["192.168.1.7", "192.168.1/24", "192.168.1.7/33", "::1/129", "0.0.0.0/0", "/24", "dhcp"] {
            assert_eq!(Address::parse(invalid, None), None, "{invalid}");
        }
    }
}
