//! The kernel's network interfaces. They can come and go, as when a USB adapter is re-enumerated, and so can their links.

use std::fs;
use std::net::Ipv6Addr;
use std::path::Path;

use crate::network::address::Address;
use crate::network::frames::Mac;

const INTERFACES: &str = "/sys/class/net";
/// `ARPHRD_CAN`.
const CAN_TYPE: &str = "280";
/// Route metrics of `eth0`, `wlan0` and a metered `usb0`. The number in an interface's name is added.
const WIRED_METRIC: u32 = 100;
const WIRELESS_METRIC: u32 = 600;
const METERED_METRIC: u32 = 900;
/// The drivers of the Ethernet ports that boards have on their internal USB.
const BUILT_IN_USB: [&str; 2] = ["lan78xx", "smsc95xx"];
/// `IFA_F_TENTATIVE` and `IFA_F_DADFAILED`.
const UNUSABLE_FLAGS: u32 = 0x40 | 0x08;

/// The state of an interface at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) name: String,
    /// The kernel's interface index. A re-enumerated interface has the same name, but a new index and no address.
    pub(crate) index: u32,
    pub(crate) mac: Mac,
    pub(crate) mtu: u32,
    /// Whether it is a physical interface with Ethernet frames, which includes Wi-Fi and excludes CAN and tunnels.
    pub(crate) is_ethernet: bool,
    pub(crate) is_wireless: bool,
    pub(crate) is_vlan: bool,
    /// Whether it is a USB modem or an Ethernet adapter that is plugged in.
    pub(crate) is_usb: bool,
    /// The metric of the interface's routes. The kernel uses the route with the lowest.
    pub(crate) metric: u32,
    /// Whether it can carry traffic. A Wi-Fi interface can once it has authenticated.
    pub(crate) has_carrier: bool,
    /// The kernel's count of carrier changes, which reveals a short interruption.
    pub(crate) carrier_changes: u32,
}

impl Link {
    /// Returns all interfaces except CAN buses, in order of preference: wired ones first, each kind by its number.
    pub(crate) fn all() -> Vec<Self> {
        let entries = fs::read_dir(INTERFACES).into_iter().flatten().flatten();
        let mut links: Vec<_> = entries.filter_map(|entry| Self::read(&entry.path())).collect();
        links.sort_unstable_by(|a, b| (a.metric, &a.name).cmp(&(b.metric, &b.name)));
        links
    }

    /// Returns the present count of carrier changes, or `None` if the interface has disappeared.
    pub(crate) fn current_carrier_changes(&self) -> Option<u32> {
        Self::read(&Path::new(INTERFACES).join(&self.name)).map(|link| link.carrier_changes)
    }

    fn read(dir: &Path) -> Option<Self> {
        let text = |file: &str| fs::read_to_string(dir.join(file)).unwrap_or_default().trim().to_owned();
        // The agent configures CAN interfaces, which carry no IP traffic even if `network.interface` names one.
        if text("type") == CAN_TYPE {
            return None;
        }

        let mac: Vec<u8> = text("address").split(':').filter_map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
        let target = |link: &str| fs::canonicalize(dir.join(link)).unwrap_or_default();
        let is_built_in = BUILT_IN_USB.iter().any(|driver| target("device/driver").ends_with(driver));

        let link = Self {
            name: dir.file_name()?.to_str()?.to_owned(),
            index: text("ifindex").parse().ok()?,
            mac: mac.try_into().unwrap_or_default(),
            mtu: text("mtu").parse().unwrap_or_default(),
            is_ethernet: text("type") == "1" && dir.join("device").exists(),
            is_wireless: dir.join("phy80211").exists(),
            is_vlan: text("uevent").contains("DEVTYPE=vlan"),
            is_usb: target("device/subsystem").ends_with("usb") && !is_built_in && !dir.join("phy80211").exists(),
            metric: 0,
            // Some drivers never report an operational state.
            has_carrier: text("carrier") == "1" && matches!(text("operstate").as_str(), "up" | "unknown"),
            carrier_changes: text("carrier_changes").parse().unwrap_or_default(),
        };
        Some(Self { metric: link.default_metric(false), ..link })
    }

    /// Returns the metric that the interface has unless its settings name one.
    pub(crate) fn default_metric(&self, is_metered: bool) -> u32 {
        let number = self.name.trim_start_matches(|c: char| !c.is_ascii_digit()).parse::<u8>().unwrap_or(u8::MAX);
        let kind = if self.is_wireless { WIRELESS_METRIC } else { WIRED_METRIC };
        u32::from(number) + if is_metered { METERED_METRIC } else { kind }
    }

    /// Returns the usable IPv6 addresses, except link-local ones.
    pub(crate) fn ipv6_addresses(&self) -> Vec<Address> {
        parse_ipv6_addresses(&fs::read_to_string("/proc/net/if_inet6").unwrap_or_default(), &self.name)
    }
}

fn parse_ipv6_addresses(table: &str, interface: &str) -> Vec<Address> {
    let parse = |line: &str| {
        let [ip, _, prefix, _, flags, name] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        let ip = Ipv6Addr::from_bits(u128::from_str_radix(ip, 16).ok()?);
        let is_usable = u32::from_str_radix(flags, 16).ok()? & UNUSABLE_FLAGS == 0 && !ip.is_unicast_link_local();
        let address = Address { ip: ip.into(), prefix: u8::from_str_radix(prefix, 16).ok()?, gateway: None };
        (name == interface && is_usable).then_some(address)
    };
    table.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tentative_and_link_local_addresses_are_skipped() {
        let table = "fe800000000000000000000000000007 02 40 20 80     eth0\n\
                     fd000000000000000000000000000007 02 40 00 00     eth0\n\
                     fd000000000000000000000000000008 02 40 00 c0     eth0\n\
                     fd000000000000000000000000000009 03 40 00 80     eth1\n";
        assert_eq!(parse_ipv6_addresses(table, "eth0"), Vec::from_iter(Address::parse("fd00::7/64", None)));
    }

    #[test]
    fn can_interface_is_ignored() {
        let dir = tempfile::tempdir().expect("temp dir");
        fs::write(dir.path().join("ifindex"), "4\n").expect("written");
        assert!(Link::read(dir.path()).is_some());

        fs::write(dir.path().join("type"), "280\n").expect("written");
        assert_eq!(Link::read(dir.path()), None);
    }

    #[test]
    fn link_needs_carrier_and_authentication() {
        let root = tempfile::tempdir().expect("temp dir");
        let dir = root.path().join("wlan1");
        fs::create_dir_all(dir.join("phy80211")).expect("created");
        for (file, text) in [("ifindex", "4\n"), ("carrier", "1\n"), ("operstate", "dormant\n")] {
            fs::write(dir.join(file), text).expect("written");
        }
        let link = Link::read(&dir).expect("a link");
        assert_eq!((link.has_carrier, link.metric), (false, 601));
        fs::write(dir.join("operstate"), "up\n").expect("written");
        assert!(Link::read(&dir).expect("a link").has_carrier);
    }
}
