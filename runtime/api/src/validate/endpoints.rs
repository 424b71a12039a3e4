//! Validation of Endpoints and EndpointSlices.
//!
//! Clients may not write loopback addresses, but the controllers do, because pods have them. An update that changes
//! only the metadata therefore does not validate the addresses again.

use core::net::IpAddr;
use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{EndpointSubset, Endpoints};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::errors::{Errors, FieldError, Path};
use super::objects::{ObjectRules, Report};
use super::pod::text;
use super::{addresses, names, update};

const MAX_ENDPOINTS: usize = 1000;
const MAX_ADDRESSES: usize = 100;
const MAX_PORTS: usize = 20000;
const MAX_HINTS: usize = 8;

impl ObjectRules for Endpoints {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        for (index, item) in self.subsets.iter().flatten().enumerate() {
            subset(item, &Path::new("subsets").index(index), errors);
        }
    }

    fn validate_update(&self, old: &Self) -> Vec<FieldError> {
        let mut errors = Errors::default();
        update::object_meta(&old.metadata, &self.metadata, &Path::new("metadata"), &mut errors);
        if self.subsets != old.subsets {
            self.rules(&mut Report(&mut errors));
        }
        errors.into_sorted()
    }
}

fn subset(subset: &EndpointSubset, path: &Path, errors: &mut Errors) {
    let lists = [("addresses", &subset.addresses), ("notReadyAddresses", &subset.not_ready_addresses)];
    if lists.iter().all(|(_, list)| list.as_ref().is_none_or(Vec::is_empty)) {
        errors.required(path, "must specify `addresses` or `notReadyAddresses`");
    }
    for (field, list) in lists {
        for (index, address) in list.iter().flatten().enumerate() {
            let path = path.child(field).index(index);
            addresses::endpoint_ip(&address.ip, &path.child("ip"), errors);
            let hostname = address.hostname.as_deref().filter(|name| !name.is_empty());
            host_and_node(hostname, address.node_name.as_deref(), &path, errors);
        }
    }
    let ports = subset.ports.as_deref().unwrap_or_default();
    for (index, port) in ports.iter().enumerate() {
        let path = path.child("ports").index(index);
        match text(&port.name) {
            "" if ports.len() > 1 => errors.required(&path.child("name"), ""),
            "" => {}
            name => errors.invalid_all(&path.child("name"), names::label(name)),
        }
        addresses::port_number(port.port, &path.child("port"), errors);
        addresses::protocols(port.protocol.as_deref(), port.app_protocol.as_deref(), &path, errors);
    }
}

fn host_and_node(hostname: Option<&str>, node_name: Option<&str>, path: &Path, errors: &mut Errors) {
    errors.invalid_all(&path.child("hostname"), hostname.map(names::label).unwrap_or_default());
    errors.invalid_all(&path.child("nodeName"), node_name.map(names::subdomain).unwrap_or_default());
}

impl ObjectRules for EndpointSlice {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        errors.required_one_of(Some(&self.address_type), &Path::new("addressType"), &["FQDN", "IPv4", "IPv6"]);
        let (endpoints, path) = (self.endpoints.as_deref().unwrap_or_default(), Path::new("endpoints"));
        if endpoints.len() > MAX_ENDPOINTS {
            errors.too_many(&path, MAX_ENDPOINTS);
        } else {
            for (index, item) in endpoints.iter().enumerate() {
                endpoint(item, &self.address_type, &path.index(index), errors);
            }
        }
        slice_ports(self, &Path::new("ports"), errors);
    }

    fn validate_update(&self, old: &Self) -> Vec<FieldError> {
        let mut errors = Errors::default();
        update::object_meta(&old.metadata, &self.metadata, &Path::new("metadata"), &mut errors);
        errors.invalid_if(self.address_type != old.address_type, &Path::new("addressType"), "field is immutable");
        // Unlike upstream, validate the addresses again if the ports change, because they may be loopback addresses.
        if self.endpoints != old.endpoints || self.ports != old.ports {
            self.rules(&mut Report(&mut errors));
        }
        errors.into_sorted()
    }
}

fn endpoint(endpoint: &Endpoint, address_type: &str, path: &Path, errors: &mut Errors) {
    let list = path.child("addresses");
    match endpoint.addresses.len() {
        0 => errors.required(&list, "must contain at least 1 address"),
        count if count > MAX_ADDRESSES => errors.too_many(&list, MAX_ADDRESSES),
        _ => {}
    }
    for (index, address) in endpoint.addresses.iter().enumerate() {
        match address_type {
            "IPv4" | "IPv6" => slice_ip(address, address_type, &list, index, errors),
            "FQDN" => domain_name(address, &list.index(index), errors),
            _ => {}
        }
    }
    host_and_node(endpoint.hostname.as_deref(), endpoint.node_name.as_deref(), path, errors);
    let Some(hints) = &endpoint.hints else { return };
    let zones = hints.for_zones.iter().flatten().map(|zone| zone.name.as_str()).collect();
    hint_names(zones, names::label_value, &path.child("hints.forZones"), errors);
    let nodes = hints.for_nodes.iter().flatten().map(|node| node.name.as_str()).collect();
    hint_names(nodes, names::subdomain, &path.child("hints.forNodes"), errors);
}

/// Validates the IP address at `index` of the list at the path `list`.
fn slice_ip(text: &str, family: &str, list: &Path, index: usize, errors: &mut Errors) {
    let path = list.index(index);
    let Some(address) = text.parse::<IpAddr>().ok().filter(|_| names::ip(text).is_empty()) else {
        return errors.invalid_all(&path, names::ip(text));
    };
    if family == "IPv6" && address.to_string() != text {
        return errors.invalid(&path, format!("must be in canonical form (\"{address}\")"));
    }
    // Upstream reports the wrong family at the list, without an index.
    errors.invalid_if(address.is_ipv6() != (family == "IPv6"), list, &format!("must be an {family} address"));
    addresses::endpoint_ip(text, &path, errors);
}

/// Validates a fully qualified domain name. As upstream, only the first rule that it violates is reported.
fn domain_name(text: &str, path: &Path, errors: &mut Errors) {
    if text.is_empty() {
        return errors.required(path, "");
    }
    let name = text.strip_suffix('.').unwrap_or(text);
    let segments = "should be a domain with at least two segments separated by dots";
    let of_name = [names::subdomain(name), if name.contains('.') { Vec::new() } else { vec![segments.into()] }];
    if let Some(rules) = of_name.into_iter().chain(name.split('.').map(names::label)).find(|rules| !rules.is_empty()) {
        errors.invalid(path, rules.join(","));
    }
}

fn hint_names(hints: Vec<&str>, violations: fn(&str) -> Vec<String>, path: &Path, errors: &mut Errors) {
    if hints.len() > MAX_HINTS {
        return errors.too_many(path, MAX_HINTS);
    }
    for (index, name) in hints.iter().enumerate() {
        let path = path.index(index).child("name");
        errors.invalid_all(&path, violations(name));
        if hints[..index].contains(name) {
            errors.duplicate(&path);
        }
    }
}

fn slice_ports(slice: &EndpointSlice, path: &Path, errors: &mut Errors) {
    let ports = slice.ports.as_deref().unwrap_or_default();
    if ports.len() > MAX_PORTS {
        return errors.too_many(path, MAX_PORTS);
    }
    let mut known = BTreeSet::new();
    for (index, port) in ports.iter().enumerate() {
        let path = path.index(index);
        match text(&port.name) {
            name if !known.insert(name) => errors.duplicate(&path.child("name")),
            "" => {}
            name => errors.invalid_all(&path.child("name"), names::label(name)),
        }
        addresses::protocols(port.protocol.as_deref(), port.app_protocol.as_deref(), &path, errors);
    }
}
