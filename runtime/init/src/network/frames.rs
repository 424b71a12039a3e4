//! The packets that an interface exchanges before it has an address: ARP (RFC 826, RFC 5227) and UDP.

use std::net::Ipv4Addr;

/// An Ethernet address.
pub(crate) type Mac = [u8; 6];

/// Hardware type Ethernet, protocol type IPv4, and the lengths of their addresses.
const ARP_HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];
/// The IP protocol number of UDP.
pub(super) const UDP: u8 = 17;

/// Returns an ARP request. It is a probe if `sender` is unspecified, and an announcement if that equals `target`.
pub(crate) fn arp_request(mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    [&ARP_HEADER[..], &ARP_REQUEST, &mac, &sender.octets(), &[0; 6], &target.octets()].concat()
}

/// Returns the sender of an ARP packet if it is another host that uses `ip` or probes for it (RFC 5227, 2.1.1).
pub(crate) fn conflicting_host(packet: &[u8], own: Mac, ip: Ipv4Addr) -> Option<Mac> {
    let packet = packet.first_chunk::<28>().filter(|packet| packet.starts_with(&ARP_HEADER))?;
    let (mac, sender, target) = (*packet[8..].first_chunk::<6>()?, &packet[14..18], &packet[24..]);
    let is_probe = packet[6..8] == ARP_REQUEST && sender == [0; 4] && target == ip.octets();
    (mac != own && (sender == ip.octets() || is_probe)).then_some(mac)
}

/// Returns the one's complement sum of 16-bit words (RFC 1071). Only the last part may have an odd length.
fn sum(parts: &[&[u8]]) -> u16 {
    parts.iter().flat_map(|part| part.chunks(2)).fold(0, |sum: u16, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes([word[0], word.get(1).copied().unwrap_or(0)]));
        sum + u16::from(carry)
    })
}

/// Returns an IPv4 packet with a UDP datagram from 0.0.0.0 to 255.255.255.255.
pub(crate) fn udp_broadcast(source_port: u16, port: u16, payload: &[u8]) -> Vec<u8> {
    let length = 8 + payload.len() as u16;
    // Version 4, the total length, no fragments, a TTL of 64 and protocol 17, the checksum, and the two addresses.
    let header = [0x4500, 20 + length, 0, 0, 0x4011, 0, 0, 0, 0xffff, 0xffff];
    let words = header.into_iter().chain([source_port, port, length, 0]);
    let mut packet: Vec<u8> = words.flat_map(u16::to_be_bytes).chain(payload.iter().copied()).collect();

    let header_checksum = !sum(&[&packet[..20]]);
    let udp_checksum = !sum(&[&[0, UDP], &length.to_be_bytes(), &packet[12..]]);
    packet[10..12].copy_from_slice(&header_checksum.to_be_bytes());
    packet[26..28].copy_from_slice(&udp_checksum.to_be_bytes());
    packet
}

/// Returns the payload of an IPv4 packet with a UDP datagram, unless that is truncated or damaged.
pub(crate) fn udp_payload(packet: &[u8]) -> Option<&[u8]> {
    let (header, rest) = packet.split_at_checked(4 * usize::from(packet.first()? & 0xf))?;
    let [_, _, length, checksum, ..] = *rest.as_chunks::<2>().0 else { return None };
    let datagram = rest.get(..usize::from(u16::from_be_bytes(length)))?;

    // On a virtual link, a sender that offloads the checksum leaves the sum of the pseudo-header in its place.
    let pseudo_header = sum(&[header.get(12..20)?, &[0, UDP], &length]).to_be_bytes();
    let is_intact = checksum == [0; 2] || checksum == pseudo_header || sum(&[&pseudo_header, datagram]) == 0xffff;
    datagram.get(8..).filter(|_| is_intact)
}

#[cfg(test)]
mod tests {
    use super::*;

    const IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);

    #[test]
    fn only_users_and_probers_conflict() {
        let (own, other, router) = ([1; 6], [2; 6], Ipv4Addr::new(10, 0, 0, 1));
        let host = |mac, sender, target| conflicting_host(&arp_request(mac, sender, target), own, IP);
        assert_eq!(host(other, IP, router), Some(other));
        assert_eq!(host(other, Ipv4Addr::UNSPECIFIED, IP), Some(other));
        assert_eq!(host(other, router, IP), None);
        assert_eq!(host(own, Ipv4Addr::UNSPECIFIED, IP), None);
        assert_eq!(conflicting_host(&arp_request(other, IP, IP)[..27], own, IP), None);
    }

    #[test]
    fn only_intact_payloads_are_returned() {
        let packet = udp_broadcast(67, 68, b"odd");
        assert_eq!(udp_payload(&[&packet[..], b"padding"].concat()), Some(&b"odd"[..]));
        for position in 0..packet.len() {
            assert_eq!(udp_payload(&packet[..position]), None);
            for byte in 0..=u8::MAX {
                let mut damaged = packet.clone();
                damaged[position] = byte;
                assert!(udp_payload(&damaged).is_none_or(|payload| payload == b"odd"), "{position}: {byte}");
            }
        }
    }

    #[test]
    fn broadcast_has_a_valid_header() {
        let packet = udp_broadcast(68, 67, &[0; 300]);
        assert_eq!(packet[..12], [0x45, 0, 0x01, 0x48, 0, 0, 0, 0, 64, 17, 0x79, 0xa6]);
        assert_eq!((&packet[20..26], packet.len()), (&[0, 68, 0, 67, 0x01, 0x34][..], 328));
    }
}
