//! Selects the pod of a workload that the rules observe.

use husk_api::trial;
use husk_api::trial::{RESTORED, Record};
use husk_apiserver::Object;

use super::record;

/// Returns whether a pod needs a record.
pub(super) fn takes_part(pod: &Object) -> bool {
    let meta = pod.meta();
    let has_hand_over = pod.is_replica() && meta.annotations().contains_key(husk_api::replica::HAND_OVER);
    trial::policy(meta).is_some() || has_hand_over || trial::is_held(meta) || meta.annotations().contains_key(RESTORED)
}

pub(super) fn is_unfinished(pod: &Object) -> bool {
    !matches!(pod.phase(), "Succeeded" | "Failed")
}

/// Returns a pod of the workload's newest version, or else the one that runs in its place. `last` is the uid of the pod
/// that was observed last.
pub(super) fn select<'a>(record: &Record, pods: &'a [Object], last: &str) -> Option<&'a Object> {
    let is_good = |pod: &Object| record.good.first().is_some_and(|good| good.version == trial::version(pod.meta()));
    let live = || pods.iter().filter(|pod| is_unfinished(pod) && !pod.is_terminating());
    let wanted = newest(record, pods, last).filter(|pod| takes_part(pod) && !waits_for_room(pod, pods));
    let Some(failed) = record.displaced() else { return wanted };

    // A rolling update keeps the old pod until the restored one is ready, which then needs the attention.
    let restored = live().filter(|pod| trial::is_restored(pod.meta()) && record::is_current(failed, pod.meta()));
    let restored = restored.max_by_key(|pod| (pod.pod_status().start_time().is_some(), pod.uid() == last));
    let wanted = wanted.filter(|pod| restored.is_none() || !(is_good(pod) || record.has_left(pod.meta())));
    wanted.or(restored).or_else(|| live().find(|pod| !takes_part(pod) && record.has_left(pod.meta())))
}

fn newest<'a>(record: &Record, pods: &'a [Object], last: &str) -> Option<&'a Object> {
    let is_eligible = |pod: &&Object| {
        (is_unfinished(pod) || trial::has_failed(pod.pod_status()))
            && !pod.is_terminating()
            && !trial::is_restored(pod.meta())
            && !record.rejects(pod.meta())
    };

    // The time of creation comes second, because the clock may be wrong.
    let newest = pods.iter().filter(is_eligible).max_by_key(|&pod| {
        let version = trial::version(pod.meta());
        let is_current = record.previous.as_deref() != Some(version);
        let is_new = record.good.first().is_none_or(|good| good.version != version);
        (is_current && is_new, pod.meta().creation_timestamp(), is_current)
    })?;

    let is_peer = |pod: &&Object| is_eligible(pod) && trial::version(pod.meta()) == trial::version(newest.meta());
    let rank = |pod: &&Object| (is_unfinished(pod), pod.pod_status().start_time().is_some(), pod.uid() == last);
    pods.iter().filter(is_peer).max_by_key(rank)
}

/// Returns whether a pod may be waiting for the port, peripheral or memory of another pod of its workload.
fn waits_for_room(pod: &Object, pods: &[Object]) -> bool {
    let is_admitted = |pod: &Object| pod.pod_status().start_time().is_some();
    is_unfinished(pod) && !is_admitted(pod) && pods.iter().any(|other| is_admitted(other) && is_unfinished(other))
}
