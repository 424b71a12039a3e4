//! The controller of ReplicaSets and ReplicationControllers, which differ only in the form of their selector.

use std::cmp::Reverse;

use husk_api::view;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::json::{self, items};
use crate::kinds::{POD, REPLICA_SET};
use crate::template::json_reference;
use crate::unscheduled::{self, is_scheduled};
use crate::{Context, Kind, Plan, PodInfo, Target, Write, order};

/// Maximum number of pods that one plan creates or deletes, so that a large set does not delay other objects.
const MAX_BURST: usize = 32;
/// Maximum number of finished pods that a set keeps for inspection.
const MAX_FINISHED_PODS: usize = 5;
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// The numbers of a set's pods, by state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PodCounts {
    /// Pods that are neither finished nor deleted.
    pub(crate) active: i64,
    pub(crate) ready: i64,
    pub(crate) available: i64,
    pub(crate) terminating: i64,
}

impl PodCounts {
    pub(crate) fn new(set: &Value, pods: &[&PodInfo], now: Timestamp) -> Self {
        let (mut counts, min_ready) = (Self::default(), min_ready_seconds(set));
        for pod in pods {
            counts.terminating += i64::from(pod.is_terminating());
            if pod.is_active() {
                counts.active += 1;
                counts.ready += i64::from(pod.is_ready());
                counts.available += i64::from(pod.available_at(min_ready).is_some_and(|at| at <= now));
            }
        }
        counts
    }
}

/// Reconciles a ReplicaSet or a ReplicationController.
pub(crate) fn reconcile(context: Context<'_>, kind: Kind, set: &Value, pods: &[&PodInfo]) -> Plan {
    let mut plan = Plan::default();
    let mut active: Vec<&PodInfo> = pods.iter().copied().filter(|pod| pod.is_active()).collect();
    let min_ready = min_ready_seconds(set);
    for available_at in active.iter().filter_map(|pod| pod.available_at(min_ready)).filter(|at| *at > context.now) {
        plan.wake(available_at);
    }
    let mut failure = None;
    if !json::is_deleted(set) {
        let desired = usize::try_from(spec(set).replicas().unwrap_or(1)).unwrap_or(0);
        if active.len() < desired {
            failure = create_pods(context, kind, set, &active, desired, &mut plan).err();
        } else if active.len() > desired {
            order::sort_by_key(&mut active, |pod| deletion_rank(pod, min_ready, context.now));
            plan.writes.extend(active.iter().take((active.len() - desired).min(MAX_BURST)).map(|pod| pod.delete()));
        }
        delete_finished_pods(pods, &mut plan);
    }
    let status = status(kind, set, pods, failure, context.now);
    if status != set["status"] {
        plan.writes.push(Write::Status { target: Target::from_json(kind, set), status });
    }
    plan
}

pub(crate) fn spec(set: &Value) -> view::ReplicaSetSpec<'_> {
    view::ReplicaSet::new(set).spec()
}

fn min_ready_seconds(set: &Value) -> i32 {
    i32::try_from(spec(set).min_ready_seconds().unwrap_or(0)).unwrap_or(i32::MAX)
}

/// Plans the creation of missing pods, or returns the reason why none can be created now.
fn create_pods(
    context: Context<'_>,
    kind: Kind,
    set: &Value,
    active: &[&PodInfo],
    desired: usize,
    plan: &mut Plan,
) -> Result<(), String> {
    if let Some(error) = context.create_error {
        return Err(error.into());
    }
    let allowance = unscheduled::allowance(active.iter().copied());
    if allowance == 0 {
        return Err(unscheduled::message("replicas"));
    }
    let template = &set["spec"]["template"];
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": template["spec"], "metadata": {
        "generateName": format!("{}-", json::name(set)),
        "namespace": set["metadata"]["namespace"],
        "ownerReferences": [json_reference(kind, set)],
    }});
    for field in ["labels", "annotations", "finalizers"] {
        if let Some(value) = template["metadata"].get(field) {
            pod["metadata"][field] = value.clone();
        }
    }
    let count = (desired - active.len()).min(MAX_BURST).min(allowance);
    plan.writes.extend(std::iter::repeat_n(Write::Create { kind: POD, object: pod }, count));
    Ok(())
}

/// Returns a key that sorts the pod to delete first to the front. The order is upstream's, except that a pod which is
/// ready but not yet available precedes the deletion cost, because a rollout relies on its available pods.
fn deletion_rank(pod: &PodInfo, min_ready: i32, now: Timestamp) -> [i64; 8] {
    let phase = match pod.phase.as_str() {
        "Unknown" => 1,
        "Running" => 2,
        _ => 0,
    };
    let cost = pod.metadata.annotations.as_ref().and_then(|annotations| annotations.get(DELETION_COST)?.parse().ok());
    let ready_since = pod.condition("Ready").filter(|_| pod.is_ready()).and_then(|ready| ready.since);
    let newest_first = |time: Option<Timestamp>| time.map_or(i64::MIN, |time| -time.as_second());
    [
        is_scheduled(pod).into(),
        phase,
        pod.is_ready().into(),
        pod.available_at(min_ready).is_some_and(|at| at <= now).into(),
        cost.unwrap_or(0),
        newest_first(ready_since),
        -i64::from(pod.restarts),
        newest_first(created(pod)),
    ]
}

fn created(pod: &PodInfo) -> Option<Timestamp> {
    pod.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

/// Deletes all but the newest finished pods, which evictions and node shutdowns leave behind.
fn delete_finished_pods(pods: &[&PodInfo], plan: &mut Plan) {
    let mut finished: Vec<_> = pods.iter().filter(|pod| pod.is_finished() && !pod.is_deleted()).collect();
    order::sort_by_key(&mut finished, |pod| Reverse(created(pod)));
    plan.writes.extend(finished.iter().skip(MAX_FINISHED_PODS).take(MAX_BURST).map(|pod| pod.delete()));
}

fn status(kind: Kind, set: &Value, pods: &[&PodInfo], failure: Option<String>, now: Timestamp) -> Value {
    let counts = PodCounts::new(set, pods, now);
    let labels = spec(set).template().meta().labels();
    let is_fully_labeled = |pod: &PodInfo| labels.iter().all(|(key, value)| pod.label(key) == Some(value));
    // Helm takes the ready pods of the newest set as the success of a release.
    let own = Vec::from_iter(pods.iter().copied().filter(|pod| !pod.is_restored()));
    let own = PodCounts::new(set, &own, now);
    let mut status = json!({"replicas": counts.active});
    let counters = [
        ("fullyLabeledReplicas", pods.iter().map(|pod| i64::from(pod.is_active() && is_fully_labeled(pod))).sum()),
        ("readyReplicas", own.ready),
        ("availableReplicas", own.available),
        ("observedGeneration", view::meta(set).generation().unwrap_or(0)),
    ];
    json::set_counters(&mut status, &counters);
    if kind == REPLICA_SET {
        status["terminatingReplicas"] = counts.terminating.into();
    }
    let mut conditions = items(&set["status"]["conditions"]).to_vec();
    let before = conditions.iter().position(|condition| condition["type"] == "ReplicaFailure");
    let before = before.map(|index| conditions.remove(index));
    if let Some(message) = failure {
        let since = before.map_or_else(|| json::timestamp(now), |before| before["lastTransitionTime"].clone());
        conditions.push(json!({
            "type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": message,
            "lastTransitionTime": since,
        }));
    }
    if !conditions.is_empty() {
        status["conditions"] = conditions.into();
    }
    status
}
