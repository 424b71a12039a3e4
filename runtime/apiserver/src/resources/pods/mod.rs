//! Definition of the `pods` resource for the generic request handlers: subresources, defaulting, validation and binding
//! to the node.

pub(super) mod binding;
pub(crate) mod mirrors;
mod strategy;

use husk_api::{
    FieldError, Gates, PodRow, default_pod_spec, drop_disabled_in_spec, from_json, from_json_and_unknown,
    gates_with_used, review_pod, validate_pod_update, validate_pod_with, view,
};
use husk_core::qos::{self, QosClass};
use husk_core::reasons::{POD_SCHEDULED, SCHEDULING_GATED, SCHEDULING_GATED_MESSAGE, UNSCHEDULABLE};
use husk_core::spec::{ContainerSpec, PodSpec, Resources};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::quantities::resource_list;
use super::typed::{self, malformed};
use crate::resource::{Column, DecodedObject, Endpoint, NodeInfo, Removal, Resource, Strategy, Subresource};

const EVICTION: (&str, &str, &str) = ("policy", "v1", "Eviction");
const TIMELINE: (&str, &str, &str) = ("husk.dev", "v1", "Timeline");

/// Pods.
pub static PODS: Resource = Resource {
    short_names: &["po"],
    categories: &["all"],
    subresources: &[
        endpoint("attach", Endpoint::Attach, &["create", "get"]),
        Subresource::BINDING,
        endpoint("ephemeralcontainers", Endpoint::EphemeralContainers, &["get", "patch", "update"]),
        Subresource { name: "eviction", endpoint: Endpoint::Eviction, kind: Some(EVICTION), verbs: &["create"] },
        endpoint("exec", Endpoint::Exec, &["create", "get"]),
        endpoint("log", Endpoint::Log, &["get"]),
        endpoint("portforward", Endpoint::PortForward, &["create", "get"]),
        Subresource::PROXY,
        endpoint("resize", Endpoint::Resize, &["get", "patch", "update"]),
        endpoint("status", Endpoint::Status, &["get", "patch", "update"]),
        Subresource { name: "timeline", endpoint: Endpoint::Timeline, kind: Some(TIMELINE), verbs: &["get"] },
    ],
    strategy: Strategy {
        read,
        default,
        prepare_create,
        prepare_update: strategy::prepare_update,
        drop_disabled,
        settle: bind,
        validate,
        validate_update,
        removal: Removal::Graceful,
    },
    columns: &[
        Column::text(PodRow::COLUMNS[0], "Name of the pod"),
        Column::text(PodRow::COLUMNS[1], "Ready and total number of containers"),
        Column::text(PodRow::COLUMNS[2], "Summary of the pod's status"),
        Column::text(PodRow::COLUMNS[3], "Number of container restarts"),
        Column::text(PodRow::COLUMNS[4], "Time since creation"),
        Column::wide(PodRow::COLUMNS[5], "IP address of the pod"),
        Column::wide(PodRow::COLUMNS[6], "Node that runs the pod"),
        Column::wide(PodRow::COLUMNS[7], "Node on which pods are preempted for this pod"),
        Column::wide(PodRow::COLUMNS[8], "Satisfied and total number of readiness gates"),
    ],
    row,
    selectable: &[
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "status.phase",
        "status.podIP",
        "status.nominatedNodeName",
    ],
    ..typed::resource::<Pod>("pod")
};

const fn endpoint(name: &'static str, endpoint: Endpoint, verbs: &'static [&'static str]) -> Subresource {
    Subresource { name, endpoint, kind: None, verbs }
}

fn read(json: &Value) -> Result<DecodedObject, String> {
    let (known, reading) = review_pod(json).map_err(|problem| {
        if problem.path.is_empty() { problem.message } else { format!("{}: {}", problem.path, problem.message) }
    })?;

    // Do not warn about server-managed fields, which are present in every object that a client sends back.
    let concerns_client = |path: &str| !path.starts_with("metadata.") && path != "status";
    let remarks = reading.without_effect.into_iter().filter(|(path, _)| concerns_client(path));
    Ok(DecodedObject {
        object: typed::read::<Pod>(&known)?.object,
        unknown: reading.unknown,
        remarks: remarks.map(|(path, message)| format!("{path}: {message}")).collect(),
        refused: reading.unsupported,
    })
}

fn default(pod: &mut Value) {
    if pod.is_object() {
        default_pod_spec(&mut pod["spec"]);
    }
}

/// Returns the QoS class of a spec that has its defaults.
pub(crate) fn qos_class(spec: view::PodSpec<'_>) -> QosClass {
    let parse = |written: view::ResourceRequirements<'_>| Resources {
        requests: resource_list(&written.requests().json().tree()),
        limits: resource_list(&written.limits().json().tree()),
    };

    let mut amounts = PodSpec { resources: Some(parse(spec.resources())), ..PodSpec::default() };
    for container in spec.init_containers().chain(spec.containers()) {
        amounts.containers.push(ContainerSpec { resources: parse(container.resources()), ..ContainerSpec::default() });
    }
    qos::qos_class(&amounts)
}

/// Sets the first generation and the first status.
fn prepare_create(pod: &mut Value) {
    let spec = view::Pod::new(pod).spec();
    let mut class = qos_class(spec);
    if class != QosClass::BestEffort || spec.resources().is_set() {
        // Requests default to limits, which can make a pod Guaranteed.
        let mut spec = pod["spec"].clone();
        default_pod_spec(&mut spec);
        class = qos_class(view::PodSpec::new(&spec));
    }

    pod["metadata"]["generation"] = 1.into();
    pod["status"] = json!({"phase": "Pending", "qosClass": class.as_str()});
    if !view::Pod::new(pod).spec().scheduling_gates().is_empty() {
        pod["status"]["conditions"] = json!([{
            "type": POD_SCHEDULED, "status": "False", "reason": SCHEDULING_GATED, "message": SCHEDULING_GATED_MESSAGE,
            "lastTransitionTime": crate::metadata::now().to_string(),
        }]);
    }
}

/// Binds a pod to the only node, unless it has scheduling gates or admission has marked it as unschedulable.
fn bind(pod: &mut Value, node: &NodeInfo) {
    let spec = view::Pod::new(pod).spec();
    let is_held =
        view::Pod::new(pod).status().conditions().any(|it| it.type_() == POD_SCHEDULED && it.reason() == UNSCHEDULABLE);
    if spec.scheduling_gates().is_empty() && !is_held && spec.node_name().is_empty() && !node.node_name.is_empty() {
        pod["spec"]["nodeName"] = node.node_name.as_str().into();
    }
}

/// Drops the fields of disabled features and returns a warning for each.
fn drop_disabled(old: Option<&Value>, new: &mut Value, node: &NodeInfo) -> Vec<String> {
    if old.is_some_and(|old| old["spec"] == new["spec"]) {
        return Vec::new();
    }

    let Some(spec) = new.get_mut("spec") else { return Vec::new() };
    drop_disabled_in_spec(spec, &gates_for(old, node))
        .into_iter()
        .map(|(field, gate)| format!("{field}: ignored: the feature gate {} is off", gate.name()))
        .collect()
}

/// Returns the node's feature gates plus those that the old pod already uses.
fn gates_for(old: Option<&Value>, node: &NodeInfo) -> Gates {
    match old.map(from_json::<Pod>) {
        Some(Ok(old)) => gates_with_used(&old, &node.gates),
        _ => node.gates,
    }
}

fn validate(new: &Value, node: &NodeInfo) -> Vec<FieldError> {
    let mut errors = mirrors::validate_create(new);
    // Unlike `from_json`, this limits the memory of the result.
    match from_json_and_unknown::<Pod>(new) {
        Ok((pod, _)) => errors.extend(validate_pod_with(&pod, &node.gates)),
        Err(error) => errors.push(malformed(&error)),
    }
    errors
}

fn validate_update(old: &Value, new: &Value, endpoint: Endpoint, node: &NodeInfo) -> Vec<FieldError> {
    let subresource = match endpoint {
        Endpoint::EphemeralContainers => husk_api::Subresource::EphemeralContainers,
        Endpoint::Resize => husk_api::Subresource::Resize,
        // The status has its own rules, and all other fields were restored from the old object.
        Endpoint::Status => return strategy::validate_status(new),
        _ => husk_api::Subresource::None,
    };
    match (from_json::<Pod>(old), from_json_and_unknown::<Pod>(new)) {
        (Ok(mut before), Ok((after, _))) => {
            // Only a binding may set the node.
            if let (Endpoint::Binding, Some(before), Some(after)) = (endpoint, &mut before.spec, &after.spec) {
                before.node_name.clone_from(&after.node_name);
            }
            let gates = gates_with_used(&before, &node.gates);
            let mut errors = mirrors::validate_update(old, new);
            errors.extend(validate_pod_update(&before, &after, subresource, &gates));
            errors
        }
        (Err(error), _) | (_, Err(error)) => vec![malformed(&error)],
    }
}

fn row(json: &Value, now: Timestamp) -> Vec<Value> {
    match from_json::<Pod>(json) {
        Ok(pod) => PodRow::of(&pod, now).cells().iter().map(|cell| (*cell).into()).collect(),
        Err(_) => vec![view::meta(json).name().into()],
    }
}
