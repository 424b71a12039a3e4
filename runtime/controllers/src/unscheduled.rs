//! The pods that wait for room on the node: their limit for one workload, and the reason why they wait.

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

/// A reason for being unschedulable that the end of another pod can remove.
pub(crate) enum Contention<'a> {
    HostPort,
    AntiAffinity,
    /// The names of the resources that are used up.
    Resources(Vec<&'a str>),
}

impl<'a> Contention<'a> {
    /// Decodes the message of the condition `PodScheduled`. It has upstream's wording, and the API has no other field
    /// for the cause.
    pub(crate) fn from_condition(message: &'a str) -> Option<Self> {
        if message.contains(husk_core::host_ports::CONFLICT) {
            return Some(Self::HostPort);
        }
        if message.contains("anti-affinity") {
            return Some(Self::AntiAffinity);
        }

        let lacking = message.split("Insufficient ").skip(1).filter_map(|rest| rest.split([',', ' ']).next());
        let lacking = lacking.map(|resource| resource.trim_end_matches('.'));
        let lacking: Vec<&str> = lacking.chain(message.contains("Too many pods").then_some("pods")).collect();
        (!lacking.is_empty()).then_some(Self::Resources(lacking))
    }
}
