//! The validated form of the section `network` of `board.yaml`.

use std::net::IpAddr;

use super::address::Address;
use crate::network::link::Link;
use crate::network::resolv_conf::{self, ResolvConf};
use crate::settings::{Network, Wifi};

/// The valid part of the configuration.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) interface: Option<String>,
    pub(super) uses_dhcp: bool,
    pub(super) static_addresses: Vec<Address>,
    pub(super) dns: ResolvConf,
    /// The Wi-Fi network, if one is configured.
    pub(super) wifi: Option<Wifi>,
}

impl Settings {
    /// Validates the configuration, and returns it with a message for each invalid value.
    pub(super) fn new(network: Network, wifi: Option<Wifi>) -> (Self, Vec<String>) {
        let Network { interface, address, gateway, address6, gateway6, nameservers, searches } = network;
        let mut problems = Vec::new();
        let v4 = Address::parse(&address, gateway.map(IpAddr::V4)).filter(|address| address.ip.is_ipv4());
        // An invalid address falls back to DHCP, because a board without an address could not be repaired remotely.
        let uses_dhcp = v4.is_none() && address != "none";
        if uses_dhcp && address != "dhcp" {
            problems
                .push(format!("network.address: `{address}` is not a valid address such as 10.0.0.7/24; using dhcp"));
        }
        if gateway.is_some() && matches!(address.as_str(), "dhcp" | "none") {
            problems.push("network.gateway: needs a static address; ignoring it".into());
        }
        let v6 = address6.as_ref().and_then(|text| Address::parse(text, gateway6.map(IpAddr::V6)));
        let v6 = v6.filter(|address| address.ip.is_ipv6());
        match (address6, v6) {
            (Some(text), None) => problems
                .push(format!("network.address6: `{text}` is not a valid address such as 2001:db8::7/64; ignoring it")),
            (None, _) if gateway6.is_some() => problems.push("network.gateway6: needs address6; ignoring it".into()),
            _ => {}
        }
        for invalid in searches.iter().filter(|domain| !resolv_conf::is_domain(domain)) {
            problems.push(format!(
                "network.searches: `{invalid}` is not a valid domain such as plant.example; ignoring it"
            ));
        }
        let static_addresses = v4.into_iter().chain(v6).collect();
        (Self { interface, uses_dhcp, static_addresses, dns: ResolvConf::new(nameservers, searches), wifi }, problems)
    }

    /// Returns the interfaces that init configures: the wired ones, and the radio that the supplicant uses.
    pub(super) fn select(&self, mut links: Vec<Link>) -> Vec<Link> {
        let radio = self.wifi.as_ref().and_then(|wifi| wifi.radio(&links)).map(|link| link.index);
        links.retain(|link| {
            let is_wired = link.is_ethernet && !link.is_wireless;
            Some(link.index) == radio || self.interface.as_ref().map_or(is_wired, |name| *name == link.name)
        });
        links
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether DHCP is used, the static addresses and the number of problems.
    fn summary(network: serde_json::Value) -> (bool, String, usize) {
        let (settings, problems) = Settings::new(serde_json::from_value(network).expect("valid"), None);
        let addresses: Vec<_> = settings.static_addresses.iter().map(Address::to_string).collect();
        (settings.uses_dhcp, addresses.join(" "), problems.len())
    }

    #[test]
    fn both_families_are_configured() {
        let both = serde_json::json!({"address": "10.0.0.7/24", "address6": "fd00::7/64", "gateway6": "fe80::1"});
        assert_eq!(summary(both), (false, "10.0.0.7/24 fd00::7/64".into(), 0));
        assert_eq!(summary(serde_json::json!({"address": "none"})), (false, String::new(), 0));
    }

    #[test]
    fn wired_interfaces_and_one_radio_are_selected() {
        let selected = |interface: Option<&str>, wifi: serde_json::Value| {
            let network = serde_json::from_value(serde_json::json!({"address": "dhcp", "interface": interface}));
            let (settings, _) = Settings::new(network.expect("valid"), serde_json::from_value(wifi).expect("valid"));
            let links = ["eth0", "eth1", "can0", "wlan0", "wlan1"].into_iter().zip(2..).map(|(name, index)| Link {
                name: name.into(),
                index,
                mtu: 1500,
                mac: [2; 6],
                is_ethernet: name != "can0",
                is_wireless: name.starts_with('w'),
                has_carrier: true,
                carrier_changes: 0,
            });
            settings.select(links.collect()).into_iter().map(|link| link.name).collect::<Vec<_>>()
        };
        let wifi =
            |interface: Option<&str>| serde_json::json!({"ssid": "a", "passphrase": "b", "interface": interface});
        assert_eq!(selected(None, serde_json::Value::Null), ["eth0", "eth1"]);
        assert_eq!(selected(None, wifi(None)), ["eth0", "eth1", "wlan0"]);
        assert_eq!(selected(Some("eth1"), wifi(Some("wlan1"))), ["eth1", "wlan1"]);
    }

    #[test]
    fn gateways_without_addresses_are_reported() {
        let gateways = serde_json::json!({"address": "dhcp", "gateway": "10.0.0.1", "gateway6": "fe80::1"});
        assert_eq!(summary(gateways), (true, String::new(), 2));
    }

    #[test]
    fn invalid_addresses_fall_back_to_dhcp() {
        let swapped = serde_json::json!({"address": "fd00::7/64", "address6": "10.0.0.7/24"});
        assert_eq!(summary(swapped), (true, String::new(), 2));
    }
}
