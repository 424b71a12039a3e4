//! The validated entries of `network.interfaces` in `board.yaml`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::address::{Address, AnyRoute};
use super::frames::Mac;
use super::link::Link;
use crate::settings::{InterfaceEntry, RouteEntry, Vlan};

/// Maximum length of an interface's name in bytes.
const MAX_NAME_LENGTH: usize = 15;
/// The range of `metric`. Larger values are for uplinks that are unreachable.
pub(super) const MAX_METRIC: u32 = 9999;

/// How an interface gets its addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Addressing {
    pub(super) uses_dhcp: bool,
    pub(super) addresses: Vec<Address>,
}

/// The fields from which [`Addressing`] is made.
pub(super) struct AddressFields<'a> {
    pub(super) address: &'a str,
    pub(super) gateway: Option<Ipv4Addr>,
    pub(super) address6: Option<&'a str>,
    pub(super) gateway6: Option<Ipv6Addr>,
}

impl Addressing {
    pub(super) const DHCP: Self = Self { uses_dhcp: true, addresses: Vec::new() };

    /// Validates the fields at `path`, and adds a message for each invalid one.
    pub(super) fn new(fields: &AddressFields<'_>, path: &str, problems: &mut Vec<String>) -> Self {
        let AddressFields { address, gateway, address6, gateway6 } = *fields;
        let v4 = Address::parse(address, gateway.map(IpAddr::V4)).filter(|address| address.ip.is_ipv4());
        // An invalid address falls back to DHCP, because a board without an address could not be repaired remotely.
        let uses_dhcp = v4.is_none() && address != "none";
        if uses_dhcp && address != "dhcp" {
            problems
                .push(format!("{path}.address: `{address}` is not a valid address such as 10.0.0.7/24; using dhcp"));
        }
        if gateway.is_some() && matches!(address, "dhcp" | "none") {
            problems.push(format!("{path}.gateway: needs a static address; ignoring it"));
        }

        let v6 = address6.and_then(|text| Address::parse(text, gateway6.map(IpAddr::V6)));
        let v6 = v6.filter(|address| address.ip.is_ipv6());
        match (address6, v6) {
            (Some(text), None) => problems
                .push(format!("{path}.address6: `{text}` is not a valid address such as 2001:db8::7/64; ignoring it")),
            (None, _) if gateway6.is_some() => problems.push(format!("{path}.gateway6: needs address6; ignoring it")),
            _ => {}
        }
        Self { uses_dhcp, addresses: v4.into_iter().chain(v6).collect() }
    }

    /// Returns whether the interface can get a default route.
    pub(super) fn may_be_uplink(&self) -> bool {
        self.uses_dhcp || self.addresses.iter().any(|address| address.gateway.is_some())
    }
}

/// The property by which an interface is found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Selector {
    Name(String),
    Mac(Mac),
}

impl Selector {
    fn name(text: &str) -> Option<Self> {
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let fits = (1..=MAX_NAME_LENGTH).contains(&text.len()) && !text.starts_with('.');
        (fits && text.bytes().all(is_valid)).then(|| Self::Name(text.into()))
    }

    /// Parses the forms that labels and Windows show too.
    fn mac(text: &str) -> Option<Self> {
        let digits = text.replace([':', '-'], "");
        let is_valid = digits.len() == 12 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = u64::from_str_radix(&digits, 16).ok().filter(|_| is_valid)?;
        number.to_be_bytes().last_chunk().copied().map(Self::Mac)
    }

    pub(super) fn matches(&self, link: &Link) -> bool {
        match self {
            Self::Name(name) => *name == link.name,
            // A VLAN has the address of its parent.
            Self::Mac(mac) => *mac == link.mac && !link.is_vlan,
        }
    }
}

/// The settings of one interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Port {
    pub(super) addressing: Addressing,
    /// Whether the static addresses move among all interfaces that have no entry.
    pub(super) is_shared: bool,
    pub(super) routes: Vec<AnyRoute>,
    pub(super) mtu: Option<u32>,
    pub(super) is_metered: bool,
}

/// The ID and the parent of a VLAN.
type Tag = (u16, Selector);

/// An entry of `network.interfaces`.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) selector: Selector,
    pub(super) vlan: Option<Tag>,
    pub(super) port: Port,
    pub(super) metric: Option<u32>,
    pub(super) metered: Option<bool>,
}

impl Entry {
    /// Validates the entry at `path`, and adds a message for each invalid value. Returns `None` if it selects nothing.
    pub(super) fn new(entry: &InterfaceEntry, path: &str, problems: &mut Vec<String>) -> Option<Self> {
        let (selector, vlan) =
            identity(entry).map_err(|cause| problems.push(format!("{path}{cause}; ignoring the entry"))).ok()?;
        let fields = AddressFields {
            address: entry.address.as_deref().unwrap_or("dhcp"),
            gateway: entry.gateway,
            address6: entry.address6.as_deref(),
            gateway6: entry.gateway6,
        };
        let addressing = Addressing::new(&fields, path, problems);

        let mut routes = Vec::new();
        for (index, entry) in entry.routes.iter().enumerate() {
            let invalid = || {
                format!(
                    "{path}.routes[{index}]: needs a range such as 10.9.0.0/16, and a router of its family; ignoring it"
                )
            };
            route(entry).map_or_else(|| problems.push(invalid()), |route| routes.push(route));
        }

        let mut within = |field: &str, value: Option<u32>, least: u32, most: u32| {
            let is_valid = value.is_none_or(|value| (least..=most).contains(&value));
            problems
                .extend((!is_valid).then(|| format!("{path}.{field}: must be from {least} to {most}; ignoring it")));
            value.filter(|_| is_valid)
        };
        let mtu = within("mtu", entry.mtu, 576, 65_535);
        let metric = within("metric", entry.metric, 1, MAX_METRIC);
        Some(Self {
            selector,
            vlan,
            port: Port { addressing, routes, mtu, ..Port::default() },
            metric,
            metered: entry.metered,
        })
    }
}

fn identity(entry: &InterfaceEntry) -> Result<(Selector, Option<Tag>), &'static str> {
    let selector = match (&entry.name, &entry.mac) {
        (Some(name), None) => Selector::name(name).ok_or(".name: needs 1 to 15 letters, digits, `-`, `_` and `.`")?,
        (None, Some(_)) if entry.vlan.is_some() => return Err(": a VLAN needs a `name`"),
        (None, Some(mac)) => Selector::mac(mac).ok_or(".mac: is not an address such as 02:00:5e:10:00:01")?,
        _ => return Err(": needs either `name` or `mac`"),
    };
    let Some(Vlan { id, parent }) = &entry.vlan else { return Ok((selector, None)) };

    let parent = Selector::mac(parent).or_else(|| Selector::name(parent)).filter(|parent| *parent != selector);
    let parent = parent.ok_or(".vlan.parent: is not the name or the MAC address of another interface")?;
    (1..=4094).contains(id).then_some((selector, Some((*id, parent)))).ok_or(".vlan.id: must be from 1 to 4094")
}

fn route(entry: &RouteEntry) -> Option<AnyRoute> {
    let (ip, prefix) = entry.to.split_once('/').map_or((entry.to.as_str(), None), |(ip, prefix)| (ip, Some(prefix)));
    let ip: IpAddr = ip.parse().ok()?;
    let bits = if ip.is_ipv4() { 32 } else { 128 };
    let prefix = prefix.map_or(Some(bits), |prefix| prefix.parse::<u8>().ok()).filter(|prefix| *prefix <= bits)?;

    // The kernel rejects a destination with host bits.
    let destination = match ip {
        IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() & !u32::MAX.unbounded_shr(prefix.into())).into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & !u128::MAX.unbounded_shr(prefix.into())).into(),
    };
    entry.via.is_none_or(|via| via.is_ipv4() == ip.is_ipv4()).then_some(AnyRoute {
        destination,
        prefix,
        gateway: entry.via,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn validate(entry: Value) -> (Option<Entry>, Vec<String>) {
        let mut problems = Vec::new();
        (Entry::new(&serde_json::from_value(entry).expect("decodes"), "i", &mut problems), problems)
    }

    #[test]
    fn mac_addresses_have_several_spellings() {
        for text in ["02:00:5e:10:00:01", "02-00-5E-10-00-01", "02005e100001"] {
            assert_eq!(Selector::mac(text), Some(Selector::Mac([2, 0, 0x5e, 0x10, 0, 1])), "{text}");
        }
        assert_eq!(Selector::mac("+2005e100001"), None);
    }

    #[test]
    fn entry_without_a_valid_identity_is_ignored() {
        for (entry, field) in [
            (json!({}), "either"),
            (json!({"name": "a", "mac": "02005e100001"}), "either"),
            (json!({"name": "../a"}), "i.name"),
            (json!({"mac": "eth0"}), "i.mac"),
            (json!({"name": "v", "vlan": {"id": 4095, "parent": "eth0"}}), "i.vlan.id"),
            (json!({"name": "v", "vlan": {"id": 1, "parent": "v"}}), "i.vlan.parent"),
        ] {
            let (entry, problems) = validate(entry);
            assert!(entry.is_none() && problems[0].contains(field), "{problems:?}");
        }
    }

    #[test]
    fn invalid_values_leave_the_others_in_force() {
        let routes = json!([{"to": "10.9.1.7/16", "via": "10.0.0.1"}, {"to": "fd00::/8", "via": "10.0.0.1"}, {"to": "10.0.0.9"}]);
        let (entry, problems) = validate(json!({"name": "eth0", "mtu": 5, "metric": 7, "routes": routes}));
        let entry = entry.expect("an entry");

        let routes: Vec<_> =
            entry.port.routes.iter().map(|route| format!("{}/{}", route.destination, route.prefix)).collect();
        assert_eq!(routes, ["10.9.0.0/16", "10.0.0.9/32"]);
        assert_eq!((entry.port.mtu, entry.metric, problems.len()), (None, Some(7), 2));
    }
}
