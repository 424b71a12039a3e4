//! The packets that an interface sends before it has an address: ARP (RFC 826, RFC 5227) and UDP broadcasts.

use std::net::Ipv4Addr;

/// An Ethernet address.
pub(crate) type Mac = [u8; 6];

/// Hardware type Ethernet, protocol type IPv4, and the lengths of their addresses.
const ARP_HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];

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

/// Returns an IPv4 packet with a UDP datagram from 0.0.0.0 to 255.255.255.255. It has no UDP checksum.
pub(crate) fn udp_broadcast(source_port: u16, port: u16, payload: &[u8]) -> Vec<u8> {
    let length = 8 + payload.len() as u16;
    // Version 4, the total length, no fragments, a TTL of 64 and protocol 17, the checksum, and the two addresses.
    let mut header = [0x4500, 20 + length, 0, 0, 0x4011, 0, 0, 0, 0xffff, 0xffff];
    let sum: u32 = header.iter().copied().map(u32::from).sum();
    let sum = (sum & 0xffff) + (sum >> 16);
    header[5] = !((sum + (sum >> 16)) as u16);
    let words = header.into_iter().chain([source_port, port, length, 0]);
    words.flat_map(u16::to_be_bytes).chain(payload.iter().copied()).collect()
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
    fn broadcast_has_a_valid_header() {
        let packet = udp_broadcast(68, 67, &[0; 300]);
        assert_eq!(packet[..12], [0x45, 0, 0x01, 0x48, 0, 0, 0, 0, 64, 17, 0x79, 0xa6]);
        assert_eq!((&packet[20..26], packet.len()), (&[0, 68, 0, 67, 0x01, 0x34][..], 328));
    }
}
