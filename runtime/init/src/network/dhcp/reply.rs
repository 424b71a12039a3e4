//! The replies of DHCP servers, and the leases in them.
//!
//! Any host on the link can send these bytes, and a panic in process 1 stops the kernel. A malformed option is treated
//! as absent.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Instant;

use super::messages::{CHADDR, COOKIE, FILE, Identity, Kind, MAGIC_COOKIE, SNAME, XID, YIADDR, code};
use super::state::{Lease, Times};
use crate::network::address::{Address, Route};
use crate::network::frames::Mac;

/// Lease time in seconds and prefix length that are assumed if the server specifies none.
const DEFAULT_LEASE_TIME: u32 = 3600;
const DEFAULT_PREFIX: u8 = 24;
/// Minimum lease time in seconds. A shorter lease could expire before it is renewed.
const MIN_LEASE_TIME: u32 = 20;
/// An MTU up to this value is ignored. Some modems specify it for links that carry full frames.
const IMPLAUSIBLE_MTU: u16 = 576;
/// Maximum number of addresses or domains that are read from one option.
const MAX_ENTRIES: usize = 32;
/// Maximum number of labels and compression pointers in one domain name.
const MAX_NAME_PARTS: usize = 128;

/// A reply to a message of this client.
pub(super) struct Reply {
    /// The offered or granted address.
    pub(super) ip: Ipv4Addr,
    /// The codes and values of the options, in order. A long option has several parts (RFC 3396).
    options: Vec<(u8, Vec<u8>)>,
    datagram: Vec<u8>,
}

impl Reply {
    /// Parses a datagram. Returns `None` unless it is a reply in the transaction of `identity`.
    pub(super) fn parse(datagram: &[u8], identity: &Identity) -> Option<Self> {
        datagram.get(XID..)?.strip_prefix(&identity.xid.to_be_bytes())?;
        Self::parse_for(datagram, identity.mac)
    }

    /// Parses a message of any transaction of an interface. The field `op` is ignored, because the type implies it.
    pub(super) fn parse_for(datagram: &[u8], mac: Mac) -> Option<Self> {
        let after = |offset: usize, expected: &[u8]| datagram.get(offset..)?.strip_prefix(expected);
        after(CHADDR, &mac)?;
        let ip = (*datagram.get(YIADDR..)?.first_chunk::<4>()?).into();
        let mut reply = Self { ip, options: Vec::new(), datagram: datagram.into() };
        reply.read_options(after(COOKIE, &MAGIC_COOKIE)?);
        // A server may continue the options in two fields of the header (RFC 2131, 4.1).
        let overload = reply.option(code::OVERLOAD).first().copied().unwrap_or(0);
        for (bit, field) in [(1, FILE..COOKIE), (2, SNAME..FILE)] {
            if overload & bit != 0 {
                reply.read_options(datagram.get(field)?);
            }
        }
        Some(reply)
    }

    /// Appends the options of a field, up to its end marker or to a truncated option.
    fn read_options(&mut self, mut field: &[u8]) {
        loop {
            field = match field {
                [code::PAD, rest @ ..] => rest,
                [code, length, rest @ ..] if *code != code::END => {
                    let Some((value, rest)) = rest.split_at_checked(usize::from(*length)) else { return };
                    self.options.push((*code, value.into()));
                    rest
                }
                _ => return,
            };
        }
    }

    /// Returns the value of an option, which is empty if it is absent.
    fn option(&self, wanted: u8) -> Vec<u8> {
        self.options.iter().filter(|(code, _)| *code == wanted).flat_map(|(_, value)| value).copied().collect()
    }

    fn number(&self, code: u8) -> Option<u32> {
        self.option(code).first_chunk().copied().map(u32::from_be_bytes)
    }

    fn addresses(&self, code: u8) -> Vec<Ipv4Addr> {
        let value = self.option(code);
        value.as_chunks::<4>().0.iter().copied().map(Ipv4Addr::from).filter(is_unicast).take(MAX_ENTRIES).collect()
    }

    /// Returns whether the reply has this type.
    pub(super) fn is(&self, kind: Kind) -> bool {
        self.option(code::MESSAGE_TYPE).first() == Some(&(kind as u8))
    }

    /// Returns the identifier of the server that sent the reply.
    pub(super) fn server(&self) -> Option<Ipv4Addr> {
        self.number(code::SERVER_IDENTIFIER).map(Ipv4Addr::from_bits)
    }

    /// Returns the lease of a DHCPACK. Its times count from when it was `requested`.
    pub(super) fn lease(&self, requested: Instant) -> Lease {
        let is_mask = |mask: &u32| *mask != 0 && mask.leading_ones() == mask.count_ones();
        let prefix = self.number(code::SUBNET_MASK).filter(is_mask).map(|mask| mask.leading_ones() as u8);

        let mut routes = self.routes();
        let default = routes.iter().position(|route| route.prefix == 0 && route.gateway.is_some());
        let gateway = default.and_then(|position| routes.remove(position).gateway).map(IpAddr::V4);

        let mtu = self.option(code::MTU).first_chunk().copied().map(u16::from_be_bytes);
        let duration = self.number(code::LEASE_TIME).unwrap_or(DEFAULT_LEASE_TIME).max(MIN_LEASE_TIME);
        Lease {
            address: Address { ip: self.ip.into(), prefix: prefix.unwrap_or(DEFAULT_PREFIX), gateway },
            routes,
            mtu: mtu.filter(|mtu| *mtu > IMPLAUSIBLE_MTU),
            nameservers: self.addresses(code::NAME_SERVER),
            searches: self.searches(),
            time_servers: self.addresses(code::NTP_SERVER),
            ip: self.ip,
            server: self.server().filter(is_unicast),
            ack: self.datagram.clone(),
            times: Times::new(requested, duration, self.number(code::RENEWAL_TIME), self.number(code::REBINDING_TIME)),
        }
    }

    /// Returns the classless routes, with one default route at most.
    fn routes(&self) -> Vec<Route> {
        let mut lists = [code::CLASSLESS_ROUTES, code::MICROSOFT_ROUTES].into_iter().map(|code| self.option(code));
        let list = lists.find(|list| !list.is_empty()).unwrap_or_default();
        let mut rest = list.as_slice();
        let (defaults, mut routes): (Vec<_>, Vec<_>) =
            std::iter::from_fn(|| read_route(&mut rest)).partition(|route| route.prefix == 0);

        // RFC 3442 ignores the router if there are routes, but then a list without a default route would cut the uplink.
        let via = |router: &Ipv4Addr| Route { destination: Ipv4Addr::UNSPECIFIED, prefix: 0, gateway: Some(*router) };
        routes.extend(defaults.first().copied().or_else(|| self.addresses(code::ROUTER).first().map(via)));

        // The client's own address as the gateway means that the destination is on the link.
        for route in &mut routes {
            route.gateway.take_if(|gateway| *gateway == self.ip);
        }
        routes
    }

    fn searches(&self) -> Vec<String> {
        let (list, mut offset) = (self.option(code::DOMAIN_SEARCH), 0);
        let mut names: Vec<_> = (0..MAX_ENTRIES).map_while(|_| read_name(&list, &mut offset)).collect();
        if names.is_empty() {
            // Some servers list several domains in this option, or end it with a NUL.
            let text = String::from_utf8(self.option(code::DOMAIN_NAME)).unwrap_or_default();
            names.extend(text.split_terminator([' ', '\0']).take(MAX_ENTRIES).map(str::to_owned));
        }
        names
    }
}

/// Removes the first route from a list (RFC 3442), in which a destination has only its significant bytes.
fn read_route(list: &mut &[u8]) -> Option<Route> {
    let (&prefix, rest) = list.split_first().filter(|(prefix, _)| **prefix <= 32)?;
    let (significant, rest) = rest.split_at_checked(prefix.div_ceil(8).into())?;
    let (gateway, rest) = rest.split_first_chunk::<4>()?;
    *list = rest;

    let mut destination = [0; 4];
    destination[..significant.len()].copy_from_slice(significant);
    let mask = !u32::MAX.unbounded_shr(prefix.into());
    let destination = Ipv4Addr::from_bits(u32::from_be_bytes(destination) & mask);
    Some(Route { destination, prefix, gateway: Some(Ipv4Addr::from(*gateway)).filter(is_unicast) })
}

/// Reads a domain name that may be compressed (RFC 1035, 4.1.4), and advances `offset` to the next one.
fn read_name(list: &[u8], offset: &mut usize) -> Option<String> {
    let (mut labels, mut position, mut end) = (Vec::new(), *offset, None);
    for _ in 0..MAX_NAME_PARTS {
        match *list.get(position..)? {
            [0, ..] => {
                *offset = end.unwrap_or(position + 1);
                return Some(labels.join("."));
            }
            [length @ 1..=63, ref rest @ ..] => {
                labels.push(std::str::from_utf8(rest.get(..usize::from(length))?).ok()?);
                position += 1 + usize::from(length);
            }
            [high @ 0xc0..=0xff, low, ..] => {
                end.get_or_insert(position + 2);
                position = usize::from(u16::from_be_bytes([high & 0x3f, low]));
            }
            _ => break,
        }
    }
    None
}

/// Returns whether the address can be that of a host on the network.
pub(super) fn is_unicast(ip: &Ipv4Addr) -> bool {
    !(ip.is_unspecified() || ip.is_broadcast() || ip.is_multicast() || ip.is_loopback())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);
    const IDENTITY: Identity = Identity { xid: 7, mac: [2; 6], seconds: 0, wants_broadcast: true, hostname: None };
    /// The example of RFC 3397, section 3: two compressed names in three parts.
    const SEARCH_LIST: &[u8] = b"\x77\x09\x03eng\x05appl\x77\x09e\x03com\0\x09ma\x77\x09rketing\xc0\x04";

    /// Returns a reply with these options, for the Ethernet address `[2; 6]`.
    pub(crate) fn datagram(options: &[u8]) -> Vec<u8> {
        let mut datagram = IDENTITY.extension(IP);
        datagram[0] = 2;
        datagram.truncate(240);
        [&datagram, options].concat()
    }

    fn lease(datagram: &[u8]) -> Lease {
        Reply::parse(datagram, &IDENTITY).expect("a reply").lease(Instant::now())
    }

    #[test]
    fn search_list_takes_precedence_over_domain_name() {
        let domain = b"\x0f\x15plant.test hall.test\0";
        assert_eq!(lease(&datagram(domain)).searches, ["plant.test", "hall.test"]);
        let both = datagram(&[domain, SEARCH_LIST].concat());
        assert_eq!(lease(&both).searches, ["eng.apple.com", "marketing.apple.com"]);
    }

    #[test]
    fn pointer_loop_ends_the_search_list() {
        assert_eq!(lease(&datagram(b"\x77\x07\x01a\0\x01b\xc0\x03")).searches, ["a"]);
    }

    #[test]
    fn unusable_values_are_dropped() {
        let options = [42, 13, 0, 0, 0, 0, 255, 255, 255, 255, 10, 0, 0, 7, 1, 3, 4, 0, 0, 0, 0, 1, 4, 0, 0, 0, 255];
        let Lease { time_servers, address, .. } = lease(&datagram(&options));
        assert_eq!((time_servers, address.gateway, address.prefix), (vec![IP], None, DEFAULT_PREFIX));
    }

    #[test]
    fn malformed_options_do_not_hide_others() {
        // A route with a prefix of 33 bits, an empty mask, a time server, and a truncated router.
        let options = [121, 10, 33, 1, 1, 1, 1, 1, 10, 0, 0, 1, 0, 1, 0, 42, 4, 10, 0, 0, 7, 3, 4, 10];
        let lease = lease(&datagram(&options));
        assert_eq!((lease.time_servers, lease.address.gateway), (vec![IP], None));
    }

    #[test]
    fn options_continue_in_the_header() {
        let servers = |overload| {
            let mut datagram = datagram(&[52, 1, overload, 42, 2, 10, 0, 255]);
            datagram[FILE..FILE + 5].copy_from_slice(&[42, 2, 0, 7, 255]);
            datagram[SNAME..SNAME + 7].copy_from_slice(&[42, 4, 10, 0, 0, 8, 255]);
            lease(&datagram).time_servers
        };
        assert_eq!([0, 1, 3].map(servers), [vec![], vec![IP], vec![IP, Ipv4Addr::new(10, 0, 0, 8)]]);
    }

    #[test]
    fn replies_to_other_clients_are_ignored() {
        let reply = datagram(&[53, 1, 5]);
        assert!(Reply::parse(&reply, &IDENTITY).is_some_and(|reply| reply.is(Kind::Ack) && !reply.is(Kind::Nak)));
        assert!(Reply::parse(&reply, &Identity { mac: [3; 6], ..IDENTITY }).is_none());
        assert!(Reply::parse(&reply, &Identity { xid: 8, ..IDENTITY }).is_none());
    }

    #[test]
    fn damaged_replies_give_valid_leases_or_none() {
        let times = [51, 4, 255, 255, 255, 255, 58, 4, 0, 0, 0, 9, 59, 4, 0, 0, 1, 0];
        let whole = datagram(
            &[
                &[52, 1, 3, 1, 4, 255, 255, 0, 0, 3, 4, 10, 0, 0, 1][..],
                &times,
                &[121, 6, 8, 10, 10, 0, 0, 1],
                SEARCH_LIST,
            ]
            .concat(),
        );
        for position in 0..whole.len() {
            assert_eq!(Reply::parse(&whole[..position], &IDENTITY).is_some(), position >= 240);
            for byte in 0..=u8::MAX {
                let mut damaged = whole.clone();
                damaged[position] = byte;
                let lease = Reply::parse(&damaged, &IDENTITY).map(|reply| reply.lease(Instant::now()));
                assert!(lease.is_none_or(|lease| (1..=32).contains(&lease.address.prefix)), "{position}: {byte}");
            }
        }
    }
}
