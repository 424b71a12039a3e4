//! Validation of Services, for a single-stack IPv4 cluster. The rules run before cluster IPs and node ports are
//! allocated.

use core::net::IpAddr;
use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::errors::{Errors, Path};
use super::objects::{ObjectRules, Report, name_is_label};
use super::pod::text;
use super::{addresses, metadata, names};
use crate::service_type::{
    is_externally_accessible, is_headless, is_load_balancer, needs_cluster_ip, needs_health_check, service_type,
};

const MAX_AFFINITY_SECONDS: i32 = 86400;
const TRAFFIC_POLICIES: &[&str] = &["Cluster", "Local"];
const ONLY_LOAD_BALANCER: &str = "may only be used when `type` is 'LoadBalancer'";
const SET_ONCE: &str = "may not change once set";
const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
/// The deprecated name of [`TOPOLOGY_MODE`].
const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";
/// The annotation that preceded `spec.loadBalancerSourceRanges`.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

impl ObjectRules for Service {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        name_is_label(self.metadata.name.as_deref().unwrap_or_default(), errors);
        let path = Path::new("spec");
        let Some(spec) = &self.spec else { return errors.required(&path.child("ports"), "") };
        let types = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
        errors.required_one_of(spec.type_.as_deref(), &path.child("type"), &types);
        metadata::labels(spec.selector.as_ref(), &path.child("selector"), errors);
        if needs_cluster_ip(spec) {
            cluster_ips(spec, &path, errors);
            ip_families(spec, &path, errors);
        } else {
            external_name(spec, &path, errors);
        }
        for (index, ip) in spec.external_ips.iter().flatten().enumerate() {
            addresses::routable_ip(ip, &path.child("externalIPs").index(index), errors);
        }
        ports(spec, &path.child("ports"), errors);
        session_affinity(spec, &path, errors);
        load_balancer(spec, &path, errors);
        traffic_policies(spec, &path, errors);
        annotations(&self.metadata, spec, errors);
    }

    fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
        let (Some(spec), Some(old)) = (&self.spec, &old.spec) else { return };
        let path = Path::new("spec");
        if needs_cluster_ip(spec) && needs_cluster_ip(old) {
            let [ip, old_ip] = [spec, old].map(|spec| spec.cluster_ips.iter().flatten().next());
            errors.invalid_if(old_ip.is_some() && ip != old_ip, &path.child("clusterIPs").index(0), SET_ONCE);
        }
        if is_load_balancer(spec) && is_load_balancer(old) {
            let differs = spec.load_balancer_class != old.load_balancer_class;
            errors.invalid_if(differs, &path.child("loadBalancerClass"), SET_ONCE);
        }
        if needs_health_check(spec) && needs_health_check(old) {
            let differs = spec.health_check_node_port != old.health_check_node_port;
            errors.forbidden_if(differs, &path.child("healthCheckNodePort"), "field is immutable");
        }
        load_balancer_status(self, is_load_balancer(spec), errors);
    }
}

fn annotations(metadata: &ObjectMeta, spec: &ServiceSpec, errors: &mut Errors) {
    let Some(annotations) = &metadata.annotations else { return };
    let path = Path::new("metadata.annotations");
    if annotations.get(TOPOLOGY_MODE).zip(annotations.get(TOPOLOGY_HINTS)).is_some_and(|(mode, hints)| mode != hints) {
        let rule = format!("must match annotations[{TOPOLOGY_HINTS}] when both are specified");
        errors.invalid(&path.key(TOPOLOGY_MODE), rule);
    }
    if let (Some(ranges), None) = (annotations.get(SOURCE_RANGES), &spec.load_balancer_source_ranges) {
        let path = path.key(SOURCE_RANGES);
        errors.forbidden_if(!is_load_balancer(spec), &path, ONLY_LOAD_BALANCER);
        for range in ranges.split(',').filter(|_| !ranges.trim().is_empty()) {
            addresses::cidr(range.trim(), &path, errors);
        }
    }
}

fn external_name(spec: &ServiceSpec, path: &Path, errors: &mut Errors) {
    let fields = [
        ("clusterIPs", spec.cluster_ips.is_some()),
        ("ipFamilies", spec.ip_families.is_some()),
        ("ipFamilyPolicy", spec.ip_family_policy.is_some()),
    ];
    for (field, is_set) in fields {
        errors.forbidden_if(is_set, &path.child(field), "may not be set for ExternalName services");
    }
    let name = text(&spec.external_name);
    match name.strip_suffix('.').unwrap_or(name) {
        "" => errors.required(&path.child("externalName"), ""),
        name => errors.invalid_all(&path.child("externalName"), names::subdomain(name)),
    }
}

fn cluster_ips(spec: &ServiceSpec, path: &Path, errors: &mut Errors) {
    let (ips, path) = (spec.cluster_ips.as_deref().unwrap_or_default(), path.child("clusterIPs"));
    match (&spec.cluster_ip, ips.first()) {
        (None, Some(_)) => errors.invalid(&path, "must be empty when `clusterIP` is not specified"),
        (Some(ip), Some(first)) => errors.invalid_if(ip != first, &path, "first value must match `clusterIP`"),
        _ => {}
    }
    if is_headless(spec) {
        errors.invalid_if(ips.len() > 1, &path, "'None' must be the first and only value");
        if let kind @ ("LoadBalancer" | "NodePort") = service_type(spec) {
            errors.invalid(&path.index(0), format!("may not be set to 'None' for {kind} services"));
        }
        return;
    }
    errors.invalid_if(ips.len() > 2, &path, "may only hold up to 2 values");
    let before = errors.len();
    for (index, ip) in ips.iter().enumerate() {
        errors.invalid_all(&path.index(index), names::ip(ip));
    }
    if errors.len() > before {
        return;
    }
    let is_ipv6 = |ip: &String| ip.contains(':');
    let is_one_family = ips.len() > 1 && ips.iter().all(|ip| is_ipv6(ip) == is_ipv6(&ips[0]));
    errors.invalid_if(is_one_family, &path, "may specify no more than one IP for each IP family");
    for (index, ip) in ips.iter().enumerate() {
        let wants_ipv6 = spec.ip_families.iter().flatten().nth(index).is_some_and(|family| family == "IPv6");
        let rule = match (is_ipv6(ip), wants_ipv6) {
            (true, false) => "IPv6 is not configured on this cluster".into(),
            (false, true) => format!("expected an IPv6 value as indicated by `ipFamilies[{index}]`"),
            _ => continue,
        };
        errors.invalid(&path.index(index), rule);
    }
}

fn ip_families(spec: &ServiceSpec, path: &Path, errors: &mut Errors) {
    // A headless Service without a selector needs no addresses from the cluster, so it may use any family.
    let is_unrestricted = is_headless(spec) && spec.selector.is_none();
    let families = spec.ip_families.as_deref().unwrap_or_default();
    let mut known = BTreeSet::new();
    for (index, family) in families.iter().enumerate() {
        let path = path.child("ipFamilies").index(index);
        errors.one_of(family, &path, &["IPv4", "IPv6"]);
        errors.invalid_if(family == "IPv6" && !is_unrestricted, &path, "not configured on this cluster");
        if !known.insert(family) {
            errors.duplicate(&path);
        }
    }
    let Some(policy) = &spec.ip_family_policy else { return };
    let path = path.child("ipFamilyPolicy");
    errors.one_of(policy, &path, &["PreferDualStack", "RequireDualStack", "SingleStack"]);
    let rule = "this cluster is not configured for dual-stack services";
    errors.invalid_if(policy == "RequireDualStack" && !is_unrestricted, &path, rule);
    for (count, noun) in [(spec.cluster_ips.iter().flatten().count(), "cluster IPs"), (families.len(), "IP families")] {
        if policy == "SingleStack" && count == 2 {
            let rule = format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {noun} are specified");
            errors.invalid(&path, rule);
        }
    }
}

fn ports(spec: &ServiceSpec, path: &Path, errors: &mut Errors) {
    let ports = spec.ports.as_deref().unwrap_or_default();
    if ports.is_empty() && needs_cluster_ip(spec) && !is_headless(spec) {
        errors.required(path, "");
    }
    let (mut known_names, mut known_ports, mut known_node_ports) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (index, port) in ports.iter().enumerate() {
        let path = path.index(index);
        match text(&port.name) {
            "" if ports.len() > 1 => errors.required(&path.child("name"), ""),
            "" => {}
            name if known_names.insert(name) => errors.invalid_all(&path.child("name"), names::label(name)),
            _ => errors.duplicate(&path.child("name")),
        }
        addresses::port_number(port.port, &path.child("port"), errors);
        addresses::protocols(port.protocol.as_deref(), port.app_protocol.as_deref(), &path, errors);
        if let Some(target) = &port.target_port {
            addresses::port_number_or_name(target, &path.child("targetPort"), errors);
        }
        if !known_ports.insert((port.port, text(&port.protocol))) {
            errors.duplicate(&path);
        }
        let Some(node_port) = port.node_port else { continue };
        let path = path.child("nodePort");
        errors.forbidden_if(service_type(spec) == "ClusterIP", &path, "may not be used when `type` is 'ClusterIP'");
        if !known_node_ports.insert((node_port, text(&port.protocol))) {
            errors.duplicate(&path);
        }
    }
}

fn session_affinity(spec: &ServiceSpec, path: &Path, errors: &mut Errors) {
    errors.required_one_of(spec.session_affinity.as_deref(), &path.child("sessionAffinity"), &["ClientIP", "None"]);
    let timeout = spec.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
    if timeout.is_some_and(|seconds| !(1..=MAX_AFFINITY_SECONDS).contains(&seconds)) {
        let rule = format!("must be greater than 0 and less than {MAX_AFFINITY_SECONDS}");
        errors.invalid(&path.child("sessionAffinityConfig.clientIP.timeoutSeconds"), rule);
    }
}

fn load_balancer(spec: &ServiceSpec, path: &Path, errors: &mut Errors) {
    // Upstream capitalizes this path.
    let ranges = "LoadBalancerSourceRanges";
    let fields = [
        (ranges, spec.load_balancer_source_ranges.is_some()),
        ("allocateLoadBalancerNodePorts", spec.allocate_load_balancer_node_ports.is_some()),
        ("loadBalancerClass", spec.load_balancer_class.is_some()),
    ];
    for (field, is_set) in fields {
        errors.forbidden_if(is_set && !is_load_balancer(spec), &path.child(field), ONLY_LOAD_BALANCER);
    }
    for (index, range) in spec.load_balancer_source_ranges.iter().flatten().enumerate() {
        addresses::cidr(range.trim(), &path.child(ranges).index(index), errors);
    }
    if let Some(class) = spec.load_balancer_class.as_ref().filter(|_| is_load_balancer(spec)) {
        errors.invalid_all(&path.child("loadBalancerClass"), names::qualified(class));
    }
}

fn traffic_policies(spec: &ServiceSpec, path: &Path, errors: &mut Errors) {
    let external = path.child("externalTrafficPolicy");
    match &spec.external_traffic_policy {
        Some(policy) if is_externally_accessible(spec) => errors.one_of(policy, &external, TRAFFIC_POLICIES),
        Some(_) => errors.invalid(&external, "may only be set for externally-accessible services"),
        None => {}
    }
    let rule = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
    let is_unneeded = spec.health_check_node_port.is_some() && !needs_health_check(spec);
    errors.invalid_if(is_unneeded, &path.child("healthCheckNodePort"), rule);
    if let Some(policy) = &spec.internal_traffic_policy {
        errors.one_of(policy, &path.child("internalTrafficPolicy"), TRAFFIC_POLICIES);
    }
    if let Some(distribution) = &spec.traffic_distribution {
        let supported = ["PreferClose", "PreferSameZone", "PreferSameNode"];
        errors.one_of(distribution, &path.child("trafficDistribution"), &supported);
    }
}

fn load_balancer_status(service: &Service, is_load_balancer: bool, errors: &mut Errors) {
    let path = Path::new("status.loadBalancer.ingress");
    let ingress = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_deref());
    let ingress = ingress.unwrap_or_default();
    if !is_load_balancer && !ingress.is_empty() {
        return errors.forbidden(&path, "may only be used when `spec.type` is 'LoadBalancer'");
    }
    for (index, ingress) in ingress.iter().enumerate() {
        let path = path.index(index);
        let (ip, hostname) = (text(&ingress.ip), text(&ingress.hostname));
        if !ip.is_empty() {
            errors.invalid_all(&path.child("ip"), names::ip(ip));
        }
        match &ingress.ip_mode {
            Some(_) if ip.is_empty() => {
                errors.forbidden(&path.child("ipMode"), "may not be specified when `ip` is not set");
            }
            Some(mode) => errors.one_of(mode, &path.child("ipMode"), &["Proxy", "VIP"]),
            None => {}
        }
        if !hostname.is_empty() {
            let path = path.child("hostname");
            errors.invalid_all(&path, names::subdomain(hostname));
            errors.invalid_if(hostname.parse::<IpAddr>().is_ok(), &path, "must be a DNS name, not an IP address");
        }
    }
}
