//! Selects the addresses that a node reports.

use std::net::IpAddr;

use husk_api::view::NodeStatus;

/// Returns the routable addresses that the agent has found, or else `source`, which is a loopback address only if the
/// API server's is.
pub(crate) fn detected_addresses(local: NodeStatus<'_>, source: Option<IpAddr>) -> Vec<IpAddr> {
    let all = local.addresses().filter_map(|each| each.address().parse().ok());
    let routable: Vec<IpAddr> = all.filter(|ip| is_global(*ip)).collect();
    if routable.is_empty() { source.into_iter().collect() } else { routable }
}

/// Returns whether other machines may be able to route to an address.
pub(crate) fn is_global(ip: IpAddr) -> bool {
    let is_link_local = match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(ip.to_canonical().is_loopback() || ip.is_unspecified() || is_link_local)
}
