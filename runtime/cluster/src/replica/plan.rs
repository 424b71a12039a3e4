//! Decides what to do about one pod name, from the cluster's object and the node's. It does no I/O and reads no clock.

use husk_api::replica::{ANNOTATION, FINALIZER, RESTART_IF_EVICTED, is_replica};
use husk_api::trial::KEPT;
use husk_api::{node_marks, view};
use husk_apiserver::{Object, PODS};
use husk_core::reasons::POD_SCHEDULED;
use serde_json::{Value, json};

use crate::json::{condition, fields, has_finished, is_terminating, items, pick, uid_of};
use crate::mirror;
use crate::report::status::{self, Refusal};

/// Grace period of a pod that specifies none.
const DEFAULT_GRACE_SECONDS: i64 = 30;
/// Maximum number of replicas that are kept, for their logs, after the cluster has received their final status.
pub(super) const MAX_FINISHED: usize = 64;

/// An action on the node's store or in the cluster.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// Creates the replica, once the pod has passed admission and its references are stored.
    Start,
    /// Copies changes of the cluster's pod to the replica.
    Update,
    /// Marks the replica as deleted, with this grace period in seconds.
    Stop(i64),
    /// Removes the replica of a pod that has ended.
    Remove,
    /// Sends a status to the cluster.
    Report(Value),
    /// Reports why the pod does not run.
    Refuse(Refusal),
    /// Deletes the cluster's pod without a grace period.
    Delete,
    /// Creates the mirror of a static pod in the cluster.
    CreateMirror,
}

/// Returns the steps for one name. `remote` must stem from a complete list, because its absence stops the replica.
pub(super) fn plan(remote: Option<&Value>, local: Option<&Value>, node_uid: Option<&str>) -> Vec<Step> {
    match (remote, local) {
        (Some(remote), Some(local)) if is_replica(local) && uid_of(remote) == uid_of(local) => follow(remote, local),
        // A successor with the same name starts after this.
        (_, Some(local)) if is_replica(local) && has_ended(local) => vec![Step::Remove],
        (_, Some(local)) if is_replica(local) => stop(local, &Value::Null).into_iter().collect(),
        (Some(remote), _) if mirror::is_mirror(remote) => match local
            .filter(|local| mirror::is_static(view::meta(local)))
        {
            Some(local) if mirror::is_current(remote, local, node_uid) => vec![Step::Report(local["status"].clone())],
            _ => delete(remote).into_iter().collect(),
        },
        (Some(remote), _) => without_replica(remote, local.is_some()),
        (None, Some(local)) if mirror::is_static(view::meta(local)) && node_uid.is_some() => vec![Step::CreateMirror],
        (None, _) => Vec::new(),
    }
}

fn follow(remote: &Value, local: &Value) -> Vec<Step> {
    let mut steps = Vec::new();
    // The control plane fails the pods of a node that was declared out of service.
    if is_terminating(remote) || (has_finished(remote) && !has_finished(local)) {
        steps.extend(stop(local, remote));
    } else if update_replica(&mut local.clone(), remote) {
        steps.push(Step::Update);
    }
    // Before its admission a replica has no status of its own.
    let own = view::Pod::new(local).status();
    let scheduled = own.condition(POD_SCHEDULED).unwrap_or_default();
    let is_admitted = own.start_time().is_some();
    if is_admitted && (has_finished(local) || !has_finished(remote)) {
        steps.push(Step::Report(local["status"].clone()));
    } else if has_finished(local) && !has_finished(remote) {
        steps.push(Step::Report(status::lost(&remote["status"])));
    } else if !is_admitted && scheduled.status() == "False" && !has_finished(remote) {
        steps.push(Step::Refuse(Refusal::pending("WaitingForResources", scheduled.message().into())));
    }
    if is_terminating(remote) && has_ended(local) {
        steps.extend(delete(remote));
    } else if has_finished(remote) && has_ended(local) {
        steps.push(Step::Remove);
    }
    steps
}

/// Returns the finished replicas beyond the limit. Those that have logs are kept first, and of these the newest.
pub(super) fn surplus(mut finished: Vec<&Object>) -> Vec<&Object> {
    finished.sort_by_key(|&pod| (!pod.pod_status().container_statuses().is_empty(), pod.meta().creation_timestamp()));
    finished.truncate(finished.len().saturating_sub(MAX_FINISHED));
    finished
}

fn without_replica(remote: &Value, is_name_taken: bool) -> Vec<Step> {
    let mut steps = Vec::new();
    if !has_finished(remote) && (is_terminating(remote) || must_not_run_again(remote)) {
        steps.push(Step::Report(status::lost(&remote["status"])));
    } else if !has_finished(remote) && is_name_taken {
        let message = "The node has a local pod with this namespace and name; delete or rename one of the two";
        steps.push(Step::Refuse(Refusal::pending("PodNameConflict", message.into())));
    } else if !has_finished(remote) {
        steps.push(Step::Start);
    }
    if is_terminating(remote) {
        steps.extend(delete(remote));
    }
    steps
}

/// Returns whether a pod that runs at most once was started before the node lost its state.
fn must_not_run_again(pod: &Value) -> bool {
    let pod = view::Pod::new(pod);
    let mut containers = pod.status().init_container_statuses().chain(pod.status().container_statuses());
    pod.spec().restart_policy() == "Never" && containers.any(status::has_started)
}

/// Returns whether the node has terminated a deleted replica. Only the node sets its grace period to zero.
pub(super) fn has_ended(local: &Value) -> bool {
    grace_period(local) == Some(0) && has_finished(local)
}

fn grace_period(pod: &Value) -> Option<i64> {
    view::meta(pod).deletion_grace_period_seconds().filter(|_| is_terminating(pod))
}

/// Begins or shortens the termination of a replica. As on a kubelet, a pod that was deleted by force gets its own
/// grace period.
fn stop(local: &Value, remote: &Value) -> Option<Step> {
    let seconds = grace_period(remote).filter(|seconds| *seconds > 0).unwrap_or_else(|| own_grace_period(local));
    grace_period(local).is_none_or(|current| seconds < current).then_some(Step::Stop(seconds))
}

/// Returns the grace period in the spec of a replica. It is never zero, which would mean that the replica has ended.
pub(super) fn own_grace_period(local: &Value) -> i64 {
    view::Pod::new(local).spec().termination_grace_period_seconds().unwrap_or(DEFAULT_GRACE_SECONDS).max(1)
}

/// Deletes the cluster's pod, unless only its finalizers keep it.
pub(super) fn delete(remote: &Value) -> Option<Step> {
    (grace_period(remote) != Some(0) || view::meta(remote).finalizers().is_empty()).then_some(Step::Delete)
}

/// Returns the replica of a pod that has been decoded successfully.
pub(super) fn new_replica(remote: &Value) -> Value {
    let identity = pick(&remote["metadata"], &["name", "generateName", "namespace", "uid", "creationTimestamp"]);
    let mut replica = json!({"apiVersion": "v1", "kind": "Pod", "metadata": identity, "spec": remote["spec"]});
    replica["metadata"]["finalizers"] = json!([FINALIZER]);
    remove_past_ephemeral_containers(&mut replica, &Value::Null, remote);
    (PODS.strategy.prepare_create)(&mut replica);
    update_replica(&mut replica, remote);
    replica
}

/// Copies the mutable fields of the cluster's pod to its replica. Returns whether the replica has changed.
pub(super) fn update_replica(replica: &mut Value, remote: &Value) -> bool {
    if is_terminating(replica) {
        return false;
    }
    let before = replica.clone();
    let spec = view::Pod::new(remote).spec();
    // These annotations would make the node treat the pod as static.
    let is_reserved = |key: &str| key.starts_with("kubernetes.io/config.") || key.starts_with("husk.dev/config.");
    let annotations = fields(&remote["metadata"]["annotations"]).filter(|(key, _)| !is_reserved(key));
    replica["metadata"]["annotations"] = annotations.map(|(key, value)| (key.clone(), value.clone())).collect();
    if let Some(metadata) = replica["metadata"].as_object_mut() {
        for field in ["labels", "generation", "ownerReferences"] {
            match &remote["metadata"][field] {
                Value::Null => metadata.remove(field),
                value => metadata.insert(field.into(), value.clone()),
            };
        }
    }

    node_marks::reset(replica, &Value::Null);
    replica["metadata"]["annotations"][ANNOTATION] = "true".into();
    // The agent removes a pin when the pod no longer needs it.
    if let Some(pin) = view::meta(&before).annotations().get(KEPT) {
        replica["metadata"]["annotations"][KEPT] = pin.into();
    }
    if spec.restart_policy() == "Always" && !has_finished(remote) {
        replica["metadata"]["annotations"][RESTART_IF_EVICTED] = "true".into();
    }

    replica["spec"] = remote["spec"].clone();
    remove_past_ephemeral_containers(replica, &before, remote);
    for gate in spec.readiness_gates() {
        let kind = gate.condition_type();
        let (new, old) = (condition(&remote["status"], kind), condition(&before["status"], kind));
        if new.is_object() && new["status"] != old["status"] && !status::is_node_condition(kind) {
            let others = items(&replica["status"]["conditions"]).iter().filter(|other| other["type"] != kind);
            let conditions: Value = others.chain([new]).cloned().collect();
            replica["status"]["conditions"] = conditions;
        }
    }
    *replica != before
}

/// Removes the ephemeral containers that started before the replica was created, because they run at most once.
fn remove_past_ephemeral_containers(replica: &mut Value, before: &Value, remote: &Value) {
    let Some(Value::Array(containers)) = replica["spec"].get_mut("ephemeralContainers") else { return };
    containers.retain(|container| {
        let name = view::Container::new(container).name();
        let reported = view::Pod::new(remote).status().ephemeral_container_statuses().find(|it| it.name() == name);
        view::Pod::new(before).spec().ephemeral_containers().any(|known| known.name() == name)
            || !reported.is_some_and(status::has_started)
    });
}
