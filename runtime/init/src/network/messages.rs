//! The rtnetlink(7) messages that configure interfaces, and those that carry options of IPv6 router advertisements.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use super::address::{Address, AnyRoute};

const HEADER_SIZE: usize = 16;
const NLMSG_ERROR: u16 = 2;
const RTM_NEWLINK: u16 = 16;
const RTM_SETLINK: u16 = 19;
const RTM_NEWADDR: u16 = 20;
const RTM_NEWROUTE: u16 = 24;
const RTM_NEWNDUSEROPT: u16 = 68;

/// `NLM_F_REQUEST` and `NLM_F_ACK`.
const REQUEST: u16 = 0x1 | 0x4;
const NLM_F_CREATE: u16 = 0x400;
const IFF_UP: u32 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
const IFLA_LINK: u16 = 5;
const IFLA_LINKINFO: u16 = 18;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_VLAN_ID: u16 = 1;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_BROADCAST: u16 = 4;
const IFA_RT_PRIORITY: u16 = 9;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PRIORITY: u16 = 6;
const RT_TABLE_MAIN: u8 = 254;
const RTPROT_STATIC: u8 = 4;
const RT_SCOPE_LINK: u8 = 253;
const RTN_UNICAST: u8 = 1;
const RTNH_F_ONLINK: u32 = 4;

/// Types of the options with name servers and with search domains (RFC 8106).
const RDNSS: u8 = 25;
const DNSSL: u8 = 31;

/// Whether a request creates or removes its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Add,
    Remove,
}

/// Returns the request that brings an interface up.
pub(super) fn link_up(index: u32) -> Vec<u8> {
    message(RTM_SETLINK, 0, [0, index, IFF_UP, IFF_UP].map(u32::to_ne_bytes).as_flattened())
}

/// Returns the request that sets the MTU of an interface.
pub(super) fn link_mtu(index: u32, mtu: u32) -> Vec<u8> {
    let mut body = [0, index, 0, 0].map(u32::to_ne_bytes).concat();
    attribute(&mut body, IFLA_MTU, &mtu.to_ne_bytes());
    message(RTM_SETLINK, 0, &body)
}

/// Returns the request that creates a VLAN on the interface `parent`.
pub(super) fn add_vlan(name: &str, parent: u32, id: u16) -> Vec<u8> {
    let (mut tag, mut info, mut body) = (Vec::new(), Vec::new(), vec![0; 16]);
    attribute(&mut tag, IFLA_VLAN_ID, &id.to_ne_bytes());
    attribute(&mut info, IFLA_INFO_KIND, b"vlan\0");
    attribute(&mut info, IFLA_INFO_DATA, &tag);

    attribute(&mut body, IFLA_IFNAME, format!("{name}\0").as_bytes());
    attribute(&mut body, IFLA_LINK, &parent.to_ne_bytes());
    attribute(&mut body, IFLA_LINKINFO, &info);
    request(Change::Add, RTM_NEWLINK, &body)
}

/// Returns the request that removes a virtual interface.
pub(super) fn remove_link(index: u32) -> Vec<u8> {
    request(Change::Remove, RTM_NEWLINK, [0, index, 0, 0].map(u32::to_ne_bytes).as_flattened())
}

/// Returns the request for an address. `metric` applies to the route to its subnet.
pub(super) fn address(change: Change, index: u32, address: &Address, metric: u32) -> Vec<u8> {
    let (family, ip) = encode(address.ip);
    let mut body = vec![family, address.prefix, 0, 0];
    body.extend(index.to_ne_bytes());
    attribute(&mut body, IFA_LOCAL, &ip);
    attribute(&mut body, IFA_ADDRESS, &ip);
    attribute(&mut body, IFA_RT_PRIORITY, &metric.to_ne_bytes());
    if let (IpAddr::V4(ip), ..31) = (address.ip, address.prefix) {
        attribute(&mut body, IFA_BROADCAST, &(ip.to_bits() | (u32::MAX >> address.prefix)).to_be_bytes());
    }
    request(change, RTM_NEWADDR, &body)
}

/// Returns the request for a default route. The gateway may be outside the interface's subnet, as with a /32 lease.
pub(super) fn default_route(change: Change, index: u32, gateway: IpAddr, metric: u32) -> Vec<u8> {
    let any = if gateway.is_ipv4() { IpAddr::from([0_u8; 4]) } else { IpAddr::from([0_u8; 16]) };
    route_to(change, index, (any, 0), Some(gateway), metric)
}

/// Returns the request for a route.
pub(super) fn route(change: Change, index: u32, route: AnyRoute, metric: u32) -> Vec<u8> {
    route_to(change, index, (route.destination, route.prefix), route.gateway, metric)
}

fn route_to(change: Change, index: u32, (ip, prefix): (IpAddr, u8), gateway: Option<IpAddr>, metric: u32) -> Vec<u8> {
    let (family, destination) = encode(ip);
    let (scope, flags) = if gateway.is_some() { (0, RTNH_F_ONLINK) } else { (RT_SCOPE_LINK, 0) };
    let mut body = vec![family, prefix, 0, 0, RT_TABLE_MAIN, RTPROT_STATIC, scope, RTN_UNICAST];
    body.extend(flags.to_ne_bytes());
    attribute(&mut body, RTA_DST, &destination);
    attribute(&mut body, RTA_OIF, &index.to_ne_bytes());
    if let Some(gateway) = gateway {
        attribute(&mut body, RTA_GATEWAY, &encode(gateway).1);
    }
    attribute(&mut body, RTA_PRIORITY, &metric.to_ne_bytes());
    request(change, RTM_NEWROUTE, &body)
}

/// Returns the address family and the bytes of an address.
fn encode(ip: IpAddr) -> (u8, Vec<u8>) {
    match ip {
        IpAddr::V4(ip) => (2, ip.octets().into()),
        IpAddr::V6(ip) => (10, ip.octets().into()),
    }
}

/// Appends an attribute and its padding.
fn attribute(body: &mut Vec<u8>, kind: u16, value: &[u8]) {
    body.extend([4 + value.len() as u16, kind].map(u16::to_ne_bytes).as_flattened());
    body.extend(value);
    body.resize(body.len().next_multiple_of(4), 0);
}

/// Completes a request. Each `RTM_DEL*` type follows its `RTM_NEW*` type.
fn request(change: Change, new_kind: u16, body: &[u8]) -> Vec<u8> {
    match change {
        Change::Add => message(new_kind, NLM_F_CREATE, body),
        Change::Remove => message(new_kind + 1, 0, body),
    }
}

fn message(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let length = (HEADER_SIZE + body.len()) as u32;
    [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &(REQUEST | flags).to_ne_bytes(), &[0; 8], body].concat()
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// Returns the body of a message if it has the given type.
fn body(message: &[u8], kind: u16) -> Option<&[u8]> {
    message.get(HEADER_SIZE..).filter(|_| bytes_at(message, 4) == Some(kind.to_ne_bytes()))
}

/// Returns the `errno` of an acknowledgement, which is 0 for success.
pub(super) fn errno(reply: &[u8]) -> Option<i32> {
    bytes_at(body(reply, NLMSG_ERROR)?, 0).map(|code| i32::from_ne_bytes(code).saturating_neg())
}

/// A name server or a search domain from a router advertisement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DnsEntry {
    Server(Ipv6Addr),
    Domain(String),
}

/// One DNS option of a router advertisement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Advertisement {
    /// Index of the interface that received it.
    pub(super) index: u32,
    /// Time for which the entries are valid. Zero withdraws them.
    pub(super) lifetime: Duration,
    pub(super) entries: Vec<DnsEntry>,
}

/// Parses a notification. Returns `None` unless it carries a DNS option.
pub(super) fn advertisement(message: &[u8]) -> Option<Advertisement> {
    // The option follows `struct nduseroptmsg`, and its length is in units of eight bytes.
    let body = body(message, RTM_NEWNDUSEROPT)?;
    let [kind, length] = bytes_at(body, 16)?;
    let data = body.get(24..16 + 8 * usize::from(length))?;
    let entries = match kind {
        RDNSS => {
            let servers = data.as_chunks::<16>().0.iter().map(|octets| Ipv6Addr::from(*octets));
            servers.filter(|ip| !ip.is_unspecified() && !ip.is_multicast()).map(DnsEntry::Server).collect()
        }
        DNSSL => domains(data)?,
        _ => return None,
    };
    let lifetime = Duration::from_secs(u32::from_be_bytes(bytes_at(body, 20)?).into());
    Some(Advertisement { index: u32::from_ne_bytes(bytes_at(body, 4)?), lifetime, entries })
}

/// Parses uncompressed domain names (RFC 1035, 3.1) that are padded with zeros.
fn domains(mut data: &[u8]) -> Option<Vec<DnsEntry>> {
    let (mut domains, mut labels) = (Vec::new(), Vec::new());
    while let Some((length, rest)) = data.split_first() {
        let (label, rest) = rest.split_at_checked(usize::from(*length))?;
        if !label.is_empty() {
            labels.push(std::str::from_utf8(label).ok()?);
        } else if !labels.is_empty() {
            domains.push(DnsEntry::Domain(std::mem::take(&mut labels).join(".")));
        }
        data = rest;
    }
    Some(domains)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notification(kind: u8, data: &[u8]) -> Vec<u8> {
        let option = [kind, 1 + (data.len() / 8) as u8, 0, 0, 0, 0, 2, 88];
        message(RTM_NEWNDUSEROPT, 0, &[&[0; 4][..], &7_u32.to_ne_bytes(), &[0; 8], &option, data].concat())
    }

    #[test]
    fn advertised_servers_and_domains_are_parsed() {
        let server = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 0x53);
        let entries = vec![DnsEntry::Server(server)];
        let expected = Advertisement { index: 7, lifetime: Duration::from_secs(600), entries };
        assert_eq!(advertisement(&notification(RDNSS, &server.octets())), Some(expected));
        let parsed = advertisement(&notification(DNSSL, b"\x05plant\x04test\0\x01a\0\0")).expect("valid");
        assert_eq!(parsed.entries, ["plant.test", "a"].map(|name| DnsEntry::Domain(name.into())));
    }

    #[test]
    fn malformed_options_are_ignored() {
        let whole = notification(RDNSS, &[1; 16]);
        assert!((0..whole.len()).all(|length| advertisement(&whole[..length]).is_none()));
        assert_eq!(advertisement(&notification(DNSSL, b"\x3fshort\0\0")), None);
        assert_eq!(advertisement(&link_up(1)), None);
    }

    #[test]
    fn damaged_options_add_no_entries() {
        for (whole, limit) in [(notification(RDNSS, &[1; 32]), 2), (notification(DNSSL, b"\x05plant\0\0"), 1)] {
            for position in 0..whole.len() {
                for byte in 0..=u8::MAX {
                    let mut damaged = whole.clone();
                    damaged[position] = byte;
                    assert!(advertisement(&damaged).is_none_or(|it| it.entries.len() <= limit), "{position}: {byte}");
                }
            }
        }
    }

    #[test]
    fn acknowledgement_has_a_positive_errno() {
        assert_eq!(errno(&message(NLMSG_ERROR, 0, &(-17_i32).to_ne_bytes())), Some(17));
        assert_eq!(errno(&link_up(1)), None);
    }
}
