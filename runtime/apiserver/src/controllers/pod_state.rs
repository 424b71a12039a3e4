//! The state of a pod on which disruption budgets and endpoints depend.

use crate::storage::Object;

/// The lifecycle of a pod, as three flags.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct PodState {
    pub(super) is_ready: bool,
    pub(super) is_terminating: bool,
    pub(super) has_finished: bool,
}

impl PodState {
    pub(super) fn new(pod: &Object) -> Self {
        Self {
            is_ready: pod.pod_status().condition("Ready").is_some_and(|ready| ready.status() == "True"),
            is_terminating: pod.is_terminating(),
            has_finished: matches!(pod.phase(), "Succeeded" | "Failed"),
        }
    }
}
