//! The settings under `husk.microcontrollers`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::Deserialize;

/// Maximum number of boards of one gateway.
const MAX_NODES: usize = 32;

/// The microcontrollers that this node presents as nodes of their own.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct MicrocontrollersSection {
    /// The gateway's private key, from `husk bundle keygen`. Default: none, so the boards take no pods.
    pub(crate) key: Option<PathBuf>,
    /// Address on which boards with Ethernet connect, such as `0.0.0.0:7474`. Default: none.
    pub(crate) listen: Option<SocketAddr>,
    /// The boards, at most 32. Default: none.
    pub(crate) nodes: Vec<MicrocontrollerEntry>,
}

/// One board.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct MicrocontrollerEntry {
    /// Name of its Node. Required.
    pub(crate) name: String,
    /// `serial:PATH` or `tcp:HOST:PORT`. Default: none, so the board connects to `listen`.
    pub(crate) device: Option<String>,
    /// The ID that `husk board image` has printed. Required without `device`. Default: the first board on the line.
    pub(crate) id: Option<String>,
    /// Labels of its Node in a cluster. Default: none.
    pub(crate) labels: BTreeMap<String, String>,
    /// Port of its kubelet API in a cluster. Default: 10300 plus its position in the list, or none behind a relay.
    pub(crate) kubelet_port: Option<u16>,
}

impl MicrocontrollerEntry {
    /// Returns the bytes of the ID, if there is a valid one.
    pub(crate) fn id_bytes(&self) -> Option<[u8; 16]> {
        let text =
            self.id.as_ref().filter(|text| text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
        u128::from_str_radix(text, 16).ok().map(u128::to_be_bytes)
    }

    fn check(&self, section: &MicrocontrollersSection) -> Result<(), &'static str> {
        let is_label = |part: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
            !part.is_empty() && part.bytes().all(is_allowed) && !part.starts_with('-') && !part.ends_with('-')
        };
        let is_address = |text: &str| text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());

        match self.device.as_deref().map(|device| device.split_once(':').unwrap_or_default()) {
            _ if self.name.len() > 63 || !self.name.split('.').all(is_label) => {
                Err("name: write up to 63 lower-case letters, digits, `-` and `.`")
            }
            _ if self.id.is_some() && self.id_bytes().is_none() => {
                Err("id: write the 32 digits that `husk board image` has printed")
            }
            Some(("serial", path)) if path.starts_with('/') => Ok(()),
            Some(("tcp", address)) if is_address(address) => Ok(()),
            Some(_) => Err("device: write it like serial:/dev/ttyUSB0 or tcp:HOST:PORT"),
            None if self.id.is_none() => Err("device: set it, or set `id` for a board with Ethernet"),
            None if section.listen.is_none() || section.key.is_none() => {
                Err("id: a board with Ethernet needs husk.microcontrollers.listen and .key")
            }
            None => Ok(()),
        }
    }
}

impl MicrocontrollersSection {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.nodes.len() > MAX_NODES {
            return Err(format!("husk.microcontrollers.nodes: a gateway has at most {MAX_NODES}"));
        }

        let mut seen = BTreeSet::new();
        for (index, entry) in self.nodes.iter().enumerate() {
            let failed = |cause: &str| format!("husk.microcontrollers.nodes[{index}].{cause}");
            entry.check(self).map_err(failed)?;

            let id = entry.id.as_ref().map(|id| id.to_ascii_lowercase());
            let port = entry.kubelet_port.map(|port| port.to_string());
            for (field, value) in [
                ("name", Some(entry.name.clone())),
                ("device", entry.device.clone()),
                ("id", id),
                ("kubeletPort", port),
            ] {
                if value.is_some_and(|value| !seen.insert((field, value))) {
                    return Err(failed(&format!("{field}: an earlier board has the same; change one")));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::Configuration;

    #[test]
    fn each_board_needs_its_own_name_and_way() {
        let check =
            |nodes: &str| Configuration::from_yaml(&format!("husk: {{microcontrollers: {{nodes: [{nodes}]}}}}"));
        check("{name: a, device: 'serial:/dev/ttyUSB0'}, {name: b, device: 'tcp:bridge:23'}").expect("valid");

        for (nodes, cause) in [
            ("{name: ../a, device: 'serial:/a'}", "nodes[0].name"),
            ("{name: a}", "set `id`"),
            ("{name: a, device: /dev/ttyUSB0}", "write it like"),
            ("{name: a, id: abc}", "32 digits"),
            ("{name: a, id: 0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a}", "needs husk.microcontrollers.listen"),
            ("{name: a, device: 'serial:/a'}, {name: b, device: 'serial:/a'}", "nodes[1].device"),
        ] {
            assert!(check(nodes).is_err_and(|error| error.to_string().contains(cause)), "{nodes}");
        }
    }
}
