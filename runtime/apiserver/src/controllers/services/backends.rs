//! The backends of a Service, and their representation in Endpoints and EndpointSlices.

use std::net::Ipv4Addr;

use husk_api::view;
use husk_util::SmallMap;
use serde_json::{Value, json};

use crate::controllers::pod_state::PodState;
use crate::resources::{items, put};
use crate::storage::Object;

/// An address that backs a Service.
pub(super) struct Backend {
    /// The address as an `EndpointAddress`: `ip`, and optionally `hostname`, `nodeName` and `targetRef`.
    address: Value,
    /// Whether the address receives new connections.
    is_ready: bool,
    /// The `serving` and `terminating` conditions, which only pods have.
    pod_state: Option<PodState>,
}

/// Backends with the same ports and the same address type.
pub(super) struct Group {
    pub(super) address_type: &'static str,
    /// The ports, each as an `EndpointPort` of an Endpoints object.
    ports: Vec<Value>,
    pub(super) backends: Vec<Backend>,
}

/// Groups of backends, in an order that does not depend on the order of insertion.
#[derive(Default)]
pub(super) struct Groups(SmallMap<(&'static str, String), Group>);

impl Groups {
    /// Returns the backends among `pods` of a Service that has a selector.
    pub(super) fn from_pods(service: view::Service<'_>, pods: &[Object]) -> Self {
        let mut groups = Self::default();
        for pod in pods.iter().filter(|pod| is_selected(service.spec(), pod)) {
            if let Some(backend) = pod_backend(service, pod) {
                let ports = service.spec().ports().filter_map(|port| target_port(port, pod.pod_spec()));
                groups.insert(&ports.collect::<Vec<_>>(), vec![backend]);
            }
        }
        groups
    }

    /// Returns the backends in the `subsets` of an Endpoints object.
    pub(super) fn from_subsets(subsets: &Value) -> Self {
        let mut groups = Self::default();
        for subset in items(subsets) {
            for (field, is_ready) in [("addresses", true), ("notReadyAddresses", false)] {
                let backend = |address: &Value| Backend { address: address.clone(), is_ready, pod_state: None };
                groups.insert(items(&subset["ports"]), items(&subset[field]).iter().map(backend).collect());
            }
        }
        groups
    }

    fn insert(&mut self, ports: &[Value], backends: Vec<Backend>) {
        let is_ipv6 = |backend: &Backend| backend.address["ip"].as_str().is_some_and(|ip| ip.contains(':'));
        let (ipv6, ipv4): (Vec<_>, Vec<_>) = backends.into_iter().partition(is_ipv6);
        for (address_type, backends) in [("IPv4", ipv4), ("IPv6", ipv6)] {
            if !backends.is_empty() {
                let key = (address_type, ports.iter().map(Value::to_string).collect());
                let new = || Group { address_type, ports: ports.to_vec(), backends: Vec::new() };
                self.0.get_or_insert_with(key, new).backends.extend(backends);
            }
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Group> {
        self.0.values()
    }

    /// Returns the `subsets` of an Endpoints object, or null if there are none.
    pub(super) fn subsets(&self) -> Value {
        list_or_null(self.iter().filter_map(Group::subset).collect())
    }
}

impl Group {
    /// Returns the group as an `EndpointSubset`. Terminating pods are omitted unless they count as ready.
    fn subset(&self) -> Option<Value> {
        let (mut ready, mut not_ready) = (Vec::new(), Vec::new());
        for backend in &self.backends {
            if backend.is_ready {
                ready.push(backend.address.clone());
            } else if !backend.pod_state.is_some_and(|state| state.is_terminating) {
                not_ready.push(backend.address.clone());
            }
        }
        if ready.is_empty() && not_ready.is_empty() {
            return None;
        }
        let mut subset = json!({});
        for (field, list) in [("addresses", ready), ("notReadyAddresses", not_ready), ("ports", self.ports.clone())] {
            put(&mut subset, field, list_or_null(list));
        }
        Some(subset)
    }

    /// Returns the `ports` of an EndpointSlice, in which an unnamed port has an empty name.
    pub(super) fn slice_ports(&self) -> Value {
        let named = |port: &Value| {
            let mut port = port.clone();
            port["name"] = port["name"].as_str().unwrap_or_default().into();
            port
        };
        self.ports.iter().map(named).collect()
    }
}

impl Backend {
    /// Returns the backend as an item of an EndpointSlice's `endpoints`.
    pub(super) fn slice_endpoint(&self) -> Value {
        let mut endpoint = self.address.clone();
        endpoint["addresses"] = json!([self.address["ip"]]);
        put(&mut endpoint, "ip", Value::Null);
        endpoint["conditions"]["ready"] = self.is_ready.into();
        if let Some(PodState { is_ready: is_serving, is_terminating, .. }) = self.pod_state {
            endpoint["conditions"]["serving"] = is_serving.into();
            endpoint["conditions"]["terminating"] = is_terminating.into();
        }
        endpoint
    }
}

/// Returns whether a Service has a selector that matches the labels of a pod.
pub(super) fn is_selected(service: view::ServiceSpec<'_>, pod: &Object) -> bool {
    let selector = service.selector();
    selector.json().is_set() && selector.iter().all(|(key, value)| pod.labels().get(key) == Some(value))
}

/// Returns the backend for a pod, or `None` if the pod has finished or has no IPv4 address.
fn pod_backend(service: view::Service<'_>, pod: &Object) -> Option<Backend> {
    let state = PodState::new(pod);
    let ip = pod.pod_status().pod_ip();
    if state.has_finished || ip.parse::<Ipv4Addr>().is_err() {
        return None;
    }

    let target = json!({"kind": "Pod", "namespace": pod.namespace(), "name": pod.name(), "uid": pod.uid()});
    let mut address = json!({"ip": ip, "targetRef": target});
    let spec = pod.pod_spec();
    if !spec.node_name().is_empty() {
        address["nodeName"] = spec.node_name().into();
    }
    if spec.subdomain() == service.meta().name() && !spec.hostname().is_empty() {
        address["hostname"] = spec.hostname().into();
    }

    let is_ready =
        service.spec().publish_not_ready_addresses() == Some(true) || state.is_ready && !state.is_terminating;
    Some(Backend { address, is_ready, pod_state: Some(state) })
}

/// Resolves a Service port for a pod. Returns `None` if the target is a name that the pod does not define.
fn target_port(port: view::ServicePort<'_>, pod: view::PodSpec<'_>) -> Option<Value> {
    fn or_tcp(protocol: &str) -> &str {
        if protocol.is_empty() { "TCP" } else { protocol }
    }

    let mut number = port.target_port().as_i64();
    if let Some(name) = port.target_port().as_str() {
        let sidecars = pod.init_containers().filter(|init| init.restart_policy() == "Always");
        let mut declared = pod.containers().chain(sidecars).flat_map(|container| container.ports());
        let named = declared.find(|own| own.name() == name && or_tcp(own.protocol()) == or_tcp(port.protocol()))?;
        number = named.container_port();
    }

    let mut resolved = json!({"port": number});
    for field in ["name", "protocol", "appProtocol"] {
        put(&mut resolved, field, port.json().get(field).to_value());
    }
    Some(resolved)
}

fn list_or_null(list: Vec<Value>) -> Value {
    if list.is_empty() { Value::Null } else { list.into() }
}
