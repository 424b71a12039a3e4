//! Garbage collection of terminal pods (TERM-09).

use alloc::collections::BTreeSet;

use super::Node;
use crate::io::PodUid;
use crate::pod::Pod;
use crate::reasons;
use crate::time::Instant;

/// Terminal pods in deletion order: evicted pods first, then by age.
#[derive(Debug, Default)]
pub(super) struct PodGc {
    terminal: BTreeSet<(bool, u64, PodUid)>,
}

impl PodGc {
    pub(super) fn track(&mut self, pod: &Pod) {
        // A pod that a shutdown terminated is needed to create its replacement.
        let is_kept = pod.meta.is_static || pod.awaits_recreation();
        if pod.status.phase.is_terminal() && pod.deletion.is_none() && !is_kept {
            self.terminal.insert(sort_key(pod));
        }
    }

    pub(super) fn remove(&mut self, pod: &Pod) {
        self.terminal.remove(&sort_key(pod));
    }
}

fn sort_key(pod: &Pod) -> (bool, u64, PodUid) {
    (pod.status.reason != reasons::EVICTED, pod.accepted, pod.uid.clone())
}

impl Node {
    /// Deletes the terminal pods that exceed the threshold.
    pub(super) fn collect_terminal_pods(&mut self, now: Instant) {
        let threshold = self.config.terminated_pod_gc_threshold;
        while threshold != 0
            && self.gc.terminal.len() > threshold
            && let Some((.., uid)) = self.gc.terminal.pop_first()
        {
            self.with_pod(now, &uid, |pod, context| pod.delete(Some(0), context));
        }
    }
}
