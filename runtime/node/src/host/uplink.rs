//! The state of a board's network interfaces, which process 1 publishes.

use std::io;

use serde::{Deserialize, Serialize};

use super::board_file;

const FILE: &str = "network.json";

/// The state of a board's network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkStatus {
    /// Name of the preferred interface among those that have a link and an address.
    pub uplink: Option<String>,
    /// The name servers in `/etc/resolv.conf`.
    pub nameservers: Vec<String>,
    /// The interfaces that the board manages, in order of preference.
    pub interfaces: Vec<InterfaceStatus>,
}

/// The state of one interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InterfaceStatus {
    /// The kernel's name of the interface, such as `eth0`.
    pub name: String,
    /// Whether it is a Wi-Fi interface.
    pub wireless: bool,
    /// Whether it has a link. A Wi-Fi interface has one once it has authenticated.
    pub carrier: bool,
    /// The IPv4 address with its prefix length.
    pub address: Option<String>,
    /// Whether `address` is from the lease of an earlier boot, which no DHCP server has confirmed since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub saved_lease: bool,
    /// The IPv4 default gateway.
    pub gateway: Option<String>,
    /// Whether it is the last resort, because its traffic is paid for.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub metered: bool,
    /// Whether its checks fail, so that its default route yields to the others.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unreachable: bool,
    /// The IPv6 addresses with their prefix lengths, except link-local ones.
    pub ipv6: Vec<String>,
    /// The configured Wi-Fi network.
    pub ssid: Option<String>,
    /// The reason why the interface has no link or no address, if it is known.
    pub error: Option<String>,
}

impl NetworkStatus {
    /// Returns whether an interface has a link and an address.
    pub fn has_uplink(&self) -> bool {
        self.uplink.is_some()
    }

    /// Makes this the result of [`status`]. Only process 1 of a board calls it.
    pub fn publish(&self) -> io::Result<()> {
        board_file::lock()?.write(FILE, self)
    }
}

/// Returns the state of the board's network, or `None` on any other machine.
pub fn status() -> Option<NetworkStatus> {
    board_file::read(FILE)
}
