//! Creates and deletes pods until a Job has the number that it needs.

use std::cmp::Reverse;

use super::accounting::{Tally, is_tracked, release};
use super::indexes::Indexes;
use super::{Input, count, new_pod};
use crate::timing::{created_at, finished_at, has_elapsed, is_future};
use crate::{Plan, PodInfo, order, unscheduled};

/// Maximum number of pods that one plan creates. It limits the plan's memory and the delay of other objects.
const MAX_CREATIONS: usize = 32;
/// Delay in seconds after the first failure. It doubles with each further failure.
const FIRST_DELAY: i64 = 10;
/// Maximum delay in seconds after a failure.
const MAX_DELAY: i64 = 600;

/// The pods that a plan creates and deletes.
pub(super) struct Change<'a> {
    pub(super) created: usize,
    pub(super) deleted: Vec<&'a PodInfo>,
    /// Whether the limit on unscheduled pods leaves the Job with fewer pods than it needs.
    pub(super) is_limited: bool,
}

pub(super) fn scale<'a>(input: Input<'a>, tally: &Tally<'a>, plan: &mut Plan) -> Change<'a> {
    let parallelism = count(input.spec.parallelism.unwrap_or(1));
    let wanted = match input.completions() {
        _ if input.is_suspended() => 0,
        Some(completions) => completions.saturating_sub(tally.succeeded).min(parallelism),
        // After the first success, the pods of a work queue run to their end and are not replaced.
        None if tally.succeeded > 0 => input.active().count(),
        None => parallelism,
    };
    let mut taken = Indexes::default();
    taken.extend(&tally.succeeded_indexes);
    taken.extend(&tally.failed_indexes);
    let mut active: Vec<&PodInfo> = input.active().collect();
    order::sort_by_key(&mut active, |pod| (Reverse((pod.phase == "Running", pod.is_ready())), created_at(pod)));
    let (mut kept, mut deleted) = (0, Vec::new());
    for pod in active {
        let index = input.index_of(pod).filter(|index| !taken.contains(*index));
        if kept < wanted && (index.is_some() || !input.is_indexed()) {
            kept += 1;
            index.into_iter().for_each(|index| taken.insert(index));
        } else {
            // Without the finalizer, a surplus pod does not count as failed.
            plan.writes.extend(release(pod));
            plan.writes.push(pod.delete());
            deleted.push(pod);
        }
    }
    for pod in input.terminating().filter(|_| input.waits_for_termination()) {
        kept += 1;
        input.index_of(pod).into_iter().for_each(|index| taken.insert(index));
    }
    let before = plan.writes.len();
    let missing = if deleted.is_empty() { wanted.saturating_sub(kept) } else { 0 };
    let allowance = unscheduled::allowance(input.active());
    if missing.min(allowance) > 0 && input.context.create_error.is_none() {
        create(input, tally, missing, missing.min(allowance).min(MAX_CREATIONS), &taken, plan);
    }
    // The last burst below the limit counts as limited, so the condition is stable while pods are replaced.
    let is_limited = missing > allowance && allowance <= MAX_CREATIONS;
    Change { created: plan.writes.len() - before, deleted, is_limited }
}

/// Creates at most `burst` of the `missing` pods.
fn create(input: Input<'_>, tally: &Tally<'_>, missing: usize, burst: usize, taken: &Indexes, plan: &mut Plan) {
    if input.spec.backoff_limit_per_index.is_none() && !is_backoff_over(input, tally, plan) {
        return;
    }
    if !input.is_indexed() {
        plan.writes.extend((0..burst).map(|_| new_pod::create(input, None, None)));
        return;
    }
    let limit = plan.writes.len() + burst;
    for index in taken.missing(input.completions().unwrap_or(0)).take(missing) {
        let predecessor = tally.retries.get(&index).copied();
        let is_due = predecessor.is_none_or(|pod| {
            has_elapsed(finished_at(pod), delay(new_pod::earlier_failures(pod) + 1), input.context.now, plan)
        });
        if is_due {
            plan.writes.push(new_pod::create(input, Some(index), predecessor));
        }
        if plan.writes.len() == limit {
            return;
        }
    }
}

/// Returns whether the delay for the failures since the last success has passed.
///
/// The manager remembers the failures, as upstream does. They are also derived from the existing pods, so that the
/// delay survives a restart. The later of the two delays applies.
fn is_backoff_over(input: Input<'_>, tally: &Tally<'_>, plan: &mut Plan) -> bool {
    if let Some(end) = input.holds.backoff_end {
        plan.wake(end);
        return false;
    }
    let now = input.context.now;
    let ends = || input.pods.iter().map(|pod| (*pod, finished_at(pod))).filter(|(_, end)| !is_future(*end, now));
    let last_success = ends().filter(|(pod, _)| pod.phase == "Succeeded").map(|(_, end)| end).max();
    // In a Job without failures, a released pod that nothing disrupted is one that the controller stopped.
    let is_disrupted = |pod: &PodInfo| pod.condition("DisruptionTarget").is_some_and(|it| it.status == "True");
    let is_surplus = |pod: &PodInfo| pod.is_deleted() && tally.failed == 0 && !is_tracked(pod) && !is_disrupted(pod);
    let is_failure = |pod: &PodInfo| input.has_failed(pod) && !is_surplus(pod);
    let failures = || ends().filter(|(pod, end)| is_failure(pod) && Some(*end) >= last_success).map(|(_, end)| end);
    failures().max().is_none_or(|last| has_elapsed(last, delay(failures().count()), now, plan))
}

/// Returns the delay in seconds after a number of consecutive failures.
pub(crate) fn delay(failures: usize) -> i64 {
    (FIRST_DELAY << failures.saturating_sub(1).min(16)).min(MAX_DELAY)
}
