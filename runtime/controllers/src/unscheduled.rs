//! The limit on the pods of one workload that wait for room on the node.

use crate::PodInfo;

/// Maximum number of unscheduled pods of a workload, so that a mistyped number of pods does not fill the disk.
const MAX_UNSCHEDULED_PODS: usize = 500;

/// Returns whether the node has admitted a pod.
pub(crate) fn is_scheduled(pod: &PodInfo) -> bool {
    pod.condition("PodScheduled").is_some_and(|condition| condition.status == "True")
}

/// Returns the number of pods that a workload may create in addition to `pods`.
pub(crate) fn allowance<'a>(pods: impl IntoIterator<Item = &'a PodInfo>) -> usize {
    MAX_UNSCHEDULED_PODS.saturating_sub(pods.into_iter().filter(|pod| pod.is_active() && !is_scheduled(pod)).count())
}

/// Returns the message for a workload that has reached the limit. `field` is the field that sets its number of pods.
pub(crate) fn message(field: &str) -> String {
    format!("{MAX_UNSCHEDULED_PODS} pods do not fit on the node, so no more are created; lower {field}")
}
