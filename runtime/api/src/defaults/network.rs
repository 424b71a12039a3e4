//! Defaults of Services, Endpoints, EndpointSlices and NetworkPolicies.
//!
//! Zero values that upstream omits from JSON are removed, so that an unset field has only one representation.

use k8s_openapi::api::core::v1::{Endpoints, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;

use super::default_string;

/// Unsets a field that has the zero value of its type.
fn omit_empty<T: Default + PartialEq>(field: &mut Option<T>) {
    field.take_if(|value| *value == T::default());
}

/// Applies the defaults of a Service that do not depend on a stored version of it.
pub(crate) fn default_service(service: &mut Service) {
    super::objects::service(service);
    let spec = service.spec.get_or_insert_default();
    let strings =
        [&mut spec.cluster_ip, &mut spec.external_name, &mut spec.external_traffic_policy, &mut spec.load_balancer_ip];
    strings.into_iter().for_each(omit_empty);
    let lists =
        [&mut spec.cluster_ips, &mut spec.external_ips, &mut spec.ip_families, &mut spec.load_balancer_source_ranges];
    lists.into_iter().for_each(omit_empty);
    omit_empty(&mut spec.health_check_node_port);
    omit_empty(&mut spec.publish_not_ready_addresses);
    omit_empty(&mut spec.selector);
    spec.ports.take_if(|ports| ports.is_empty());
    for port in spec.ports.iter_mut().flatten() {
        omit_empty(&mut port.name);
        omit_empty(&mut port.node_port);
    }
}

/// Applies the Kubernetes defaults to an Endpoints object.
pub fn default_endpoints(endpoints: &mut Endpoints) {
    endpoints.subsets.take_if(|subsets| subsets.is_empty());
    for port in endpoints.subsets.iter_mut().flatten().flat_map(|subset| subset.ports.iter_mut().flatten()) {
        omit_empty(&mut port.name);
        default_string(&mut port.protocol, "TCP");
    }
}

/// Applies the Kubernetes defaults to an EndpointSlice.
pub fn default_endpoint_slice(slice: &mut EndpointSlice) {
    for port in slice.ports.iter_mut().flatten() {
        port.name.get_or_insert_default();
        port.protocol.get_or_insert_with(|| "TCP".into());
    }
    for endpoint in slice.endpoints.iter_mut().flatten() {
        endpoint.conditions.get_or_insert_default();
        // The v1 API ignores writes to this field.
        endpoint.deprecated_topology = None;
    }
}

/// Applies the Kubernetes defaults to a NetworkPolicy.
pub fn default_network_policy(policy: &mut NetworkPolicy) {
    let spec = policy.spec.get_or_insert_default();
    spec.pod_selector.get_or_insert_default();
    spec.ingress.take_if(|rules| rules.is_empty());
    spec.egress.take_if(|rules| rules.is_empty());
    let types = spec.policy_types.get_or_insert_default();
    if types.is_empty() {
        types.push("Ingress".into());
        types.extend(spec.egress.is_some().then(|| "Egress".into()));
    }
    let ingress = spec.ingress.iter_mut().flatten().map(|rule| (&mut rule.ports, &mut rule.from));
    let egress = spec.egress.iter_mut().flatten().map(|rule| (&mut rule.ports, &mut rule.to));
    for (ports, peers) in ingress.chain(egress) {
        ports.take_if(|ports| ports.is_empty());
        peers.take_if(|peers| peers.is_empty());
        for port in ports.iter_mut().flatten() {
            port.protocol.get_or_insert_with(|| "TCP".into());
        }
    }
}
