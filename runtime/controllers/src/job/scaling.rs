//! Creates and deletes pods until a Job has the number that it needs.

use std::cmp::Reverse;

use super::accounting::{Tally, release};
use super::indexes::Indexes;
use super::{Input, count, new_pod};
use crate::timing::{created_at, finished_at, has_elapsed, is_future};
use crate::{Plan, PodInfo};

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
    active.sort_by_key(|pod| (Reverse((pod.phase == "Running", pod.is_ready())), created_at(pod)));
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
    if kept < wanted && deleted.is_empty() && input.context.create_error.is_none() {
        create(input, tally, wanted - kept, &taken, plan);
    }
    Change { created: plan.writes.len() - before, deleted }
}

fn create(input: Input<'_>, tally: &Tally<'_>, missing: usize, taken: &Indexes, plan: &mut Plan) {
    if input.spec.backoff_limit_per_index.is_none() && !is_backoff_over(input, tally, plan) {
        return;
    }
    if !input.is_indexed() {
        plan.writes.extend((0..missing.min(MAX_CREATIONS)).map(|_| new_pod::create(input, None, None)));
        return;
    }
    let limit = plan.writes.len() + MAX_CREATIONS;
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
/// Upstream remembers the failures in memory. Here they are derived from the pods, so the delay survives a restart.
fn is_backoff_over(input: Input<'_>, tally: &Tally<'_>, plan: &mut Plan) -> bool {
    let now = input.context.now;
    let ends = || input.pods.iter().map(|pod| (*pod, finished_at(pod))).filter(|(_, end)| !is_future(*end, now));
    let last_success = ends().filter(|(pod, _)| pod.phase == "Succeeded").map(|(_, end)| end).max();
    // In a Job without failures, a deleted pod is one that the controller stopped.
    let is_failure = |pod: &PodInfo| input.has_failed(pod) && (!pod.is_deleted() || tally.failed > 0);
    let failures = || ends().filter(|(pod, end)| is_failure(pod) && Some(*end) >= last_success).map(|(_, end)| end);
    failures().max().is_none_or(|last| has_elapsed(last, delay(failures().count()), now, plan))
}

fn delay(failures: usize) -> i64 {
    (FIRST_DELAY << failures.saturating_sub(1).min(16)).min(MAX_DELAY)
}
