//! Validation of the addresses, CIDRs and ports of Services, endpoints and network policies.

use core::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::errors::{Errors, Path};
use super::names;

const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];

/// The second octets of the loopback addresses that nodes give to pods.
const POD_NETS: core::ops::Range<u8> = 40..240;

/// Checks that `text` is an IP address to which a Service may forward connections. Unlike upstream, that includes the
/// part of the loopback range in which pods have their addresses.
pub(super) fn endpoint_ip(text: &str, path: &Path, errors: &mut Errors) {
    if !text.parse::<Ipv4Addr>().is_ok_and(|ip| ip.is_loopback() && POD_NETS.contains(&ip.octets()[1])) {
        routable_ip(text, path, errors);
    }
}

/// Checks that `text` is an IP address that can belong to another machine.
pub(super) fn routable_ip(text: &str, path: &Path, errors: &mut Errors) {
    errors.invalid_all(path, names::ip(text));
    let Ok(address) = text.parse::<IpAddr>() else { return };
    let (is_link_local, is_link_local_multicast) = match address {
        IpAddr::V4(address) => (address.is_link_local(), address.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(address) => (address.is_unicast_link_local(), address.segments()[0] & 0xff0f == 0xff02),
    };
    errors.invalid_if(address.is_unspecified(), path, &format!("may not be unspecified ({text})"));
    errors.invalid_if(address.is_loopback(), path, "may not be in the loopback range (127.0.0.0/8, ::1/128)");
    errors.invalid_if(is_link_local, path, "may not be in the link-local range (169.254.0.0/16, fe80::/10)");
    let rule = "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)";
    errors.invalid_if(is_link_local_multicast, path, rule);
}

/// Validates a CIDR, and returns it if it is valid.
pub(super) fn cidr(text: &str, path: &Path, errors: &mut Errors) -> Option<IpNet> {
    // `IpNet` accepts leading zeros, which are ambiguous, so both parts are also validated separately.
    let (address, length) = text.split_once('/').unwrap_or_default();
    let has_leading_zeros = !names::ip(address).is_empty() || length.len() > 1 && length.starts_with('0');
    let rule = match text.parse::<IpNet>() {
        Ok(IpNet::V6(net)) if net.addr().to_ipv4_mapped().is_some() => "must not have an IPv4-mapped IPv6 address",
        Ok(_) if has_leading_zeros => "must not have leading 0s in IP or prefix length",
        Ok(net) if net != net.trunc() => "must not have bits set beyond the prefix length",
        Ok(net) => return Some(net),
        Err(_) => "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)",
    };
    errors.invalid(path, rule);
    None
}

pub(super) fn port_number(number: i32, path: &Path, errors: &mut Errors) {
    errors.in_range(number.into(), 1, 65535, path);
}

pub(super) fn port_number_or_name(port: &IntOrString, path: &Path, errors: &mut Errors) {
    match port {
        IntOrString::Int(number) => port_number(*number, path, errors),
        IntOrString::String(name) => errors.invalid_all(path, names::port(name)),
    }
}

/// Validates the `protocol` and the `appProtocol` of the port at `path`.
pub(super) fn protocols(protocol: Option<&str>, app_protocol: Option<&str>, path: &Path, errors: &mut Errors) {
    errors.required_one_of(protocol, &path.child("protocol"), PROTOCOLS);
    errors.invalid_all(&path.child("appProtocol"), app_protocol.map(names::qualified).unwrap_or_default());
}
