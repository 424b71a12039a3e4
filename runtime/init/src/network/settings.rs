//! The validated form of the section `network` of `board.yaml`.

use super::ports::{AddressFields, Addressing, Entry, Port};
use crate::network::link::Link;
use crate::network::resolv_conf::{self, ResolvConf};
use crate::settings::{Check, Network, Wifi};

/// Maximum number of entries in `interfaces`, and in `check.targets`.
const MAX_INTERFACES: usize = 32;
const MAX_TARGETS: usize = 4;

/// The valid part of the configuration.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) interface: Option<String>,
    /// The addresses of the interfaces that have no entry.
    pub(super) shared: Addressing,
    pub(super) entries: Vec<Entry>,
    pub(super) check: Check,
    pub(super) dns: ResolvConf,
    /// The Wi-Fi network, if one is configured.
    pub(super) wifi: Option<Wifi>,
}

impl Settings {
    /// Validates the configuration, and returns it with a message for each invalid value.
    pub(super) fn new(network: Network, wifi: Option<Wifi>) -> (Self, Vec<String>) {
        let Network { interface, address, gateway, address6, gateway6, nameservers, searches, interfaces, mut check } =
            network;
        let mut problems = Vec::new();
        let fields = AddressFields {
            address: address.as_deref().unwrap_or("dhcp"),
            gateway,
            address6: address6.as_deref(),
            gateway6,
        };
        let shared = Addressing::new(&fields, "network", &mut problems);

        for invalid in searches.iter().filter(|domain| !resolv_conf::is_domain(domain)) {
            problems.push(format!(
                "network.searches: `{invalid}` is not a valid domain such as plant.example; ignoring it"
            ));
        }

        let mut entries: Vec<Entry> = Vec::new();
        for (index, entry) in interfaces.iter().enumerate().take(MAX_INTERFACES) {
            let path = format!("network.interfaces[{index}]");
            match Entry::new(entry, &path, &mut problems) {
                Some(entry) if entries.iter().any(|earlier| earlier.selector == entry.selector) => {
                    problems.push(format!("{path}: an earlier entry is for the same interface; ignoring this one"));
                }
                entry => entries.extend(entry),
            }
        }

        let has_port = |target: &String| {
            target
                .rsplit_once(':')
                .is_some_and(|(host, port)| resolv_conf::is_domain(host) && port.parse::<u16>().is_ok())
        };
        for invalid in check.targets.extract_if(.., |target| !has_port(target)) {
            problems.push(format!(
                "network.check.targets: `{invalid}` is not a name or an IPv4 address with a port; ignoring it"
            ));
        }
        for (field, count, limit) in
            [("interfaces", interfaces.len(), MAX_INTERFACES), ("check.targets", check.targets.len(), MAX_TARGETS)]
        {
            problems.extend(
                (count > limit).then(|| format!("network.{field}: may have {limit} entries; ignoring the rest")),
            );
        }
        check.targets.truncate(MAX_TARGETS);

        (Self { interface, shared, entries, check, dns: ResolvConf::new(nameservers, searches), wifi }, problems)
    }

    /// Returns whether any interface can get a default route. Settings without one are for an isolated network.
    pub(super) fn expects_uplink(&self) -> bool {
        self.shared.may_be_uplink() || self.entries.iter().any(|entry| entry.port.addressing.may_be_uplink())
    }

    /// Returns the interfaces that init configures, in order of preference: those with an entry, the other wired ones,
    /// and the radio that the supplicant uses.
    pub(super) fn select(&self, links: Vec<Link>) -> Vec<(Link, Port)> {
        let radio = self.wifi.as_ref().and_then(|wifi| wifi.radio(&links)).map(|link| link.index);
        let mut selected: Vec<_> =
            links.into_iter().filter_map(|link| self.configure(radio == Some(link.index), link)).collect();
        selected.sort_by_key(|(link, _)| link.metric);
        selected
    }

    fn configure(&self, is_radio: bool, link: Link) -> Option<(Link, Port)> {
        let entry = self.entries.iter().find(|entry| entry.selector.matches(&link));
        let is_named = self.interface.as_ref().map(|name| *name == link.name);
        let is_off = self.shared == Addressing::default();

        let mut port = match entry {
            Some(entry) => entry.port.clone(),
            None if !is_radio && !is_named.unwrap_or(link.is_ethernet && !link.is_wireless) => return None,
            // A modem is on a network of its own, where a static address of the site would be wrong.
            None if link.is_usb && is_named.is_none() && !is_off => {
                Port { addressing: Addressing::DHCP, ..Port::default() }
            }
            None => Port { addressing: self.shared.clone(), is_shared: true, ..Port::default() },
        };
        port.is_metered = entry.and_then(|entry| entry.metered).unwrap_or(link.is_usb);

        let metric = entry.and_then(|entry| entry.metric).unwrap_or_else(|| link.default_metric(port.is_metered));
        Some((Link { metric, ..link }, port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::address::Address;

    /// Returns whether DHCP is used, the static addresses and the number of problems.
    fn summary(network: serde_json::Value) -> (bool, String, usize) {
        let (settings, problems) = Settings::new(serde_json::from_value(network).expect("valid"), None);
        let addresses: Vec<_> = settings.shared.addresses.iter().map(Address::to_string).collect();
        (settings.shared.uses_dhcp, addresses.join(" "), problems.len())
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
                is_ethernet: name != "can0",
                is_wireless: name.starts_with('w'),
                ..Link::default()
            });
            settings.select(links.collect()).into_iter().map(|(link, _)| link.name).collect::<Vec<_>>()
        };
        let wifi =
            |interface: Option<&str>| serde_json::json!({"ssid": "a", "passphrase": "b", "interface": interface});
        assert_eq!(selected(None, serde_json::Value::Null), ["eth0", "eth1"]);
        assert_eq!(selected(None, wifi(None)), ["eth0", "eth1", "wlan0"]);
        assert_eq!(selected(Some("eth1"), wifi(Some("wlan1"))), ["eth1", "wlan1"]);
    }

    #[test]
    fn entries_take_precedence_and_modems_come_last() {
        let interfaces = serde_json::json!([{"mac": "02:02:02:02:02:02", "address": "10.1.0.1/24", "metric": 50}]);
        let network = serde_json::json!({"address": "10.0.0.7/24", "interfaces": interfaces});
        let (settings, _) = Settings::new(serde_json::from_value(network).expect("valid"), None);
        let link = |name: &str, mac| Link {
            name: name.into(),
            mac: [mac; 6],
            is_ethernet: true,
            is_usb: mac == 9,
            ..Link::default()
        };

        let selected = settings.select(vec![link("eth0", 9), link("eth1", 1), link("eth2", 2)]);
        let summary = |(link, port): (Link, Port)| {
            (link.name, link.metric, port.addressing.uses_dhcp, port.is_shared, port.is_metered)
        };
        let expected =
            [("eth2", 50, false, false, false), ("eth1", 101, false, true, false), ("eth0", 900, true, false, true)];
        assert!(selected.into_iter().map(summary).eq(expected.map(|(name, a, b, c, d)| (name.to_owned(), a, b, c, d))));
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
