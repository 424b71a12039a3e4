//! The properties of a Service that follow from its type.

use k8s_openapi::api::core::v1::ServiceSpec;

/// Returns `spec.type`.
pub(crate) fn service_type(spec: &ServiceSpec) -> &str {
    spec.type_.as_deref().unwrap_or_default()
}

/// Returns the node ports that are set in `spec.ports`.
pub(crate) fn node_ports(spec: &ServiceSpec) -> impl Iterator<Item = i32> {
    spec.ports.iter().flatten().filter_map(|port| port.node_port)
}

pub(crate) fn is_load_balancer(spec: &ServiceSpec) -> bool {
    service_type(spec) == "LoadBalancer"
}

pub(crate) fn is_headless(spec: &ServiceSpec) -> bool {
    spec.cluster_ip.as_deref() == Some("None")
}

/// Returns whether `spec.clusterIP` must hold an address or `None`.
pub(crate) fn needs_cluster_ip(spec: &ServiceSpec) -> bool {
    service_type(spec) != "ExternalName"
}

/// Returns whether the ports of the Service may have node ports.
pub(crate) fn allows_node_ports(spec: &ServiceSpec) -> bool {
    service_type(spec) == "NodePort" || is_load_balancer(spec)
}

/// Returns whether a port without a node port gets one.
pub(crate) fn allocates_node_ports(spec: &ServiceSpec) -> bool {
    service_type(spec) == "NodePort" || is_load_balancer(spec) && spec.allocate_load_balancer_node_ports != Some(false)
}

/// Returns whether the Service must have a `healthCheckNodePort`.
pub(crate) fn needs_health_check(spec: &ServiceSpec) -> bool {
    is_load_balancer(spec) && spec.external_traffic_policy.as_deref() == Some("Local")
}

/// Returns whether the Service accepts connections from outside the cluster.
pub(crate) fn is_externally_accessible(spec: &ServiceSpec) -> bool {
    allows_node_ports(spec) || service_type(spec) == "ClusterIP" && spec.external_ips.is_some()
}
