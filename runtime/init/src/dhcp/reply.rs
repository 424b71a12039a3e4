//! The replies of DHCP servers, and the leases in them.
//!
//! Any host on the link can send these bytes, and a panic in process 1 stops the kernel. A malformed option is treated
//! as absent.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Instant;

use super::messages::{CHADDR, COOKIE, FILE, Identity, Kind, MAGIC_COOKIE, SNAME, XID, YIADDR, code};
use super::state::{Lease, Times};
use crate::network::address::Address;

const BOOTREPLY: u8 = 2;
/// Lease time in seconds and prefix length that are assumed if the server specifies none.
const DEFAULT_LEASE_TIME: u32 = 3600;
const DEFAULT_PREFIX: u8 = 24;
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
}

impl Reply {
    /// Parses a datagram. Returns `None` unless it is a reply in the transaction of `identity`.
    pub(super) fn parse(datagram: &[u8], identity: &Identity) -> Option<Self> {
        let after = |offset: usize, expected: &[u8]| datagram.get(offset..)?.strip_prefix(expected);
        after(0, &[BOOTREPLY]).and(after(XID, &identity.xid.to_be_bytes())).and(after(CHADDR, &identity.mac))?;
        let mut reply = Self { ip: (*datagram.get(YIADDR..)?.first_chunk::<4>()?).into(), options: Vec::new() };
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
        let gateway = self.addresses(code::ROUTER).first().copied().map(IpAddr::V4);
        let duration = self.number(code::LEASE_TIME).unwrap_or(DEFAULT_LEASE_TIME);
        Lease {
            address: Address { ip: self.ip.into(), prefix: prefix.unwrap_or(DEFAULT_PREFIX), gateway },
            nameservers: self.addresses(code::NAME_SERVER),
            searches: self.searches(),
            time_servers: self.addresses(code::NTP_SERVER),
            ip: self.ip,
            server: self.server().filter(is_unicast),
            times: Times::new(requested, duration, self.number(code::RENEWAL_TIME), self.number(code::REBINDING_TIME)),
        }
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
mod tests {
    use super::*;

    const IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);
    const IDENTITY: Identity = Identity { xid: 7, mac: [2; 6], seconds: 0, hostname: None };
    /// The example of RFC 3397, section 3: two compressed names in three parts.
    const SEARCH_LIST: &[u8] = b"\x77\x09\x03eng\x05appl\x77\x09e\x03com\0\x09ma\x77\x09rketing\xc0\x04";

    fn datagram(options: &[u8]) -> Vec<u8> {
        let mut datagram = IDENTITY.extension(IP);
        datagram[0] = BOOTREPLY;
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
        assert!(Reply::parse(&IDENTITY.extension(IP), &IDENTITY).is_none());
        assert!(Reply::parse(&reply, &Identity { mac: [3; 6], ..IDENTITY }).is_none());
        assert!(Reply::parse(&reply, &Identity { xid: 8, ..IDENTITY }).is_none());
    }

    #[test]
    fn damaged_replies_give_valid_leases_or_none() {
        let times = [51, 4, 255, 255, 255, 255, 58, 4, 0, 0, 0, 9, 59, 4, 0, 0, 1, 0];
        let whole = datagram(&[&[52, 1, 3, 1, 4, 255, 255, 0, 0, 3, 4, 10, 0, 0, 1][..], &times, SEARCH_LIST].concat());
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
