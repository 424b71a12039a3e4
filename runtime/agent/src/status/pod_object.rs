//! Operations on Pod objects, which separate the fields that the node owns from those that clients own.

use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use husk_api::internal::json::{is_terminating, uid as object_uid};
use husk_api::internal::placeholder::is_placeholder;
use husk_api::{WallClockEpoch, status_object};
use husk_apiserver::{Key, PODS, STATIC_POD_UID, node_pod_uid};
use husk_core::deletion::Deletion;
use husk_core::disruption::Disruption;
use husk_core::io::PodUid;
use husk_core::record::{Interruption, PodRecord};
use husk_core::status::{Condition, ConditionStatus, PodStatus};
use husk_core::{Input, Instant, Node, reasons};
use husk_node::internal::PodStopSignals;
use husk_node::{ContainerView, PodState};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

/// The annotation that marks a static pod.
const CONFIG_SOURCE: &str = "kubernetes.io/config.source";

/// The state of a pod as reported by the node.
pub(crate) struct State {
    pub(crate) status: Arc<PodStatus>,
    /// Per-container details that the status does not contain.
    pub(crate) views: Arc<[ContainerView]>,
    pub(crate) deletion: Option<Deletion>,
}

impl State {
    /// Returns the pod's state, or `None` if watchers have already seen the pod as gone.
    pub(crate) fn from_pod_state(pod: &PodState) -> Option<Self> {
        Some(Self { status: pod.status.clone()?, views: pod.views.clone(), deletion: pod.deletion })
    }
}

/// Returns the storage key of a pod's object.
pub(crate) fn key_of(object: &Value) -> Key {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
    PODS.key(text("namespace"), text("name"))
}

/// Returns the uid under which the node runs the object's pod.
pub(crate) fn uid_of(object: &Value) -> PodUid {
    PodUid::from(node_pod_uid(object))
}

/// Returns the pod that the node runs for an object, or `None` if the object is not a valid pod.
pub(crate) fn pod_of(object: &Value) -> Option<Pod> {
    if is_placeholder(object) {
        return None;
    }
    let mut pod: Pod = husk_api::from_json(object).ok()?;
    if is_mirror_pod(object) {
        pod.metadata.uid = Some(node_pod_uid(object).to_owned());
        pod.metadata.annotations.as_mut()?.remove(STATIC_POD_UID);
    }
    Some(pod)
}

/// Gives an object the status of a newly created pod.
pub(crate) fn set_initial_status(object: &mut Value) {
    let mut created = object.clone();
    (PODS.strategy.prepare_create)(&mut created);
    object["status"] = created["status"].take();
}

/// Returns whether the object is the mirror of a static pod.
pub(crate) fn is_mirror_pod(object: &Value) -> bool {
    object["metadata"]["annotations"][CONFIG_SOURCE].is_string()
}

/// Returns whether a client changed the desired pod. Changes to the status and the resource version are ignored.
pub(crate) fn desired_state_changed(before: &Value, after: &Value) -> bool {
    let metadata = ["annotations", "generation", "labels"];
    before["spec"] != after["spec"]
        || metadata.iter().any(|field| before["metadata"][field] != after["metadata"][field])
}

/// Returns the conditions of an object.
pub(crate) fn conditions(object: &Value) -> &[Value] {
    object["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns the conditions that only the node determines.
pub(crate) fn node_conditions(object: &Value) -> impl Iterator<Item = &Value> {
    conditions(object).iter().filter(|condition| condition["type"].as_str().is_some_and(reasons::is_owned_by_node))
}

/// Returns whether the pod's phase is terminal.
pub(crate) fn has_finished(object: &Value) -> bool {
    matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}

/// Returns whether a finalizer keeps the object after the pod's deletion.
fn has_finalizers(object: &Value) -> bool {
    object["metadata"]["finalizers"].as_array().is_some_and(|finalizers| !finalizers.is_empty())
}

/// Sets the phase Failed if a finalizer keeps the object of a pod that the node removed without a terminal status,
/// such as a pod that was never admitted. Controllers wait for that phase. Returns whether the object changed.
pub(crate) fn fail_if_kept(object: &mut Value) -> bool {
    let is_unfinished = has_finalizers(object) && !has_finished(object);
    if is_unfinished {
        object["status"]["phase"] = "Failed".into();
    }
    is_unfinished
}

/// Returns the conditions that clients set or changed since `before`. The node owns none of them (COND-05).
pub(crate) fn changed_client_conditions(after: &Value, before: Option<&std::sync::Arc<Value>>) -> Vec<Condition> {
    let known: std::collections::HashSet<&Value> = before.into_iter().flat_map(|before| conditions(before)).collect();
    let changed =
        conditions(after).iter().filter(|condition| is_client_condition(condition) && !known.contains(condition));
    changed
        .map(|condition| {
            let text = |field: &str| condition[field].as_str().unwrap_or_default().to_owned();
            Condition {
                kind: text("type").into(),
                status: match condition["status"].as_str() {
                    Some("True") => ConditionStatus::True,
                    Some("False") => ConditionStatus::False,
                    _ => ConditionStatus::Unknown,
                },
                reason: text("reason").into(),
                message: text("message"),
                last_transition_time: None,
                observed_generation: condition["observedGeneration"].as_i64().unwrap_or(0),
            }
        })
        .collect()
}

/// Returns whether the pod was evicted through the Eviction API, which marks it with a condition.
fn is_evicted(object: &Value) -> bool {
    let conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions
        .filter(|condition| condition["type"] == reasons::DISRUPTION_TARGET)
        .any(|condition| condition["reason"] == "EvictionByEvictionAPI")
}

/// Returns the input that terminates a pod that is being deleted. It carries the full grace period even for an old
/// deletion, because the node tracks how much has elapsed.
pub(crate) fn deletion(object: &Value) -> Input {
    let (pod, grace_seconds) = (uid_of(object), object["metadata"]["deletionGracePeriodSeconds"].as_i64());
    // With a grace period of zero the node would report no final status, which the owner of a finalizer waits for.
    let grace_seconds = grace_seconds.map(|seconds| if has_finalizers(object) { seconds.max(1) } else { seconds });
    match is_evicted(object) {
        true => Input::Evict { pod, disruption: Disruption::EvictionByEvictionApi, grace_seconds },
        false => Input::DeleteRequested { pod, grace_seconds },
    }
}

/// Returns the final status of a deleted pod of the previous run, if it has one. The node may remove such a pod before
/// anything receives its updates, so this replays the end of the pod's lost containers.
pub(crate) fn final_status(record: &PodRecord, object: &Value, now: Instant) -> Option<PodStatus> {
    if record.status().phase.is_terminal() {
        return Some(record.status().clone());
    }
    if !has_finalizers(object) {
        return None;
    }
    let mut node = Node::default();
    node.handle(now, Input::Restored { record: Box::new(record.clone()), after: Interruption::Reboot });
    node.handle(now, deletion(object));
    node.status(record.uid()).filter(|status| status.phase.is_terminal()).cloned()
}

/// Writes the node's state into an object. `host_ips` are the node's addresses, if they are known. Returns `false` if
/// the object was already up to date.
pub(crate) fn apply_state(
    object: &mut Value,
    state: &State,
    is_static: bool,
    wall: &WallClockEpoch,
    host_ips: &[IpAddr],
    stop_signals: Option<PodStopSignals>,
) -> bool {
    let State { status, views, deletion } = state;
    let mut new = status_object(status, wall);
    ContainerView::complete(views, &mut new);
    if let Some(signals) = stop_signals {
        with_earlier_signals(signals, object).complete(&mut new);
    }
    let Ok(mut new) = serde_json::to_value(new) else { return false };
    let old = &object["status"];
    let is_readmitted = has_finished(object) && !status.phase.is_terminal();
    if let Some(merged) = new["conditions"].as_array_mut() {
        for condition in conditions(object) {
            let is_same = |other: &Value| other["type"] == condition["type"];
            if is_client_condition(condition) {
                // A condition in the object is newer than the node's copy of it.
                merged.retain(|other| !is_same(other));
                merged.push(condition.clone());
            } else if condition["type"] == reasons::DISRUPTION_TARGET && !is_readmitted && !merged.iter().any(is_same) {
                // The Eviction API sets this condition before the node receives the deletion.
                merged.push(condition.clone());
            }
        }
    }
    // A client's reason and message last until the phase changes or the node has its own.
    if old["phase"] == new["phase"] && new["reason"].is_null() && new["message"].is_null() {
        for field in ["reason", "message"].into_iter().filter(|field| !old[field].is_null()) {
            new[field] = old[field].clone();
        }
    }
    if let (Some(first), Some(_)) = (host_ips.first(), status.start_time) {
        let all: Value = host_ips.iter().map(|ip| json!({"ip": ip})).collect();
        (new["hostIP"], new["hostIPs"]) = (json!(first), all.clone());
        if object["spec"]["hostNetwork"] == true {
            (new["podIP"], new["podIPs"]) = (json!(first), all);
        }
    }
    let is_new_deletion = deletion.is_some() && !is_static && object["metadata"]["deletionTimestamp"].is_null();
    if let Some(deletion) = deletion.filter(|_| is_new_deletion) {
        // The node itself initiated the deletion, for example because of a taint.
        let metadata = &mut object["metadata"];
        metadata["deletionTimestamp"] = wall.timestamp(deletion.timestamp).to_string().into();
        metadata["deletionGracePeriodSeconds"] = deletion.grace_seconds.into();
    }
    if object["status"] == new && !is_new_deletion {
        return false;
    }
    object["status"] = new;
    true
}

/// Adds the stop signals that an object shows, for containers that the kubelet has forgotten or did not start itself.
fn with_earlier_signals(mut signals: PodStopSignals, object: &Value) -> PodStopSignals {
    let statuses = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
    let statuses = statuses.map(|list| &object["status"][list]);
    let specs = ["initContainers", "containers"].map(|list| &object["spec"][list]);

    for container in statuses.into_iter().chain(specs).filter_map(Value::as_array).flatten() {
        let signal = container["stopSignal"].as_str().or(container["lifecycle"]["stopSignal"].as_str());
        if let Some((name, signal)) = container["name"].as_str().zip(signal) {
            signals.0.entry(name.into()).or_insert_with(|| signal.into());
        }
    }
    signals
}

/// Returns the mirror pod for a static pod, or `None` for any other pod.
pub(crate) fn mirror(pod: &Pod) -> Option<Value> {
    let annotations = pod.metadata.annotations.as_ref()?;
    annotations.get(CONFIG_SOURCE)?;
    let mut pod = pod.clone();
    pod.status = None;
    pod.metadata.creation_timestamp.get_or_insert_with(|| {
        k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
            Timestamp::from_second(Timestamp::now().as_second()).unwrap_or(Timestamp::UNIX_EPOCH),
        )
    });
    serde_json::to_value(pod).ok()
}

fn is_client_condition(condition: &Value) -> bool {
    let kind = condition["type"].as_str().unwrap_or_default();
    !reasons::is_owned_by_node(kind) && !reasons::is_shared_by_node(kind)
}
