//! The messages that a DHCP client sends (RFC 2131, table 5).

use std::net::Ipv4Addr;

use crate::network::frames::Mac;

/// Offsets of the fields of a message.
pub(super) const XID: usize = 4;
pub(super) const YIADDR: usize = 16;
pub(super) const CHADDR: usize = 28;
pub(super) const SNAME: usize = 44;
pub(super) const FILE: usize = 108;
pub(super) const COOKIE: usize = 236;
/// The bytes that precede the options.
pub(super) const MAGIC_COOKIE: [u8; 4] = [99, 130, 83, 99];
/// Minimum message size in bytes. Relays drop shorter messages (RFC 1542, 2.1).
const MIN_SIZE: usize = 300;
/// Maximum size of a reply in bytes. The default of 576 is too small for a long list of routes.
const MAX_REPLY_SIZE: u16 = 1280;
/// The flag that requests a reply by broadcast.
const BROADCAST: u16 = 0x8000;

/// Option codes (RFC 2132, RFC 3397, RFC 3442).
pub(super) mod code {
    pub(crate) const PAD: u8 = 0;
    pub(crate) const SUBNET_MASK: u8 = 1;
    pub(crate) const ROUTER: u8 = 3;
    pub(crate) const NAME_SERVER: u8 = 6;
    pub(crate) const HOST_NAME: u8 = 12;
    pub(crate) const DOMAIN_NAME: u8 = 15;
    pub(crate) const MTU: u8 = 26;
    pub(crate) const NTP_SERVER: u8 = 42;
    pub(crate) const REQUESTED_ADDRESS: u8 = 50;
    pub(crate) const LEASE_TIME: u8 = 51;
    pub(crate) const OVERLOAD: u8 = 52;
    pub(crate) const MESSAGE_TYPE: u8 = 53;
    pub(crate) const SERVER_IDENTIFIER: u8 = 54;
    pub(crate) const PARAMETER_LIST: u8 = 55;
    pub(crate) const MAX_MESSAGE_SIZE: u8 = 57;
    pub(crate) const RENEWAL_TIME: u8 = 58;
    pub(crate) const REBINDING_TIME: u8 = 59;
    pub(crate) const CLIENT_IDENTIFIER: u8 = 61;
    pub(crate) const DOMAIN_SEARCH: u8 = 119;
    pub(crate) const CLASSLESS_ROUTES: u8 = 121;
    /// The code under which older Windows servers send classless routes.
    pub(crate) const MICROSOFT_ROUTES: u8 = 249;
    pub(crate) const END: u8 = 255;
}

const REQUESTED_OPTIONS: [u8; 12] = [
    code::SUBNET_MASK,
    // RFC 3442 requires this option to precede the router.
    code::CLASSLESS_ROUTES,
    code::MICROSOFT_ROUTES,
    code::ROUTER,
    code::MTU,
    code::NAME_SERVER,
    code::DOMAIN_NAME,
    code::DOMAIN_SEARCH,
    code::NTP_SERVER,
    code::LEASE_TIME,
    code::RENEWAL_TIME,
    code::REBINDING_TIME,
];

/// The type of a message (option 53).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Discover = 1,
    Offer = 2,
    Request = 3,
    Decline = 4,
    Ack = 5,
    Nak = 6,
}

/// The fields that all messages of a transaction share.
pub(super) struct Identity {
    pub(super) xid: u32,
    pub(super) mac: Mac,
    /// Seconds for which the client has been trying. The second server of a failover pair ignores low values.
    pub(super) seconds: u16,
    /// Whether a client without an address requests its reply by broadcast.
    pub(super) wants_broadcast: bool,
    /// The label under which the server may register the board in the DNS.
    pub(super) hostname: Option<String>,
}

impl Identity {
    /// Returns a message from a client that does not use an address yet.
    pub(super) fn unbound(&self, kind: Kind, requested: Option<Ipv4Addr>, server: Option<Ipv4Addr>) -> Vec<u8> {
        self.message(kind, Ipv4Addr::UNSPECIFIED, requested, server)
    }

    /// Returns the request that extends the lease of an address in use.
    pub(super) fn extension(&self, ip: Ipv4Addr) -> Vec<u8> {
        self.message(Kind::Request, ip, None, None)
    }

    fn message(&self, kind: Kind, ip: Ipv4Addr, requested: Option<Ipv4Addr>, server: Option<Ipv4Addr>) -> Vec<u8> {
        let expects_reply = kind != Kind::Decline;
        let seconds = if expects_reply { self.seconds } else { 0 };
        let flags = if expects_reply && ip.is_unspecified() && self.wants_broadcast { BROADCAST } else { 0 };
        // A BOOTREQUEST from an Ethernet address of six bytes, which has passed no relay.
        let mut message = vec![1, 1, 6, 0];
        message.extend(self.xid.to_be_bytes());
        message.extend([seconds, flags].map(u16::to_be_bytes).as_flattened());
        message.extend(ip.octets());
        message.resize(CHADDR, 0);
        message.extend(self.mac);
        message.resize(COOKIE, 0);
        message.extend(MAGIC_COOKIE);
        let mut option = |code: u8, value: &[u8]| {
            if let Ok(length) = u8::try_from(value.len()) {
                message.extend([code, length]);
                message.extend(value);
            }
        };
        option(code::MESSAGE_TYPE, &[kind as u8]);
        requested.inspect(|ip| option(code::REQUESTED_ADDRESS, &ip.octets()));
        server.inspect(|ip| option(code::SERVER_IDENTIFIER, &ip.octets()));
        option(code::CLIENT_IDENTIFIER, &[&[1][..], &self.mac].concat());
        if expects_reply {
            option(code::MAX_MESSAGE_SIZE, &MAX_REPLY_SIZE.to_be_bytes());
            option(code::PARAMETER_LIST, &REQUESTED_OPTIONS);
            self.hostname.as_ref().inspect(|name| option(code::HOST_NAME, name.as_bytes()));
        }
        message.push(code::END);
        message.resize(message.len().max(MIN_SIZE), code::PAD);
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);

    /// Returns the bytes from `xid` to `ciaddr`, and the options with their end marker.
    fn parts(build: impl Fn(&Identity) -> Vec<u8>) -> (Vec<u8>, Vec<u8>) {
        let message =
            build(&Identity { xid: 7, mac: [2; 6], seconds: 9, wants_broadcast: true, hostname: Some("p3".into()) });
        assert_eq!((&message[..4], &message[28..34], message.len()), (&[1, 1, 6, 0][..], &[2; 6][..], 300));
        assert_eq!(message[236..240], MAGIC_COOKIE);
        let end = message.iter().rposition(|byte| *byte != 0).expect("an end marker");
        (message[4..16].into(), message[240..=end].into())
    }

    #[test]
    fn messages_have_the_fields_of_their_state() {
        let id = [61, 7, 1, 2, 2, 2, 2, 2, 2];
        let parameters = [55, 12, 1, 121, 249, 3, 26, 6, 15, 119, 42, 51, 58, 59];
        let tail = [&id[..], &[57, 2, 5, 0], &parameters, &[12, 2, b'p', b'3', 255]].concat();
        assert_eq!(
            parts(|identity| identity.unbound(Kind::Discover, None, None)),
            (vec![0, 0, 0, 7, 0, 9, 0x80, 0, 0, 0, 0, 0], [&[53, 1, 1][..], &tail].concat())
        );
        assert_eq!(
            parts(|identity| identity.extension(IP)),
            (vec![0, 0, 0, 7, 0, 9, 0, 0, 10, 0, 0, 7], [&[53, 1, 3][..], &tail].concat())
        );
        assert_eq!(
            parts(|identity| identity.unbound(Kind::Decline, Some(IP), Some(Ipv4Addr::new(10, 0, 0, 1)))),
            (
                vec![0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0],
                [&[53, 1, 4, 50, 4, 10, 0, 0, 7, 54, 4, 10, 0, 0, 1][..], &id, &[255]].concat()
            )
        );
    }
}
