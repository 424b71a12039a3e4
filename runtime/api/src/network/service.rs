//! The fields of a Service that depend on its type and on its stored version, as in upstream's REST strategy.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::DEFAULT_NAMESPACE;
use crate::defaults::default_service;
use crate::service_type::{
    allocates_node_ports, allows_node_ports, is_externally_accessible, is_load_balancer, needs_cluster_ip,
    needs_health_check, node_ports,
};

/// Name of the API server's Service, in the namespace `default`.
pub const KUBERNETES_SERVICE: &str = "kubernetes";
const HTTPS_PORT: u16 = 443;

/// Returns the defaulted Service `default/kubernetes` for an API server on `secure_port`, without a cluster IP.
pub fn kubernetes_service(secure_port: Option<u16>) -> Service {
    let labels = [("component", "apiserver"), ("provider", "kubernetes")];
    let metadata = ObjectMeta {
        name: Some(KUBERNETES_SERVICE.into()),
        namespace: Some(DEFAULT_NAMESPACE.into()),
        labels: Some(labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect()),
        ..ObjectMeta::default()
    };
    let port = ServicePort {
        name: Some("https".into()),
        port: HTTPS_PORT.into(),
        target_port: Some(IntOrString::Int(secure_port.unwrap_or(HTTPS_PORT).into())),
        ..ServicePort::default()
    };
    let spec = ServiceSpec { ports: Some(vec![port]), ..ServiceSpec::default() };
    let mut service = Service { metadata, spec: Some(spec), status: None };
    prepare_service(&mut service, None);
    service
}

/// Returns whether the Service is `default/kubernetes`.
pub(super) fn is_kubernetes_service(service: &Service) -> bool {
    let ObjectMeta { namespace, name, .. } = &service.metadata;
    namespace.as_deref() == Some(DEFAULT_NAMESPACE) && name.as_deref() == Some(KUBERNETES_SERVICE)
}

/// Applies the Kubernetes defaults to a Service before it is validated.
///
/// For an update, `old` is the stored Service. Its cluster IP and node ports are kept if the update omits them, and
/// unchanged fields that the new type does not allow are dropped.
pub fn prepare_service(service: &mut Service, old: Option<&Service>) {
    default_service(service);
    let spec = service.spec.get_or_insert_default();
    if let Some(old) = old.and_then(|old| old.spec.as_ref()) {
        keep_allocated_values(spec, old);
        // `clusterIPs` follows `clusterIP` if the client changed only the latter.
        if spec.cluster_ip != old.cluster_ip && spec.cluster_ips == old.cluster_ips {
            spec.cluster_ips = None;
        }
        drop_type_dependent_fields(spec, old);
    }
    if spec.cluster_ips.is_none() {
        spec.cluster_ips = spec.cluster_ip.clone().map(|ip| vec![ip]);
    }
    if needs_cluster_ip(spec) {
        let old_policy = old.and_then(|old| old.spec.as_ref()?.ip_family_policy.clone());
        spec.ip_family_policy.get_or_insert_with(|| old_policy.unwrap_or_else(|| "SingleStack".into()));
        spec.ip_families.get_or_insert_with(|| vec!["IPv4".into()]);
    } else {
        spec.internal_traffic_policy = None;
    }
}

fn keep_allocated_values(spec: &mut ServiceSpec, old: &ServiceSpec) {
    if needs_cluster_ip(old) && needs_cluster_ip(spec) {
        spec.cluster_ip = spec.cluster_ip.take().or_else(|| old.cluster_ip.clone());
        spec.cluster_ips = spec.cluster_ips.take().or_else(|| old.cluster_ips.clone());
    }
    if allocates_node_ports(old) && allocates_node_ports(spec) {
        let requested: BTreeSet<i32> = node_ports(spec).collect();
        let previous: BTreeMap<_, _> = old.ports.iter().flatten().map(|port| (&port.name, port.node_port)).collect();
        for port in spec.ports.iter_mut().flatten().filter(|port| port.node_port.is_none()) {
            port.node_port = previous.get(&port.name).copied().flatten().filter(|number| !requested.contains(number));
        }
    }
    if needs_health_check(old) && needs_health_check(spec) {
        spec.health_check_node_port = spec.health_check_node_port.or(old.health_check_node_port);
    }
}

/// Drops the fields that only the old type allows. A field that the update changes is left for validation to reject.
fn drop_type_dependent_fields(spec: &mut ServiceSpec, old: &ServiceSpec) {
    fn drop_unchanged<T: PartialEq>(field: &mut Option<T>, old: &Option<T>) {
        if field == old {
            *field = None;
        }
    }
    if needs_cluster_ip(old) && !needs_cluster_ip(spec) {
        drop_unchanged(&mut spec.cluster_ip, &old.cluster_ip);
        drop_unchanged(&mut spec.cluster_ips, &old.cluster_ips);
        drop_unchanged(&mut spec.ip_families, &old.ip_families);
        drop_unchanged(&mut spec.ip_family_policy, &old.ip_family_policy);
    }
    if allows_node_ports(old)
        && !allows_node_ports(spec)
        && node_ports(spec).collect::<BTreeSet<_>>().is_subset(&node_ports(old).collect())
    {
        spec.ports.iter_mut().flatten().for_each(|port| port.node_port = None);
    }
    if needs_health_check(old) && !needs_health_check(spec) {
        drop_unchanged(&mut spec.health_check_node_port, &old.health_check_node_port);
    }
    if is_load_balancer(old) && !is_load_balancer(spec) {
        drop_unchanged(&mut spec.allocate_load_balancer_node_ports, &old.allocate_load_balancer_node_ports);
        drop_unchanged(&mut spec.load_balancer_class, &old.load_balancer_class);
    }
    if is_externally_accessible(old) && !is_externally_accessible(spec) {
        drop_unchanged(&mut spec.external_traffic_policy, &old.external_traffic_policy);
    }
}
