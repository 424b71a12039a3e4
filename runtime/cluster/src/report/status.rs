//! Computes the status that the cluster should have for a pod, and the patch that sets it.

use husk_api::{trial, view};
use husk_core::reasons::{self, CONTAINERS_READY, POD_SCHEDULED, READY};
use serde_json::{Map, Value, json};

use crate::addresses::is_global;
use crate::json::{condition, is_equivalent, is_terminal, items, pick, replacing, text};

const CONTAINER_LISTS: [&str; 3] = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
/// The other fields that the node owns, except for the conditions and the lists of addresses. The server keeps
/// `qosClass`.
const PLAIN_FIELDS: [&str; 7] = ["phase", "reason", "message", "startTime", "observedGeneration", "podIP", "hostIP"];
const CONDITION_FIELDS: [&str; 6] = ["type", "status", "reason", "message", "lastTransitionTime", "observedGeneration"];
/// The conditions that only a running pod has.
const WHILE_RUNNING: [&str; 3] = [trial::WORKING_CONDITION, trial::VARIABLES_CONDITION, trial::SIMULATED_CONDITION];

/// The reason why a pod has no replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// Whether the pod fails. Otherwise it stays pending.
    pub(crate) is_final: bool,
}

impl Refusal {
    pub(crate) fn pending(reason: &'static str, message: String) -> Self {
        Self { reason, message, is_final: false }
    }

    pub(crate) fn rejected(reason: &'static str, message: &str) -> Self {
        Self { reason, message: message.to_owned(), is_final: true }
    }

    /// Returns the pod's new status. `current` is the one in the cluster.
    pub(crate) fn status(&self, current: &Value) -> Value {
        let (phase, prefix) = if self.is_final { ("Failed", "Pod was rejected: ") } else { ("Pending", "") };
        let message = format!("{prefix}{}", self.message);
        json!({"phase": phase, "reason": self.reason, "message": message, "conditions": unready(current, "")})
    }
}

/// Returns whether the node may set conditions of this type.
pub(crate) fn is_node_condition(kind: &str) -> bool {
    reasons::is_owned_by_node(kind) || reasons::is_shared_by_node(kind)
}

/// Returns the final status of a pod that the node does not have and will not start. `current` is the cluster's status.
pub(crate) fn lost(current: &Value) -> Value {
    let mut status = pick(current, &["startTime", "observedGeneration", "hostIP", "hostIPs"]);
    for list in CONTAINER_LISTS {
        let containers = items(&current[list]).iter().filter(|container| container.is_object());
        status[list] = containers.map(|container| terminated(container.clone())).collect();
    }
    (status["phase"], status["conditions"]) = ("Failed".into(), unready(current, "PodFailed"));
    status
}

fn terminated(mut container: Value) -> Value {
    if !container["state"]["terminated"].is_object() {
        // Upstream's reason and message.
        let message = "The container could not be located when the pod was terminated";
        container["state"] =
            json!({"terminated": {"exitCode": 137, "reason": "ContainerStatusUnknown", "message": message}});
        (container["ready"], container["started"]) = (false.into(), false.into());
    }
    container
}

/// Returns the conditions of a status for a pod that does not run: unready, and without those about its guests.
fn unready(status: &Value, reason: &str) -> Value {
    let unready = |condition: &Value| {
        let mut condition = pick(condition, &CONDITION_FIELDS);
        if matches!(text(&condition["type"]), READY | CONTAINERS_READY) && condition["status"] != "False" {
            (condition["status"], condition["reason"]) = ("False".into(), reason.into());
        }
        condition
    };
    let is_kept = |condition: &&Value| !WHILE_RUNNING.contains(&view::PodCondition::new(condition).type_());
    items(&status["conditions"]).iter().filter(is_kept).map(unready).collect()
}

/// Converts the node's status of a pod to the one for the cluster's object `remote`.
pub(crate) fn for_cluster(status: &Value, remote: &Value, is_relayed: bool) -> Value {
    let (current, mut new) = (&remote["status"], pick(status, &PLAIN_FIELDS));
    let in_cluster = view::PodStatus::new(current);
    if in_cluster.start_time().is_some() {
        new["startTime"] = current["startTime"].clone();
    }
    // A terminal phase is final, whichever component has set it. So is an eviction, even if the node restarted the pod
    // because the response to its report was lost.
    let is_kept = in_cluster.phase() != view::PodStatus::new(status).phase() || in_cluster.reason() == reasons::EVICTED;
    if is_terminal(in_cluster.phase()) && is_kept {
        for field in ["phase", "reason", "message"] {
            new[field] = current[field].clone();
        }
    }
    // One unroutable address would break the EndpointSlices of all Services that select the pod.
    for (first, list, is_routable) in [("podIP", "podIPs", !is_relayed), ("hostIP", "hostIPs", true)] {
        let is_reported = |entry: &&Value| is_routable && text(&entry["ip"]).parse().is_ok_and(is_global);
        new[list] = items(&status[list]).iter().filter(is_reported).cloned().collect();
        new[first] = new[list][0]["ip"].clone();
    }
    for list in CONTAINER_LISTS {
        let may_restart =
            view::Pod::new(remote).spec().restart_policy() == "Always" && list != "ephemeralContainerStatuses";
        let reported = |container: &Value| {
            let known = items(&current[list]).iter().find(|known| known["name"] == container["name"]);
            known.filter(|known| !may_restart && is_revived(known, container)).unwrap_or(container).clone()
        };
        new[list] = items(&status[list]).iter().map(reported).collect();
    }
    if let Value::Array(containers) = &mut new["ephemeralContainerStatuses"] {
        add_past_containers(containers, items(&current["ephemeralContainerStatuses"]));
    }
    let is_reported = |kind: &str| {
        [trial::CONDITION, trial::WAITING_CONDITION].contains(&kind)
            || (kind != POD_SCHEDULED && is_node_condition(kind))
    };
    let conditions = items(&status["conditions"]).iter().filter(|condition| is_reported(text(&condition["type"])));
    let mut conditions: Vec<Value> = conditions.map(|condition| pick(condition, &CONDITION_FIELDS)).collect();
    // No scheduler has set the condition of a pod that was created with a `nodeName`.
    conditions.push(match condition(current, POD_SCHEDULED) {
        scheduled if scheduled["status"] == "True" => pick(scheduled, &CONDITION_FIELDS),
        _ => json!({
            "type": POD_SCHEDULED, "status": "True", "lastTransitionTime": remote["metadata"]["creationTimestamp"],
        }),
    });
    new["conditions"] = conditions.into();
    new
}

/// Returns whether a container's status shows that it runs or has run.
pub(crate) fn has_started(container: view::ContainerStatus<'_>) -> bool {
    container.state().running().is_set() || container.state().terminated().is_set()
}

/// Adds the statuses of the ephemeral containers that the node no longer has, as terminated. They are the only record
/// that these containers have run.
fn add_past_containers(containers: &mut Vec<Value>, known: &[Value]) {
    for past in known.iter().filter(|past| has_started(view::ContainerStatus::new(past))) {
        if containers.iter().all(|container| container["name"] != past["name"]) {
            containers.push(terminated(past.clone()));
        }
    }
}

/// Returns whether a container that the cluster knows as terminated runs for the first time again, because the node
/// has lost its state. The API server rejects that transition.
fn is_revived(known: &Value, new: &Value) -> bool {
    let [known, new] = [known, new].map(view::ContainerStatus::new);
    known.state().terminated().is_set()
        && !new.state().terminated().is_set()
        && !new.last_state().terminated().is_set()
        && new.restart_count() <= known.restart_count()
}

/// Returns the strategic merge patch that changes the node's part of the status `current` to `desired`, if they differ.
pub(crate) fn patch(desired: &Value, current: &Value) -> Option<Value> {
    let mut patch = Map::new();
    for field in PLAIN_FIELDS.into_iter().chain(CONTAINER_LISTS) {
        if !is_equivalent(&desired[field], &current[field]) {
            patch.insert(field.into(), desired[field].clone());
        }
    }
    for field in ["podIPs", "hostIPs"] {
        if !is_equivalent(&desired[field], &current[field]) {
            let is_empty = items(&desired[field]).is_empty();
            patch
                .insert(field.into(), if is_empty { Value::Null } else { replacing(&current[field], &desired[field]) });
        }
    }
    let mut conditions = Vec::new();
    for new in items(&desired["conditions"]) {
        if !is_equivalent(new, &pick(condition(current, text(&new["type"])), &CONDITION_FIELDS)) {
            // An omitted field would keep its old value, so it is set to null.
            conditions.push(CONDITION_FIELDS.into_iter().map(|field| (field, new[field].clone())).collect());
        }
    }
    for kind in items(&current["conditions"]).iter().map(|condition| text(&condition["type"])) {
        if (reasons::is_owned_by_node(kind) || kind == trial::WAITING_CONDITION) && condition(desired, kind).is_null() {
            conditions.push(json!({"type": kind, "$patch": "delete"}));
        }
    }
    if !conditions.is_empty() {
        patch.insert("conditions".into(), Value::Array(conditions));
    }
    (!patch.is_empty()).then_some(Value::Object(patch))
}
