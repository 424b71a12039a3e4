//! The messages that a DHCP client sends, and the leases in the replies (RFC 2131, table 5).

use std::net::{IpAddr, Ipv4Addr};
use std::time::Instant;

use dhcproto::v4::{DhcpOption, Flags, Message, MessageType, OptionCode};
use dhcproto::{Decodable as _, Decoder, Name};

use super::state::{Lease, Times};
use crate::network::address::Address;
use crate::network::frames::Mac;

/// Lease time in seconds that is assumed if the server specifies none.
const DEFAULT_LEASE_TIME: u32 = 3600;
/// Offset of the options in a message, and the codes of the two options that have no length.
const OPTIONS_OFFSET: usize = 240;
const PAD: u8 = 0;
const END: u8 = 255;
const REQUESTED_OPTIONS: [OptionCode; 9] = [
    OptionCode::SubnetMask,
    OptionCode::Router,
    OptionCode::DomainNameServer,
    OptionCode::DomainName,
    OptionCode::DomainSearch,
    OptionCode::NtpServers,
    OptionCode::AddressLeaseTime,
    OptionCode::Renewal,
    OptionCode::Rebinding,
];

/// The fields that all messages of a transaction share.
pub(super) struct Identity {
    pub(super) xid: u32,
    pub(super) mac: Mac,
    /// The name under which the server may register the board in the DNS.
    pub(super) hostname: Option<String>,
}

impl Identity {
    /// Returns a message from a client that does not use an address yet.
    pub(super) fn unbound(&self, kind: MessageType, requested: Option<Ipv4Addr>, server: Option<Ipv4Addr>) -> Message {
        let mut message = self.message(kind, Ipv4Addr::UNSPECIFIED);
        if kind != MessageType::Decline {
            // The client has no address at which it could receive a unicast reply.
            message.set_flags(Flags::default().set_broadcast());
        }
        let options = [requested.map(DhcpOption::RequestedIpAddress), server.map(DhcpOption::ServerIdentifier)];
        for option in options.into_iter().flatten() {
            message.opts_mut().insert(option);
        }
        message
    }

    /// Returns the request that extends the lease of an address in use.
    pub(super) fn extension(&self, ip: Ipv4Addr) -> Message {
        self.message(MessageType::Request, ip)
    }

    fn message(&self, kind: MessageType, ip: Ipv4Addr) -> Message {
        let none = Ipv4Addr::UNSPECIFIED;
        let mut message = Message::new_with_id(self.xid, ip, none, none, none, &self.mac);
        message.opts_mut().insert(DhcpOption::MessageType(kind));
        if kind != MessageType::Decline {
            message.opts_mut().insert(DhcpOption::ParameterRequestList(REQUESTED_OPTIONS.into()));
            if let Some(hostname) = &self.hostname {
                message.opts_mut().insert(DhcpOption::Hostname(hostname.clone()));
            }
        }
        message
    }

    /// Returns whether a datagram is a BOOTREPLY in this transaction.
    pub(super) fn is_answered_by(&self, datagram: &[u8]) -> bool {
        let has =
            |offset: usize, expected: &[u8]| datagram.get(offset..).is_some_and(|rest| rest.starts_with(expected));
        has(0, &[2]) && has(4, &self.xid.to_be_bytes()) && has(28, &self.mac)
    }
}

/// Decodes a reply with only the options that the client uses. The library stops at the first malformed option, and
/// panics on some, which would end process 1.
pub(super) fn decode(datagram: &[u8]) -> Option<Message> {
    let (header, mut options) = datagram.split_at_checked(OPTIONS_OFFSET)?;
    let mut kept = header.to_vec();
    loop {
        let size = match *options {
            [PAD, ..] => 1,
            [code, length, ..] if code != END => 2 + usize::from(length),
            _ => break,
        };
        let (option, rest) = options.split_at_checked(size)?;
        let code = OptionCode::from(option[0]);
        if matches!(code, OptionCode::MessageType | OptionCode::ServerIdentifier) || REQUESTED_OPTIONS.contains(&code) {
            kept.extend(option);
        }
        options = rest;
    }
    kept.push(END);
    Message::decode(&mut Decoder::new(&kept)).ok()
}

/// Returns the identifier of the server that sent a reply.
pub(super) fn server(reply: &Message) -> Option<Ipv4Addr> {
    match reply.opts().get(OptionCode::ServerIdentifier) {
        Some(DhcpOption::ServerIdentifier(server)) => Some(*server),
        _ => None,
    }
}

/// Returns whether the address can be that of a host on the network.
pub(super) fn is_unicast(ip: &Ipv4Addr) -> bool {
    !(ip.is_unspecified() || ip.is_broadcast() || ip.is_multicast() || ip.is_loopback())
}

/// Returns the lease of a DHCPACK. Its times count from when it was `requested`.
pub(super) fn lease(reply: &Message, requested: Instant) -> Lease {
    let option = |code| reply.opts().get(code);
    let addresses = |code| match option(code) {
        Some(DhcpOption::Router(list) | DhcpOption::DomainNameServer(list) | DhcpOption::NtpServers(list)) => {
            list.iter().copied().filter(is_unicast).collect()
        }
        _ => Vec::new(),
    };
    let seconds = |code| match option(code) {
        Some(DhcpOption::AddressLeaseTime(time) | DhcpOption::Renewal(time) | DhcpOption::Rebinding(time)) => {
            Some(*time)
        }
        _ => None,
    };
    let prefix = match option(OptionCode::SubnetMask) {
        Some(DhcpOption::SubnetMask(mask)) if !mask.is_unspecified() => mask.to_bits().leading_ones() as u8,
        _ => 24,
    };
    let searches = match (option(OptionCode::DomainSearch), option(OptionCode::DomainName)) {
        (Some(DhcpOption::DomainSearch(names)), _) if !names.is_empty() => names.iter().map(Name::to_ascii).collect(),
        // Some servers list several domains in this option, or end it with a NUL.
        (_, Some(DhcpOption::DomainName(names))) => names.split_terminator([' ', '\0']).map(str::to_owned).collect(),
        _ => Vec::new(),
    };
    let routers: Vec<Ipv4Addr> = addresses(OptionCode::Router);
    let duration = seconds(OptionCode::AddressLeaseTime).unwrap_or(DEFAULT_LEASE_TIME);
    Lease {
        address: Address { ip: reply.yiaddr().into(), prefix, gateway: routers.first().copied().map(IpAddr::V4) },
        nameservers: addresses(OptionCode::DomainNameServer),
        searches,
        time_servers: addresses(OptionCode::NtpServers),
        ip: reply.yiaddr(),
        server: server(reply).filter(is_unicast),
        times: Times::new(requested, duration, seconds(OptionCode::Renewal), seconds(OptionCode::Rebinding)),
    }
}

#[cfg(test)]
mod tests {
    use dhcproto::Encodable as _;

    use super::*;

    const IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);

    fn identity() -> Identity {
        Identity { xid: 7, mac: [2; 6], hostname: Some("pump-3".into()) }
    }

    #[test]
    fn search_list_takes_precedence_over_domain_name() {
        let mut reply = Message::default();
        reply.opts_mut().insert(DhcpOption::DomainName("plant.test hall.test\0".into()));
        assert_eq!(lease(&reply, Instant::now()).searches, ["plant.test", "hall.test"]);
        reply.opts_mut().insert(DhcpOption::DomainSearch(vec!["site.test.".parse().expect("a name")]));
        assert_eq!(lease(&reply, Instant::now()).searches, ["site.test."]);
    }

    #[test]
    fn unusable_servers_are_dropped() {
        let mut reply = Message::default();
        reply.opts_mut().insert(DhcpOption::NtpServers(vec![Ipv4Addr::UNSPECIFIED, Ipv4Addr::BROADCAST, IP]));
        reply.opts_mut().insert(DhcpOption::Router(vec![Ipv4Addr::UNSPECIFIED]));
        let lease = lease(&reply, Instant::now());
        assert_eq!((lease.time_servers, lease.address.gateway), (vec![IP], None));
    }

    #[test]
    fn messages_have_the_fields_of_their_state() {
        let has = |message: &Message, code| message.opts().get(code).is_some();
        let renewal = identity().extension(IP);
        assert!(renewal.ciaddr() == IP && !renewal.flags().broadcast() && has(&renewal, OptionCode::Hostname));
        assert!(!has(&renewal, OptionCode::RequestedIpAddress) && !has(&renewal, OptionCode::ServerIdentifier));
        let decline = identity().unbound(MessageType::Decline, Some(IP), Some(IP));
        assert!(has(&decline, OptionCode::RequestedIpAddress) && has(&decline, OptionCode::ServerIdentifier));
        assert!(!has(&decline, OptionCode::Hostname) && !has(&decline, OptionCode::ParameterRequestList));
    }

    #[test]
    fn malformed_unused_options_are_skipped() {
        let header = &identity().extension(IP).to_vec().expect("encoded")[..OPTIONS_OFFSET];
        // A route with a prefix of 33 bits, an empty FQDN, and a time server.
        let options = [121, 10, 33, 1, 1, 1, 1, 1, 10, 0, 0, 1, PAD, 81, 0, 42, 4, 10, 0, 0, 7, END];
        let reply = decode(&[header, &options].concat()).expect("decoded");
        assert_eq!(lease(&reply, Instant::now()).time_servers, [IP]);
        assert!(decode(&[header, &options[..19]].concat()).is_none());
    }

    #[test]
    fn replies_to_other_clients_are_ignored() {
        let mut datagram = identity().extension(IP).to_vec().expect("encoded");
        assert!(!identity().is_answered_by(&datagram));
        datagram[0] = 2;
        assert!(identity().is_answered_by(&datagram) && !identity().is_answered_by(&datagram[..30]));
        assert!(!Identity { mac: [3; 6], ..identity() }.is_answered_by(&datagram));
        assert!(!Identity { xid: 8, ..identity() }.is_answered_by(&datagram));
    }
}
