//! Configures the board's network. Pods start without waiting for it.

use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::time::Duration;
use std::{io, mem, thread};

use rustix::net::{AddressFamily, SocketType, socket};

use crate::board::{Board, Network};
use crate::dhcp;
use crate::link::Link;
use crate::logging::log;
use crate::resolv_conf::{self, ResolvConf};

/// Delay before retrying after the kernel rejects a configuration.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// IPv4 configuration of an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) ip: Ipv4Addr,
    pub(crate) prefix: u8,
    pub(crate) gateway: Option<Ipv4Addr>,
}

/// Sets the hostname and brings up the interfaces. Slow steps run in the background, so no pod waits for the network.
pub(crate) fn start(board: &Board) {
    if let Some(name) = &board.hostname
        && let Err(error) = rustix::system::sethostname(name.as_bytes())
    {
        log(format_args!("{name}: cannot set the hostname: {error}"));
    }
    if let Err(error) = bring_up("lo") {
        log(format_args!("lo: cannot bring up the interface: {error}"));
    }
    let Some(network) = board.network.clone() else { return };
    let static_address = parse(&network);
    if static_address.is_none() && network.address != "dhcp" {
        // Fall back to DHCP: a board without an address could not be repaired remotely.
        let invalid = &network.address;
        log(format_args!("network.address: `{invalid}` is not a valid address such as 10.0.0.7/24; using dhcp"));
    }
    for invalid in network.searches.iter().filter(|domain| !resolv_conf::is_domain(domain)) {
        log(format_args!("network.searches: `{invalid}` is not a valid domain such as plant.example; ignoring it"));
    }
    let static_dns = ResolvConf::new(network.nameservers, network.searches);
    thread::spawn(move || maintain(network.interface.as_deref(), static_address.as_ref(), &static_dns));
}

/// Keeps an interface configured, with a static address or by DHCP, for as long as the board runs.
fn maintain(interface: Option<&str>, static_address: Option<&Address>, static_dns: &ResolvConf) -> ! {
    let (mut client, mut assigned) = (dhcp::Client::default(), None);
    let mut written_dns = ResolvConf::default();
    loop {
        let link = Link::wait_for(interface);
        assigned.take_if(|(index, _)| *index != link.index);
        client.reset_backoff();
        let mut attempt = || -> io::Result<Duration> {
            bring_up(&link.name)?;
            let pause = if static_address.is_some() { Duration::MAX } else { client.acquire(&link.name) };
            let dns = static_dns.or(client.dns());
            if dns != written_dns {
                match dns.write(resolv_conf::PATH.as_ref()) {
                    Ok(()) => written_dns = dns,
                    Err(error) => log(format_args!("{}: {error}", resolv_conf::PATH)),
                }
            }
            let address = static_address.or(client.address());
            if address != assigned.as_ref().map(|(_, address)| address) {
                // The old address is removed even if `configure` fails.
                assigned = None;
                configure(&link.name, address)?;
                assigned = address.map(|address| (link.index, address.clone()));
            }
            Ok(pause)
        };
        let on_error = |error| {
            log(format_args!("{}: cannot configure the interface: {error}", link.name));
            RETRY_DELAY
        };
        while link.is_stable_for(interface, attempt().unwrap_or_else(on_error)) {}
    }
}

fn parse(network: &Network) -> Option<Address> {
    let (ip, prefix) = network.address.split_once('/')?;
    let prefix = prefix.parse().ok().filter(|prefix| *prefix <= 32)?;
    Some(Address { ip: ip.parse().ok()?, prefix, gateway: network.gateway })
}

/// Replaces or removes the address of an interface.
fn configure(interface: &str, address: Option<&Address>) -> io::Result<()> {
    // Clearing the address also removes its routes.
    let mut request = Request::of(interface)?;
    request.0.ifr_ifru.ifru_addr = socket_address(Ipv4Addr::UNSPECIFIED);
    request.ioctl(libc::SIOCSIFADDR)?;
    let Some(Address { ip, prefix, gateway }) = address else {
        log(format_args!("{interface}: address lost"));
        return Ok(());
    };
    set_address(interface, *ip, *prefix)?;
    // Without a gateway the board is still reachable from its own subnet.
    let via = match gateway.map(|gateway| (gateway, add_default_route(gateway))) {
        Some((gateway, Ok(()))) => format!(" via {gateway}"),
        Some((gateway, Err(error))) => format!("; cannot use gateway {gateway}: {error}"),
        None => String::new(),
    };
    log(format_args!("{interface}: {ip}/{prefix}{via}"));
    Ok(())
}

fn set_address(interface: &str, ip: Ipv4Addr, prefix: u8) -> io::Result<()> {
    let mask = Ipv4Addr::from(u32::MAX.checked_shl(32 - u32::from(prefix)).unwrap_or(0));
    let mut request = Request::of(interface)?;
    request.0.ifr_ifru.ifru_addr = socket_address(ip);
    request.ioctl(libc::SIOCSIFADDR)?;
    request.0.ifr_ifru.ifru_netmask = socket_address(mask);
    request.ioctl(libc::SIOCSIFNETMASK)
}

/// Adds the default route.
fn add_default_route(gateway: Ipv4Addr) -> io::Result<()> {
    // SAFETY: a plain C struct, for which all zeros is a valid value.
    let mut route: libc::rtentry = unsafe { mem::zeroed() };
    route.rt_dst = socket_address(Ipv4Addr::UNSPECIFIED);
    route.rt_genmask = socket_address(Ipv4Addr::UNSPECIFIED);
    route.rt_gateway = socket_address(gateway);
    route.rt_flags = libc::RTF_UP | libc::RTF_GATEWAY;
    ioctl(libc::SIOCADDRT, &mut route)
}

fn bring_up(interface: &str) -> io::Result<()> {
    let mut request = Request::of(interface)?;
    request.ioctl(libc::SIOCGIFFLAGS)?;
    // SAFETY: the kernel has just written this member.
    let flags = unsafe { request.0.ifr_ifru.ifru_flags };
    request.0.ifr_ifru.ifru_flags = flags | libc::IFF_UP as libc::c_short;
    request.ioctl(libc::SIOCSIFFLAGS)
}

/// Argument of an interface ioctl.
struct Request(libc::ifreq);

impl Request {
    fn of(interface: &str) -> io::Result<Self> {
        // SAFETY: a plain C struct, for which all zeros is a valid value.
        let mut request: libc::ifreq = unsafe { mem::zeroed() };
        if interface.len() >= request.ifr_name.len() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        for (to, from) in request.ifr_name.iter_mut().zip(interface.bytes()) {
            *to = from as _;
        }
        Ok(Self(request))
    }

    fn ioctl(&mut self, request: libc::c_ulong) -> io::Result<()> {
        ioctl(request, &mut self.0)
    }
}

fn ioctl<T>(request: libc::c_ulong, argument: &mut T) -> io::Result<()> {
    let socket = socket(AddressFamily::INET, SocketType::DGRAM, None)?;
    // SAFETY: every caller passes the struct that its request expects, and the struct outlives the call.
    match unsafe { libc::ioctl(socket.as_raw_fd(), request as _, argument as *mut T) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn socket_address(ip: Ipv4Addr) -> libc::sockaddr {
    // SAFETY: plain C structs, for which all zeros is a valid value. The kernel ABI gives both the same size.
    unsafe {
        let mut address: libc::sockaddr_in = mem::zeroed();
        address.sin_family = libc::AF_INET as _;
        address.sin_addr.s_addr = u32::from(ip).to_be();
        mem::transmute::<libc::sockaddr_in, libc::sockaddr>(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_requires_a_prefix_length() {
        let parse_address = |address: &str| {
            parse(&Network {
                interface: None,
                address: address.into(),
                gateway: None,
                nameservers: Vec::new(),
                searches: Vec::new(),
            })
        };
        let address = parse_address("192.168.1.7/24").expect("an address");
        assert_eq!((address.ip, address.prefix), (Ipv4Addr::new(192, 168, 1, 7), 24));
        for invalid in ["192.168.1.7", "192.168.1/24", "192.168.1.7/33", "fe80::1/64", "/24", "dhcp"] {
            assert_eq!(parse_address(invalid), None, "{invalid}");
        }
    }
}
