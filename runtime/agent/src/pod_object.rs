//! Operations on Pod objects, which separate the fields that the node owns from those that clients own.

use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use husk_api::json::{has_finished, is_terminating, uid as object_uid};
use husk_api::object::encode;
use husk_api::placeholder::is_placeholder;
use husk_api::trial::WAITING_CONDITION;
use husk_api::{WallClockEpoch, status_object, view};
use husk_apiserver::{Key, Object, PODS, STATIC_POD_UID, node_pod_uid, static_pod_uid};
use husk_core::deletion::Deletion;
use husk_core::disruption::Disruption;
use husk_core::io::PodUid;
use husk_core::record::{Interruption, PodRecord};
use husk_core::status::{Condition, ConditionStatus, PodStatus};
use husk_core::{Input, Instant, Node, reasons};
use husk_node::container::logs::{Instance, Logs};
use husk_node::{ContainerView, PodState, container_statuses};
use husk_util::SmallMap;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{HostIP, Pod, PodIP, ResourceRequirements};
use serde_json::Value;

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
    let meta = view::meta(object);
    PODS.key(meta.namespace(), meta.name())
}

/// Returns the uid under which the node runs the object's pod.
pub(crate) fn uid_of(object: &Value) -> PodUid {
    PodUid::from(node_pod_uid(object))
}

/// Like [`uid_of`], for an encoded object.
pub(crate) fn node_uid(object: &Object) -> PodUid {
    PodUid::from(static_pod_uid(object.meta()).unwrap_or(object.uid()))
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
    is_mirror(view::meta(object))
}

/// Returns whether the metadata is that of a mirror pod.
pub(crate) fn is_mirror(meta: view::ObjectMeta<'_>) -> bool {
    meta.annotations().contains_key(CONFIG_SOURCE)
}

/// Returns whether a client changed the desired pod. Changes to the status and the resource version are ignored.
pub(crate) fn desired_state_changed(before: &Object, after: &Object) -> bool {
    before.spec_bytes() != after.spec_bytes()
        || before.labels() != after.labels()
        || before.meta().annotations() != after.meta().annotations()
        || before.meta().generation() != after.meta().generation()
}

/// Returns the JSON of the conditions that only the node determines.
pub(crate) fn node_conditions(object: &Object) -> impl Iterator<Item = Option<&[u8]>> {
    let owned = object.pod_status().conditions().filter(|condition| reasons::is_owned_by_node(condition.type_()));
    owned.map(|condition| condition.json().as_encoded())
}

/// Returns whether a finalizer keeps the object after the pod's deletion.
fn has_finalizers(object: &Value) -> bool {
    !view::meta(object).finalizers().is_empty()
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
pub(crate) fn changed_client_conditions(after: &Object, before: Option<&Object>) -> Vec<Condition> {
    // Trials also remove their condition about waiting, which the node would then restore from its copy.
    let is_copied = |kind: &str| is_client_condition(kind) && kind != WAITING_CONDITION;
    let mut changed: Vec<_> = after.pod_status().conditions().filter(|it| is_copied(it.type_())).collect();
    if let Some(before) = before.filter(|_| !changed.is_empty()) {
        // A pod has at most 256 conditions, which limits the cost of this search.
        let known: Vec<_> = before.pod_status().conditions().map(|it| it.json().as_encoded()).collect();
        changed.retain(|condition| !known.contains(&condition.json().as_encoded()));
    }

    let convert = |condition: view::PodCondition<'_>| Condition {
        kind: condition.type_().to_owned().into(),
        status: match condition.status() {
            "True" => ConditionStatus::True,
            "False" => ConditionStatus::False,
            _ => ConditionStatus::Unknown,
        },
        reason: condition.reason().to_owned().into(),
        message: condition.message().to_owned(),
        last_transition_time: None,
        observed_generation: condition.observed_generation().unwrap_or(0),
    };
    changed.into_iter().map(convert).collect()
}

/// Returns whether the pod was evicted through the Eviction API, which marks it with a condition.
fn is_evicted(object: &Value) -> bool {
    let mut conditions = view::Pod::new(object).status().conditions();
    conditions.any(|it| it.type_() == reasons::DISRUPTION_TARGET && it.reason() == "EvictionByEvictionAPI")
}

/// Returns the input that terminates a pod that is being deleted. It carries the full grace period even for an old
/// deletion, because the node tracks how much has elapsed.
pub(crate) fn deletion(object: &Value) -> Input {
    let pod = uid_of(object);
    let grace_seconds = view::meta(object).deletion_grace_period_seconds();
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
    instances: Option<(&Logs, &PodUid)>,
) -> bool {
    let pod = view::Pod::new(object);
    let new = encode_status(pod.meta(), pod.spec(), pod.status(), state, wall, host_ips, instances);
    let Some(new) = new.and_then(|json| serde_json::from_slice::<Value>(&json).ok()) else { return false };

    let is_deletion_outdated = is_deletion_outdated(pod.meta(), state, is_static);
    if is_deletion_outdated {
        write_deletion(&mut object["metadata"], state.deletion, wall);
    }
    if object["status"] == new && !is_deletion_outdated {
        return false;
    }
    object["status"] = new;
    true
}

/// Returns whether an object does not show yet that the node is deleting its pod, because of a taint or a changed
/// manifest. A mirror pod may also show a deletion that a power cut has undone.
pub(crate) fn is_deletion_outdated(meta: view::ObjectMeta<'_>, state: &State, is_static: bool) -> bool {
    match state.deletion {
        Some(_) => !meta.is_terminating(),
        None => is_static && meta.is_terminating(),
    }
}

fn write_deletion(metadata: &mut Value, deletion: Option<Deletion>, wall: &WallClockEpoch) {
    if let Some(deletion) = deletion {
        metadata["deletionTimestamp"] = wall.timestamp(deletion.timestamp).to_string().into();
        metadata["deletionGracePeriodSeconds"] = deletion.grace_seconds.into();
    } else if let Some(fields) = metadata.as_object_mut() {
        fields.retain(|field, _| !matches!(field.as_str(), "deletionTimestamp" | "deletionGracePeriodSeconds"));
    }
}

/// Returns the JSON of a pod's next status: the node's state, and the parts of the `old` status that clients own.
/// Without `instances`, it has no stop signals.
pub(crate) fn encode_status(
    meta: view::ObjectMeta<'_>,
    spec: view::PodSpec<'_>,
    old: view::PodStatus<'_>,
    state: &State,
    wall: &WallClockEpoch,
    host_ips: &[IpAddr],
    instances: Option<(&Logs, &PodUid)>,
) -> Option<Vec<u8>> {
    let phase = state.status.phase;
    let old_phase = old.phase();
    let mut new = status_object(&state.status, wall);
    ContainerView::complete(&state.views, &mut new);
    if let Some((logs, uid)) = instances {
        let own = own_stop_signals(spec);
        let mut earlier = None;
        for container in container_statuses(&mut new).filter(|status| status.container_id.is_some()) {
            let name = &*container.name;
            container.stop_signal = own
                .get(name)
                .map(|signal| (*signal).to_owned())
                .or_else(|| logs.output(uid, name)?.instances.borrow().last.as_ref().map(Instance::stop_signal))
                .or_else(|| Some((*earlier.get_or_insert_with(|| earlier_stop_signals(old)).get(name)?).to_owned()));
        }
    }

    if spec.resources().is_set() {
        new.resources = pod_resources(meta, spec, old, &state.status);
    }

    // A client's reason and message last until the phase changes or the node has its own.
    if old_phase == phase.as_str() && new.reason.is_none() && new.message.is_none() {
        [new.reason, new.message] =
            [old.reason(), old.message()].map(|text| (!text.is_empty()).then(|| text.to_owned()));
    }

    if let (Some(first), Some(_)) = (host_ips.first(), state.status.start_time) {
        new.host_ip = Some(first.to_string());
        new.host_ips = Some(host_ips.iter().map(|ip| HostIP { ip: ip.to_string() }).collect());
        if spec.host_network() == Some(true) {
            new.pod_ip = Some(first.to_string());
            new.pod_ips = Some(host_ips.iter().map(|ip| PodIP { ip: ip.to_string() }).collect());
        }
    }

    let is_readmitted = matches!(old_phase, "Succeeded" | "Failed") && !phase.is_terminal();
    let own = new.conditions.get_or_insert_default();
    let mut kept: Vec<(&str, view::PodCondition<'_>)> = Vec::new();
    for condition in old.conditions() {
        let kind = condition.type_();
        if is_client_condition(kind) {
            // A condition in the object is newer than the node's copy of it.
            own.retain(|other| other.type_ != kind);
            kept.retain(|(other, _)| *other != kind);
            kept.push((kind, condition));
        } else if kind == reasons::DISRUPTION_TARGET
            && !is_readmitted
            && own.iter().all(|other| other.type_ != kind)
            && kept.iter().all(|(other, _)| *other != kind)
        {
            // The Eviction API sets this condition before the node receives the deletion.
            kept.push((kind, condition));
        }
    }

    if kept.is_empty() {
        return serde_json::to_vec(&new).ok();
    }

    // The typed status would change the spelling of these conditions, and they would appear to be set again.
    let mut new = serde_json::to_value(&new).ok()?;
    new["conditions"].as_array_mut()?.extend(kept.iter().map(|(_, condition)| condition.to_value()));
    Some(encode(&new))
}

/// Returns the pod-level resources that the node has granted. Those of the spec may be a resize that it has not.
fn pod_resources(
    meta: view::ObjectMeta<'_>,
    spec: view::PodSpec<'_>,
    old: view::PodStatus<'_>,
    status: &PodStatus,
) -> Option<ResourceRequirements> {
    let is_unseen = (1..meta.generation().unwrap_or_default()).contains(&status.observed_generation);
    let is_pending = status.conditions.iter().any(|condition| condition.kind == reasons::POD_RESIZE_PENDING);
    let granted = if is_unseen || is_pending { old.resources() } else { spec.resources() };

    granted.is_set().then(|| husk_api::from_json(&granted.to_value()).ok()).flatten()
}

/// Returns the stop signals that containers specify, by container.
fn own_stop_signals(spec: view::PodSpec<'_>) -> SmallMap<&str, &str> {
    let all = spec.init_containers().chain(spec.containers()).map(|it| (it.name(), it.lifecycle().stop_signal()));
    all.filter(|(_, signal)| !signal.is_empty()).collect()
}

/// Returns the stop signals in a status, for containers that the kubelet has forgotten or did not start itself.
fn earlier_stop_signals(status: view::PodStatus<'_>) -> SmallMap<&str, &str> {
    let lists = [status.init_container_statuses(), status.container_statuses(), status.ephemeral_container_statuses()];
    let all = lists.into_iter().flatten().map(|container| (container.name(), container.stop_signal()));
    all.filter(|(_, signal)| !signal.is_empty()).collect()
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

fn is_client_condition(kind: &str) -> bool {
    !reasons::is_owned_by_node(kind) && !reasons::is_shared_by_node(kind)
}
