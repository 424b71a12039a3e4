//! The sections of `board.yaml` that other parts of init validate and apply.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::Deserialize;

/// Network configuration of the board.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Network {
    /// The only wired interface to use, such as `eth0`. Default: all.
    pub(crate) interface: Option<String>,
    /// `dhcp`, `none`, or a static IPv4 address in CIDR notation, such as `192.168.1.7/24`. Required.
    pub(crate) address: String,
    /// Default route of a static address. Default: none.
    pub(crate) gateway: Option<Ipv4Addr>,
    /// A static IPv6 address in CIDR notation, in addition to those from router advertisements. Default: none.
    pub(crate) address6: Option<String>,
    /// Default route of `address6`. Default: that of router advertisements.
    pub(crate) gateway6: Option<Ipv6Addr>,
    /// Name servers. Default: those that the network provides.
    #[serde(default)]
    pub(crate) nameservers: Vec<IpAddr>,
    /// Search domains. Default: those that the network provides.
    #[serde(default)]
    pub(crate) searches: Vec<String>,
}

/// The WPA2-Personal network to join.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Wifi {
    /// Name of the WPA2-Personal network. Required.
    pub(crate) ssid: String,
    /// The passphrase, or the key as 64 hexadecimal digits. Required.
    pub(crate) passphrase: String,
    /// The ISO 3166 code of the country whose radio regulations apply. Default: none.
    pub(crate) country: Option<String>,
    /// The interface to use. Default: the first Wi-Fi interface.
    pub(crate) interface: Option<String>,
}

/// The section `time` of `board.yaml`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Time {
    /// Names or addresses of NTP servers, each with an optional port. Default: those of the DHCP lease.
    pub(crate) servers: Vec<String>,
    /// Seconds after boot for which CronJobs wait while the time is unknown. Default: `120`.
    pub(crate) wait_seconds: u64,
}

impl Default for Time {
    fn default() -> Self {
        Self { servers: Vec::new(), wait_seconds: 120 }
    }
}

/// The section `update` of `board.yaml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Update {
    /// Seconds after its start by which a system on trial must be healthy. Default: `600`.
    pub(crate) trial_seconds: u32,
    /// Seconds for which a system on trial must stay healthy before it is committed. Default: `30`.
    pub(crate) settle_seconds: u32,
}

impl Default for Update {
    fn default() -> Self {
        Self { trial_seconds: 600, settle_seconds: 30 }
    }
}

/// The join files that are accepted from USB drives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum UsbJoin {
    /// None.
    Never,
    /// Like `FirstCluster`, except that a board with pods or API credentials of its own joins no first cluster.
    #[default]
    Unused,
    /// Any file until the board has joined a cluster, and afterwards only those for the same CA.
    FirstCluster,
    /// Any file.
    Always,
}
