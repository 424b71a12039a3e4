//! Asks one time server for the time.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::time::{Duration, Instant};

use super::sntp::{self, Rejection};
use crate::system::socket::receive;

const NTP_PORT: u16 = 123;
/// Timeout for one reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of addresses that are tried for one name.
const MAX_ADDRESSES: usize = 3;

/// Error kind that represents a kiss-o'-death packet.
pub(super) const KISS_OF_DEATH: io::ErrorKind = io::ErrorKind::QuotaExceeded;

/// A reading of a server's clock.
pub(super) struct Sample {
    /// The server's time, in nanoseconds since the Unix epoch.
    time: i128,
    /// The moment to which `time` applies.
    taken: Instant,
    /// Maximum error in nanoseconds, which arises if the whole delay of the network was in one direction.
    pub(super) uncertainty: i128,
}

impl Sample {
    /// Returns the server's current time, in nanoseconds since the Unix epoch.
    pub(super) fn now(&self) -> i128 {
        self.time + self.taken.elapsed().as_nanos() as i128
    }
}

/// Queries a server, which is a name or an address with an optional port. `earliest` is a time that has passed.
pub(super) fn query(server: &str, earliest: i128) -> io::Result<Sample> {
    let invalid =
        || io::Error::other("not a valid server such as ntp.plant.example or 10.0.0.1:123; correct board.yaml");
    let addresses = split_port(server).ok_or_else(invalid)?.to_socket_addrs()?;
    let mut result = Err(io::Error::other("the name has no address"));
    for address in addresses.take(MAX_ADDRESSES) {
        result = exchange(address, earliest);
        if !result.as_ref().is_err_and(|error| error.kind() != KISS_OF_DEATH) {
            break;
        }
    }
    result
}

/// Returns the host and the port of a server. An IPv6 address needs brackets only if a port follows.
fn split_port(server: &str) -> Option<(&str, u16)> {
    let (host, port) = match server.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, port.parse().ok()?),
        _ => (server, NTP_PORT),
    };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    (!host.is_empty() && port != 0).then_some((host, port))
}

fn exchange(server: SocketAddr, earliest: i128) -> io::Result<Sample> {
    let any = if server.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
    let (nonce, sent) = (high ^ low, Instant::now());
    socket.send(&sntp::request(nonce))?;
    let accept = |datagram: &[u8]| {
        let taken = Instant::now();
        let uncertainty = (taken - sent).as_nanos() as i128 / 2;
        let time = sntp::time_of_arrival(datagram, nonce, taken - sent, earliest)?;
        Some(time.map(|time| Sample { time, taken, uncertainty }))
    };
    match receive(&socket, REPLY_TIMEOUT, accept)? {
        Some(Ok(sample)) => Ok(sample),
        Some(Err(rejection @ Rejection::KissOfDeath)) => Err(io::Error::new(KISS_OF_DEATH, rejection.to_string())),
        Some(Err(rejection)) => Err(io::Error::other(rejection.to_string())),
        None => Err(io::Error::new(io::ErrorKind::TimedOut, "no reply; check the address and the firewall")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a server on loopback that sends noise and then one reply, and returns its address.
    fn serve_once(stratum: u8, reference: [u8; 4]) -> String {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = socket.local_addr().expect("an address").to_string();
        std::thread::spawn(move || {
            let mut packet = [0; 48];
            let (_, client) = socket.recv_from(&mut packet).expect("a request");
            packet.copy_within(40.., 24);
            // The time is 1,000 s after the Unix epoch.
            let time = (2_208_989_800_u64 << 32).to_be_bytes();
            packet[32..].copy_from_slice([time, time].as_flattened());
            packet[..2].copy_from_slice(&[0x24, stratum]);
            packet[12..16].copy_from_slice(&reference);
            for datagram in [&b"noise"[..], &packet] {
                socket.send_to(datagram, client).expect("sent");
            }
        });
        address
    }

    #[test]
    fn reply_is_found_after_noise() {
        let sample = query(&serve_once(2, [0; 4]), 0).expect("a sample");
        assert_eq!(sample.time, 1000 * sntp::SECOND + sample.uncertainty);
    }

    #[test]
    fn port_is_optional() {
        for (server, expected) in [
            ("ntp.test", Some(("ntp.test", 123))),
            ("10.0.0.1:1123", Some(("10.0.0.1", 1123))),
            ("fd00::1", Some(("fd00::1", 123))),
            ("[fd00::1]", Some(("fd00::1", 123))),
            ("[fe80::1%eth0]:1123", Some(("fe80::1%eth0", 1123))),
            ("ntp://ntp.test", None),
            ("ntp.test:65536", None),
            ("", None),
        ] {
            assert_eq!(split_port(server), expected, "{server}");
        }
    }

    #[test]
    fn kiss_of_death_has_its_own_kind() {
        assert_eq!(query(&serve_once(0, *b"DENY"), 0).err().map(|error| error.kind()), Some(KISS_OF_DEATH));
    }
}
