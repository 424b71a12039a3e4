//! Creates, removes and updates the pods of a StatefulSet, in that order.

use super::{Input, claims, identity, revision};
use crate::sets::amount;
use crate::{Plan, PodInfo, unscheduled};

/// Maximum number of missing pods that one plan handles. It limits the plan's memory and the delay of other objects.
const MAX_CREATIONS: usize = 32;

/// Plans the changes of pods. Returns whether the limit on unscheduled pods prevents a creation.
pub(super) fn manage(input: &Input<'_>, plan: &mut Plan) -> bool {
    let allowance = unscheduled::allowance(input.pods.values().copied());
    let is_ordered = input.set.spec.pod_management_policy.as_deref() != Some("Parallel");
    let mut missing = 0;
    for ordinal in input.ordinals.clone() {
        let is_available = match input.pods.get(&ordinal) {
            Some(pod) => maintain(input, ordinal, pod, plan),
            None => {
                missing += 1;
                if missing <= allowance {
                    create(input, ordinal, plan);
                }
                false
            }
        };
        if is_ordered && !is_available {
            return missing > allowance;
        }
        if missing == MAX_CREATIONS {
            break;
        }
    }
    let surplus = input.pods.iter().rev().filter(|(ordinal, _)| !input.ordinals.contains(ordinal));
    let surplus: Vec<&PodInfo> = surplus.map(|(_, pod)| *pod).collect();
    match surplus.split_first() {
        Some((last, earlier)) if is_ordered => {
            // As upstream, an unavailable pod is removed only if all its predecessors are available.
            let may_stop = input.is_available(last, plan) || earlier.iter().all(|pod| input.is_available(pod, plan));
            if (may_stop || last.is_finished()) && !last.is_deleted() {
                plan.writes.push(last.delete());
            }
            return false;
        }
        _ => plan.writes.extend(surplus.iter().filter(|pod| !pod.is_deleted()).map(|pod| pod.delete())),
    }
    if input.is_rolling() {
        update(input, plan);
    }
    missing > allowance
}

fn create(input: &Input<'_>, ordinal: usize, plan: &mut Plan) {
    if claims::is_being_removed(input, ordinal) {
        let pod = identity::pod_name(input, ordinal);
        plan.normal("WaitingForClaim", format!("Pod {pod} is created when the deletion of its old claim is complete"));
    } else if input.context.create_error.is_none() {
        claims::create_missing(input, ordinal, plan);
        plan.writes.push(identity::create(input, ordinal));
    }
}

/// Repairs or replaces an existing pod, and returns whether it is available.
fn maintain(input: &Input<'_>, ordinal: usize, pod: &PodInfo, plan: &mut Plan) -> bool {
    if pod.is_deleted() {
        return false;
    }
    if pod.is_finished() {
        // During a back-off, the pod is kept because its status explains the failure.
        if input.context.create_error.is_none() {
            plan.writes.push(pod.delete());
            let set = format!("{}/{}", pod.metadata.namespace.as_deref().unwrap_or_default(), input.name());
            if pod.phase == "Failed" {
                let message = format!("StatefulSet {set} is recreating failed Pod {}", pod.name());
                plan.warning("RecreatingFailedPod", message);
            } else {
                let message = format!("StatefulSet {set} is recreating terminated Pod {}", pod.name());
                plan.normal("RecreatingTerminatedPod", message);
            }
        }
        return false;
    }
    if pod.phase == "Pending" && input.context.create_error.is_none() {
        claims::create_missing(input, ordinal, plan);
    }
    plan.writes.extend(identity::repair(pod, ordinal));
    input.is_available(pod, plan)
}

/// Deletes outdated pods from the highest ordinal down, as far as `maxUnavailable` permits.
fn update(input: &Input<'_>, plan: &mut Plan) {
    let replicas = input.ordinals.len();
    let max_unavailable = match input.rolling_update().and_then(|update| update.max_unavailable.as_ref()).map(amount) {
        Some((percent, true)) => replicas.saturating_mul(percent) / 100,
        Some((number, false)) => number,
        None => 1,
    };
    let pods = || input.pods.range(input.ordinals.clone());
    let unavailable = replicas - pods().filter(|(_, pod)| input.is_available(pod, plan)).count();
    let mut budget = max_unavailable.max(1).saturating_sub(unavailable);
    for (_, pod) in pods().rev().take_while(|(ordinal, _)| !input.is_below_partition(**ordinal)) {
        if !pod.is_active() || revision(pod) == input.update {
            continue;
        }
        // Replacing an unavailable pod costs no availability. With `OrderedReady`, there is none at this point.
        if !input.is_available(pod, plan) {
            plan.writes.push(pod.delete());
        } else if budget > 0 {
            budget -= 1;
            plan.writes.push(pod.delete());
        }
    }
}
