//! Computes the Endpoints, EndpointSlices and load balancer addresses that Services should have. No I/O.

use std::hash::Hasher as _;

pub(super) use husk_api::json::name;
use husk_api::{DEFAULT_NAMESPACE, KUBERNETES_SERVICE, view};
use husk_util::SmallMap;
use serde_json::{Value, json};

use super::backends::{Backend, Groups};
use crate::resource::Resource;
use crate::resources::{ENDPOINT_SLICES, ENDPOINTS, put};
use crate::storage::{Object, Shared};

const ENDPOINTS_MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const ENDPOINTS_CONTROLLER: &str = "endpoint-controller";
const SLICE_MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const SLICE_CONTROLLER: &str = "endpointslice-controller.k8s.io";
const MIRRORING_CONTROLLER: &str = "endpointslicemirroring-controller.k8s.io";
const SERVICE_NAME: &str = "kubernetes.io/service-name";
const HEADLESS: &str = "service.kubernetes.io/headless";
const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

/// Maximum number of endpoints that the API allows in one slice.
const MAX_SLICE_ENDPOINTS: usize = 1000;

/// The state from which the derived objects of some Services of one namespace are computed.
pub(super) struct Inputs<'a> {
    pub(super) services: &'a [Shared],
    pub(super) pods: &'a [Object],
    /// The stored Endpoints objects, of which those that clients wrote are mirrored.
    pub(super) endpoints: &'a [Shared],
    /// The node's internal IP addresses.
    pub(super) node_ips: &'a [&'a str],
    /// TLS port of the API server.
    pub(super) secure_port: Option<u16>,
}

/// The derived objects that the Services should have, without server-managed metadata.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) endpoints: Vec<Value>,
    pub(super) slices: Vec<Value>,
}

/// Returns the derived objects of the Services.
pub(super) fn plan(inputs: &Inputs<'_>) -> Plan {
    let stored: SmallMap<&str, &Shared> = inputs.endpoints.iter().map(|object| (name(object), object)).collect();
    let mut plan = Plan::default();
    for service in inputs.services.iter().filter(|service| spec(service).type_() != "ExternalName") {
        if is_kubernetes_service(service) {
            plan.add_api_server(service, inputs);
        } else if has_selector(service) {
            plan.add_selected_pods(service, inputs.pods);
        } else if let Some(endpoints) = stored.get(name(service)).filter(|endpoints| is_mirrored(endpoints)) {
            let groups = Groups::from_subsets(&endpoints["subsets"]);
            plan.slices.extend(slices(endpoints, &inherited_labels(endpoints, service), &groups, MIRRORING_CONTROLLER));
        }
    }
    plan
}

impl Plan {
    fn add_selected_pods(&mut self, service: &Value, pods: &[Object]) {
        let groups = Groups::from_pods(view::Service::new(service), pods);
        let mut labels = inherited_labels(service, service);
        self.slices.extend(slices(service, &labels, &groups, SLICE_CONTROLLER));
        labels[ENDPOINTS_MANAGED_BY] = ENDPOINTS_CONTROLLER.into();
        self.endpoints.push(endpoints(service, labels, groups.subsets()));
    }

    /// Adds the endpoints of `default/kubernetes`. As upstream, they have no `managed-by` label and no owner.
    fn add_api_server(&mut self, service: &Value, inputs: &Inputs<'_>) {
        let subsets = inputs.node_ips.first().zip(inputs.secure_port).map_or(Value::Null, |(ip, port)| {
            json!([{"addresses": [{"ip": ip}], "ports": [{"name": "https", "port": port, "protocol": "TCP"}]}])
        });
        let groups = Groups::from_subsets(&subsets);
        self.endpoints.push(endpoints(service, json!({SKIP_MIRROR: "true"}), subsets));
        let mut slice = object(&ENDPOINT_SLICES, service, json!({SERVICE_NAME: KUBERNETES_SERVICE}));
        self.slices.extend(slice_contents(&groups).next().map(|contents| {
            contents.write_to(&mut slice);
            slice
        }));
    }
}

/// Returns the `status.loadBalancer` that a Service should have, or `None` if Husk is not its load balancer.
pub(super) fn load_balancer_status(service: &Value, node_ips: &[&str]) -> Option<Value> {
    if spec(service).type_() != "LoadBalancer" || spec(service).load_balancer_class_opt().is_some() {
        return None;
    }
    let ingress: Vec<Value> = node_ips.iter().map(|ip| json!({"ip": ip, "ipMode": "VIP"})).collect();
    Some(if ingress.is_empty() { json!({}) } else { json!({"ingress": ingress}) })
}

/// Returns the `InternalIP` addresses of a Node object.
pub(super) fn internal_ips(node: &Object) -> Vec<&str> {
    let addresses = node.status().view::<view::NodeStatus>().addresses();
    addresses.filter(|address| address.type_() == "InternalIP").map(|address| address.address()).collect()
}

/// Returns whether the labels of an Endpoints object or an EndpointSlice name one of these controllers as its manager.
pub(super) fn is_derived<'a>(resource: &Resource, labels: view::Map<'a, &'a str>) -> bool {
    if resource.kind == ENDPOINTS.kind {
        labels.get(ENDPOINTS_MANAGED_BY) == Some(ENDPOINTS_CONTROLLER)
    } else {
        matches!(labels.get(SLICE_MANAGED_BY), Some(SLICE_CONTROLLER | MIRRORING_CONTROLLER))
    }
}

/// Returns the name of the Service to which an EndpointSlice belongs. It is empty if the slice lacks the label.
pub(super) fn service_name(slice: &Object) -> &str {
    slice.labels().get(SERVICE_NAME).unwrap_or_default()
}

pub(super) fn has_selector(service: &Value) -> bool {
    spec(service).selector().json().is_set()
}

fn spec(service: &Value) -> view::ServiceSpec<'_> {
    view::Service::new(service).spec()
}

fn is_kubernetes_service(service: &Value) -> bool {
    view::meta(service).namespace() == DEFAULT_NAMESPACE && name(service) == KUBERNETES_SERVICE
}

fn is_mirrored(endpoints: &Value) -> bool {
    let labels = view::meta(endpoints).labels();
    !is_derived(&ENDPOINTS, labels) && labels.get(SKIP_MIRROR) != Some("true")
}

/// Returns the labels of `source`, with the headless label if and only if the Service is headless.
fn inherited_labels(source: &Value, service: &Value) -> Value {
    let mut labels = Value::Object(source["metadata"]["labels"].as_object().cloned().unwrap_or_default());
    put(&mut labels, HEADLESS, if spec(service).cluster_ip() == "None" { "".into() } else { Value::Null });
    labels
}

/// Returns an object that has the namespace and the name of `source`.
fn object(resource: &Resource, source: &Value, labels: Value) -> Value {
    json!({
        "apiVersion": resource.api_version(),
        "kind": resource.kind,
        "metadata": {"namespace": source["metadata"]["namespace"], "name": name(source), "labels": labels},
    })
}

fn endpoints(service: &Value, labels: Value, subsets: Value) -> Value {
    let mut endpoints = object(&ENDPOINTS, service, labels);
    put(&mut endpoints, "subsets", subsets);
    endpoints
}

/// The fields of an EndpointSlice other than its metadata.
struct SliceContents {
    address_type: &'static str,
    endpoints: Value,
    ports: Value,
}

impl SliceContents {
    fn write_to(self, slice: &mut Value) {
        slice["addressType"] = self.address_type.into();
        slice["endpoints"] = self.endpoints;
        slice["ports"] = self.ports;
    }
}

/// Splits the backends into slices. Without backends the result is one empty slice, like upstream's placeholder.
fn slice_contents(groups: &Groups) -> impl Iterator<Item = SliceContents> {
    let filled = groups.iter().flat_map(|group| {
        group.backends.chunks(MAX_SLICE_ENDPOINTS).map(|backends| SliceContents {
            address_type: group.address_type,
            endpoints: backends.iter().map(Backend::slice_endpoint).collect(),
            ports: group.slice_ports(),
        })
    });
    let empty = || SliceContents { address_type: "IPv4", endpoints: json!([]), ports: json!([]) };
    filled.chain(groups.iter().next().is_none().then(empty))
}

/// Returns the slices of `owner`, which is a Service or a mirrored Endpoints object.
fn slices(owner: &Value, labels: &Value, groups: &Groups, manager: &str) -> Vec<Value> {
    if manager == MIRRORING_CONTROLLER && groups.iter().next().is_none() {
        return Vec::new();
    }
    let uid = view::meta(owner).uid();
    let slice = |(index, contents): (u32, SliceContents)| {
        // A stable name lets a restarted controller find the slice. The address type is immutable, so it is part of it.
        let mut hasher = fnv::FnvHasher::default();
        hasher.write(uid.as_bytes());
        hasher.write(contents.address_type.as_bytes());
        let suffix = hasher.finish().wrapping_add(index.into()) & 0xf_ffff;
        let mut slice = object(&ENDPOINT_SLICES, owner, labels.clone());
        let metadata = &mut slice["metadata"];
        metadata["name"] = format!("{}-{suffix:05x}", name(owner)).into();
        metadata["labels"][SERVICE_NAME] = name(owner).into();
        metadata["labels"][SLICE_MANAGED_BY] = manager.into();
        metadata["ownerReferences"] = json!([{
            "apiVersion": "v1", "kind": owner["kind"], "name": name(owner), "uid": uid,
            "controller": true, "blockOwnerDeletion": true,
        }]);
        contents.write_to(&mut slice);
        slice
    };

    // Each slice repeats the labels and the ports, so all slices together can be far larger than their owner.
    let mut bytes = 0;
    let fits = |slice: &Value| {
        bytes += crate::size::json_bytes(slice);
        bytes <= husk_api::MAX_BYTES
    };
    (0..).zip(slice_contents(groups)).map(slice).take_while(fits).collect()
}

/// Returns `current` with the fields that the controllers own taken from `desired`, or `None` if they are equal.
/// Annotations and finalizers are preserved.
pub(super) fn updated(current: &Value, desired: &Value) -> Option<Value> {
    let mut object = current.clone();
    for field in ["subsets", "addressType", "endpoints", "ports"] {
        put(&mut object, field, desired[field].clone());
    }
    for field in ["labels", "ownerReferences"] {
        put(&mut object["metadata"], field, desired["metadata"][field].clone());
    }
    if object == *current {
        return None;
    }
    if let Some(generation) = view::meta(current).generation() {
        object["metadata"]["generation"] = (generation + 1).into();
    }
    Some(object)
}
