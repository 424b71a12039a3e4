//! Validation of NetworkPolicies.

use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::addresses;
use super::affinity::label_selector;
use super::errors::{Errors, Path};
use super::objects::{ObjectRules, Report};

impl ObjectRules for NetworkPolicy {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        let Some(spec) = &self.spec else { return };
        let path = Path::new("spec");
        label_selector(spec.pod_selector.as_ref(), &path.child("podSelector"), errors);
        let ingress = spec.ingress.iter().flatten().enumerate();
        let ingress =
            ingress.map(|(index, rule)| (path.child("ingress").index(index), &rule.ports, "from", &rule.from));
        let egress = spec.egress.iter().flatten().enumerate();
        let egress = egress.map(|(index, rule)| (path.child("egress").index(index), &rule.ports, "to", &rule.to));
        for (path, ports, peers_field, peers) in ingress.chain(egress) {
            for (index, item) in ports.iter().flatten().enumerate() {
                port(item, &path.child("ports").index(index), errors);
            }
            for (index, item) in peers.iter().flatten().enumerate() {
                peer(item, &path.child(peers_field).index(index), errors);
            }
        }
        let (types, path) = (spec.policy_types.as_deref().unwrap_or_default(), path.child("policyTypes"));
        if types.len() > 2 {
            return errors.invalid(&path, "may not specify more than two policyTypes");
        }
        for (index, policy_type) in types.iter().enumerate() {
            errors.one_of(policy_type, &path.index(index), &["Ingress", "Egress"]);
        }
    }
}

fn port(port: &NetworkPolicyPort, path: &Path, errors: &mut Errors) {
    if let Some(protocol) = &port.protocol {
        errors.one_of(protocol, &path.child("protocol"), &["TCP", "UDP", "SCTP"]);
    }
    if let Some(start) = &port.port {
        addresses::port_number_or_name(start, &path.child("port"), errors);
    }
    let Some(end) = port.end_port else { return };
    let path = path.child("endPort");
    match &port.port {
        None => errors.invalid(&path, "may not be specified when `port` is not specified"),
        Some(IntOrString::String(_)) => errors.invalid(&path, "may not be specified when `port` is non-numeric"),
        Some(IntOrString::Int(start)) => {
            errors.invalid_if(end < *start, &path, "must be greater than or equal to `port`");
            addresses::port_number(end, &path, errors);
        }
    }
}

fn peer(peer: &NetworkPolicyPeer, path: &Path, errors: &mut Errors) {
    label_selector(peer.pod_selector.as_ref(), &path.child("podSelector"), errors);
    label_selector(peer.namespace_selector.as_ref(), &path.child("namespaceSelector"), errors);
    let has_selector = peer.pod_selector.is_some() || peer.namespace_selector.is_some();
    match &peer.ip_block {
        Some(block) => {
            ip_block(block, &path.child("ipBlock"), errors);
            errors.forbidden_if(has_selector, path, "may not specify both ipBlock and another peer");
        }
        None if has_selector => {}
        None => errors.required(path, "must specify a peer"),
    }
}

fn ip_block(block: &IPBlock, path: &Path, errors: &mut Errors) {
    if block.cidr.is_empty() {
        return errors.required(&path.child("cidr"), "");
    }
    let Some(net) = addresses::cidr(&block.cidr, &path.child("cidr"), errors) else { return };
    for (index, except) in block.except.iter().flatten().enumerate() {
        let path = path.child("except").index(index);
        if let Some(except) = addresses::cidr(except, &path, errors) {
            errors.invalid_if(!net.contains(&except) || except == net, &path, "must be a strict subset of `cidr`");
        }
    }
}
