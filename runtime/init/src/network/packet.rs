//! Packet sockets (packet(7)), with which an interface communicates before it has an address.

use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;
use std::{io, mem};

use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

use super::frames::{self, Mac};
use crate::network::link::Link;
use crate::system::socket::receive;

/// Ethernet types.
pub(crate) const IPV4: u16 = 0x0800;
const ARP: u16 = 0x0806;

/// Number of ARP probes, and the time to wait after each. RFC 5227 allows several seconds, which would delay each boot.
const PROBES: usize = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(300);

/// Returns a socket that receives nothing until it is bound.
fn open() -> io::Result<OwnedFd> {
    Ok(socket_with(AddressFamily::PACKET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?)
}

/// Calls `bind` or `sendto` with the broadcast address of a link.
fn with_address(
    link: &Link,
    protocol: u16,
    call: impl FnOnce(*const libc::sockaddr, libc::socklen_t) -> bool,
) -> io::Result<()> {
    // SAFETY: a plain C struct, for which all zeros is a valid value.
    let mut address: libc::sockaddr_ll = unsafe { mem::zeroed() };
    address.sll_family = libc::AF_PACKET as _;
    address.sll_protocol = protocol.to_be();
    address.sll_ifindex = link.index as _;
    address.sll_halen = 6;
    address.sll_addr[..6].fill(0xff);
    if call((&raw const address).cast(), size_of_val(&address) as _) { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn bind(socket: &OwnedFd, link: &Link, protocol: u16) -> io::Result<()> {
    // SAFETY: the address is valid for its length during the call.
    with_address(link, protocol, |address, length| unsafe { libc::bind(socket.as_raw_fd(), address, length) == 0 })
}

/// Returns a socket that receives the IPv4 packets for a UDP port, even those for an address that the link lacks.
pub(crate) fn listen_udp(link: &Link, port: u16) -> io::Result<OwnedFd> {
    use libc::{BPF_ABS, BPF_B, BPF_H, BPF_IND, BPF_JEQ, BPF_JMP, BPF_LD, BPF_LDX, BPF_MSH, BPF_RET};

    // Without a filter, the traffic of pods would fill the socket's buffer. `jf` counts the instructions to skip.
    let instruction = |code: u32, k: u32, jf: u8| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut filter = [
        // The protocol.
        instruction(BPF_LD | BPF_B | BPF_ABS, 9, 0),
        instruction(BPF_JMP | BPF_JEQ, frames::UDP.into(), 4),
        // The destination port, after an IP header of any length.
        instruction(BPF_LDX | BPF_B | BPF_MSH, 0, 0),
        instruction(BPF_LD | BPF_H | BPF_IND, 2, 0),
        instruction(BPF_JMP | BPF_JEQ, port.into(), 1),
        // The number of bytes to deliver.
        instruction(BPF_RET, u32::MAX, 0),
        instruction(BPF_RET, 0, 0),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };

    let socket = open()?;
    set_option(&socket, libc::SO_ATTACH_FILTER, &program)?;
    bind(&socket, link, IPV4)?;
    Ok(socket)
}

/// Sets an option at the level `SOL_SOCKET`.
pub(crate) fn set_option<T: ?Sized>(socket: &OwnedFd, option: libc::c_int, value: &T) -> io::Result<()> {
    let length = size_of_val(value) as libc::socklen_t;
    let value = std::ptr::from_ref(value).cast();
    // SAFETY: the kernel only reads the value, which is valid for its length during the call.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, option, value, length) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Sends a packet to all hosts of a link.
pub(crate) fn broadcast(link: &Link, protocol: u16, packet: &[u8]) -> io::Result<()> {
    let socket = open()?;
    with_address(link, protocol, |address, length| {
        // SAFETY: the packet and the address are valid for their lengths during the call.
        let sent =
            unsafe { libc::sendto(socket.as_raw_fd(), packet.as_ptr().cast(), packet.len(), 0, address, length) };
        sent >= 0
    })
}

/// Announces that an address belongs to this interface, so that other hosts update their ARP caches.
pub(crate) fn announce(link: &Link, ip: Ipv4Addr) -> io::Result<()> {
    broadcast(link, ARP, &frames::arp_request(link.mac, ip, ip))
}

/// Returns another host of the link that uses the address, if one answers.
pub(crate) fn probe(link: &Link, ip: Ipv4Addr) -> io::Result<Option<Mac>> {
    resolve(link, Ipv4Addr::UNSPECIFIED, ip)
}

/// Like [`probe`], for an interface that has the address `own`.
pub(crate) fn resolve(link: &Link, own: Ipv4Addr, ip: Ipv4Addr) -> io::Result<Option<Mac>> {
    let socket = open()?;
    bind(&socket, link, ARP)?;
    for _ in 0..PROBES {
        broadcast(link, ARP, &frames::arp_request(link.mac, own, ip))?;
        let host = receive(&socket, PROBE_INTERVAL, |packet| frames::conflicting_host(packet, link.mac, ip))?;
        if host.is_some() {
            return Ok(host);
        }
    }
    Ok(None)
}
