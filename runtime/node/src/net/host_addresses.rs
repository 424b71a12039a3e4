//! The addresses of the node's interfaces, and the detection of changes.

use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use nix::net::if_::InterfaceFlags;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::routing::is_link_local;

/// `RTMGRP_LINK`, `RTMGRP_IPV4_IFADDR`, `RTMGRP_IPV4_ROUTE` and `RTMGRP_IPV6_IFADDR`; see rtnetlink(7).
const GROUPS: u32 = 0x1 | 0x10 | 0x40 | 0x100;
/// Delay after a notification, so that the old and the new address of a DHCP change are seen together.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// Interval at which the addresses are polled if there are no notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The addresses of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddresses {
    /// The addresses that the node reports. Never empty.
    internal: Vec<IpAddr>,
    /// The addresses of all interfaces.
    all: Vec<IpAddr>,
}

impl NodeAddresses {
    /// Returns the node's `InternalIP` addresses: one per address family, IPv4 first. A node without a network has
    /// 127.0.0.1.
    pub fn internal(&self) -> &[IpAddr] {
        &self.internal
    }

    /// Returns the first of the internal addresses, which is `status.hostIP`.
    pub fn primary(&self) -> IpAddr {
        self.internal[0]
    }

    /// Returns whether one of the node's interfaces has the address.
    pub(super) fn contains(&self, ip: IpAddr) -> bool {
        self.all.contains(&ip) || self.internal.contains(&ip)
    }

    /// Reads the addresses from the kernel. `configured` overrides the choice of the internal ones.
    pub(crate) fn read(configured: Option<IpAddr>) -> Self {
        let entries = nix::ifaddrs::getifaddrs().into_iter().flatten();
        // Interfaces with a link come first, because the others keep their addresses.
        let (running, others): (Vec<_>, Vec<_>) =
            entries.partition(|entry| entry.flags.contains(InterfaceFlags::IFF_RUNNING));
        let interfaces = running.into_iter().chain(others).filter_map(|entry| {
            let address = entry.address.filter(|_| entry.flags.contains(InterfaceFlags::IFF_UP))?;
            let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
            Some((entry.interface_name, v4.or_else(|| Some(IpAddr::V6(address.as_sockaddr_in6()?.ip())))?))
        });
        let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
        Self::choose(&interfaces.collect::<Vec<_>>(), default_interface(&routes), configured)
    }

    /// Selects the internal addresses among those of the interfaces, preferring the one with the default route.
    pub(super) fn choose(interfaces: &[(String, IpAddr)], preferred: Option<&str>, configured: Option<IpAddr>) -> Self {
        let best = |is_v4: bool| {
            let usable =
                interfaces.iter().filter(|(_, ip)| ip.is_ipv4() == is_v4 && !ip.is_loopback() && !is_link_local(*ip));
            usable.min_by_key(|(name, _)| Some(name.as_str()) != preferred).map(|(_, ip)| *ip)
        };
        let mut internal: Vec<IpAddr> =
            configured.map_or_else(|| [true, false].into_iter().filter_map(best).collect(), |ip| vec![ip]);
        if internal.is_empty() {
            internal.push(Ipv4Addr::LOCALHOST.into());
        }
        Self { internal, all: interfaces.iter().map(|(_, ip)| *ip).collect() }
    }
}

/// Returns the interface of the IPv4 default route with the lowest metric, from the text of `/proc/net/route`.
pub(super) fn default_interface(routes: &str) -> Option<&str> {
    let defaults = routes.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [interface, "00000000", _, _, _, _, metric, "00000000", ..] => Some((metric.parse::<u32>().ok()?, interface)),
        _ => None,
    });
    defaults.min().map(|(_, interface)| interface)
}

/// A subscription to changes of the node's links, addresses and routes.
pub(crate) struct AddressMonitor(Option<AsyncFd<OwnedFd>>);

impl AddressMonitor {
    pub(crate) fn new() -> Self {
        let subscribe = || {
            let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
            let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
            rustix::net::bind(&socket, &SocketAddrNetlink::new(0, GROUPS))?;
            // SAFETY: an `OwnedFd` keeps the same open descriptor until it is dropped.
            std::io::Result::Ok(unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?)
        };
        Self(
            subscribe()
                .inspect_err(|error| tracing::warn!(%error, "cannot watch the node's addresses; polling them"))
                .ok(),
        )
    }

    /// Waits until the addresses may have changed.
    pub(crate) async fn changed(&self) {
        let Some(socket) = &self.0 else { return tokio::time::sleep(POLL_INTERVAL).await };
        let Ok(mut ready) = socket.readable().await else { return tokio::time::sleep(POLL_INTERVAL).await };
        tokio::time::sleep(DEBOUNCE).await;
        // The content does not matter. `ENOBUFS` only means that notifications were lost.
        while let Ok(_) | Err(rustix::io::Errno::NOBUFS) = rustix::net::recv(socket, &mut [0; 1], RecvFlags::empty()) {}
        ready.clear_ready();
    }
}
