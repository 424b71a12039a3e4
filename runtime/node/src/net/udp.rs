//! The annotation `husk.dev/udp`, which grants a pod broadcast and multicast.

use std::net::IpAddr;
use std::num::{NonZeroU8, NonZeroU16};

pub(crate) use husk_engine::UDP_ANNOTATION as ANNOTATION;
use husk_engine::UdpGrant;
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;

/// Maximum number of entries, and of groups and interfaces in each.
const MAX_ITEMS: usize = 8;
/// Maximum length of an interface's name in Linux, in bytes.
const MAX_INTERFACE_NAME: usize = 15;

/// The reason why the annotation is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GrantError {
    #[error("{0}; write a list such as [{{port: 47808, broadcast: true}}, {{port: 5353, groups: [224.0.0.251]}}]")]
    Syntax(#[from] husk_api::SettingsError),
    #[error("it has {0} {1}; list 1 to {MAX_ITEMS}")]
    Count(usize, &'static str),
    #[error("port {0} is listed twice; merge the entries")]
    Repeated(u16),
    #[error("the entry for port {0} grants nothing; add `broadcast: true` or `groups`")]
    Empty(u16),
    #[error("{0:?} is not a multicast group; write an address in 224.0.0.0/4 or ff00::/8, without a port or zone")]
    Group(String),
    #[error("{0:?} is not a valid interface name; write one as `ip link` shows it, such as eth0")]
    Interface(String),
    #[error("the entry for port {0} has a hopLimit, which applies only to groups; remove it")]
    UnusedHopLimit(u16),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Entry {
    port: NonZeroU16,
    #[serde(default)]
    broadcast: bool,
    groups: Option<Vec<String>>,
    interfaces: Option<Vec<String>>,
    hop_limit: Option<NonZeroU8>,
}

/// Returns a pod's grants.
pub(crate) fn grants(pod: &Pod) -> Result<Vec<UdpGrant>, GrantError> {
    let Some(text) = pod.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION)) else {
        return Ok(Vec::new());
    };

    let mut grants: Vec<UdpGrant> = Vec::new();
    for entry in counted(Some(husk_api::parse_settings::<Vec<Entry>>(text)?), "entries")? {
        let grant = entry.resolve()?;
        if grants.iter().any(|other| other.port == grant.port) {
            return Err(GrantError::Repeated(grant.port));
        }
        grants.push(grant);
    }
    Ok(grants)
}

/// Checks the length of a list that may be absent.
fn counted<T>(list: Option<Vec<T>>, noun: &'static str) -> Result<Vec<T>, GrantError> {
    match list {
        Some(list) if !(1..=MAX_ITEMS).contains(&list.len()) => Err(GrantError::Count(list.len(), noun)),
        list => Ok(list.unwrap_or_default()),
    }
}

impl Entry {
    fn resolve(self) -> Result<UdpGrant, GrantError> {
        let port = self.port.get();

        let mut groups = Vec::new();
        for text in counted(self.groups, "groups in one entry")? {
            let group = text.parse().ok().filter(IpAddr::is_multicast).ok_or(GrantError::Group(text))?;
            if !groups.contains(&group) {
                groups.push(group);
            }
        }
        if groups.is_empty() && !self.broadcast {
            return Err(GrantError::Empty(port));
        }
        if groups.is_empty() && self.hop_limit.is_some() {
            return Err(GrantError::UnusedHopLimit(port));
        }

        let interfaces = counted(self.interfaces, "interfaces in one entry")?;
        if let Some(name) = interfaces.iter().find(|name| !is_interface_name(name)) {
            return Err(GrantError::Interface(name.clone()));
        }

        let hop_limit = self.hop_limit.map_or(1, NonZeroU8::get);
        Ok(UdpGrant { port, has_broadcast: self.broadcast, groups, interfaces, hop_limit })
    }
}

/// Returns whether a text can be an interface's name. An IP address or a pattern is a likely mistake.
fn is_interface_name(name: &str) -> bool {
    (1..=MAX_INTERFACE_NAME).contains(&name.len())
        && !name.contains(|character: char| character.is_whitespace() || "/:*".contains(character))
        && name.parse::<IpAddr>().is_err()
}
