//! Eviction of pods under node pressure (RES-09).

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::Node;
use crate::eviction::{self, Candidate, PodUsage, Pressure, Shortage};
use crate::io::{InstanceRef, Outcome, PodUid};
use crate::pod::Pod;
use crate::reasons;
use crate::resources;
use crate::shortage::MemoryLimit;
use crate::time::Instant;

impl Node {
    /// Handles a pressure report. Pods are evicted one at a time, and the next one only on a measurement taken after
    /// the previous one released all its resources.
    pub(super) fn handle_pressure(&mut self, now: Instant, pressure: Pressure, shortage: Option<&Shortage>) {
        let Some(shortage) = shortage else {
            if self.pressures.remove(&pressure) {
                self.allocations.request_retry();
            }
            return;
        };
        self.pressures.insert(pressure);
        let Some(grace) = shortage.grace_seconds else { return };
        if self.is_reclaim_in_progress(now, pressure, grace)
            || shortage.as_of < self.freed_at
            || self.any_pod_recovering(now)
        {
            return;
        }
        let Some(uid) = self.select_victim(pressure, shortage) else { return };
        self.victim = Some(uid.clone());
        let usage = shortage.usage.iter().find(|usage| usage.pod == uid);
        self.with_pod(now, &uid, |pod, context| {
            let message = eviction::message(pressure, shortage, &pod.spec, usage);
            pod.evict(message, grace, context);
        });
    }

    /// Returns true if a pod that is already terminating, by eviction or deletion, will relieve the pressure, so no
    /// other pod is evicted yet. Also caps the grace period of terminating pods at `grace_seconds`.
    fn is_reclaim_in_progress(&mut self, now: Instant, pressure: Pressure, grace_seconds: i64) -> bool {
        let is_evictable = |uid: &&PodUid| self.pods.get(uid).is_some_and(|pod| !pod.spec.is_critical(&pod.meta));
        let terminating: Vec<PodUid> = self.allocations.terminating_pods().filter(is_evictable).cloned().collect();
        for uid in &terminating {
            self.with_pod(now, uid, |pod, context| pod.shorten_grace(grace_seconds, context));
        }
        terminating.iter().any(|uid| self.pods.get(uid).is_some_and(|pod| pod.will_reclaim(now, pressure)))
    }

    /// Returns true if a pod was interrupted by an agent restart and has not restarted yet. Its usage is unknown, and
    /// pods that have restarted must not be evicted in its place.
    fn any_pod_recovering(&self, now: Instant) -> bool {
        self.pods.iter().any(|pod| pod.is_recovering(now))
    }

    /// Records the time at which an evicted pod released its resources.
    pub(super) fn record_reclaim(&mut self, now: Instant, uid: &PodUid) {
        if self.pods.get(uid).is_some_and(|pod| pod.ended_by_node() == Some(reasons::EVICTED)) {
            self.freed_at = now;
        }
    }

    /// Returns the pod to evict first. A pod that uses none of the resource is skipped, because evicting it would
    /// reclaim nothing.
    fn select_victim(&self, pressure: Pressure, shortage: &Shortage) -> Option<PodUid> {
        let usages: BTreeMap<&PodUid, &PodUsage> = shortage.usage.iter().map(|usage| (&usage.pod, usage)).collect();
        let is_evictable = |pod: &&Pod| pod.is_admitted() && !pod.is_terminating() && !pod.spec.is_critical(&pod.meta);
        let candidates: Vec<Candidate<&PodUid>> = self
            .pods
            .iter()
            .filter(is_evictable)
            .map(|pod| {
                let usage = usages.get(&pod.uid);
                let request = resources::pod_requests(&pod.spec).remove(pressure.resource()).unwrap_or_default();
                let priority = pod.spec.priority();
                Candidate { pod: &pod.uid, priority, usage: usage.map(|usage| usage.total.clone()), request }
            })
            .filter(|candidate| candidate.usage.as_ref().is_none_or(|usage| !usage.is_zero()))
            .collect();
        first_victim(candidates, pressure).cloned()
    }
}

/// Returns the pod that [`eviction::rank`] puts first.
pub fn first_victim<T>(candidates: Vec<Candidate<T>>, pressure: Pressure) -> Option<T> {
    candidates.into_iter().min_by(|a, b| eviction::compare(a, b, pressure)).map(|candidate| candidate.pod)
}

/// Like [`Input::Exited`](crate::Input::Exited), with the limit that an instance has exceeded if it ran out of memory.
pub fn handle_exit(
    node: &mut Node,
    now: Instant,
    instance: &InstanceRef,
    outcome: Outcome,
    message: String,
    limit: MemoryLimit,
) {
    let now = node.update_clock(now);
    node.with_pod(now, &instance.pod, |pod, context| pod.handle_exited(instance, outcome, message, limit, context));
    node.retry_pending(now);
}

/// Evicts a pod without a grace period, for a resource that has no eviction threshold.
pub fn evict(node: &mut Node, now: Instant, uid: &PodUid, message: String) {
    let now = node.update_clock(now);
    node.with_pod(now, uid, |pod, context| pod.evict(message, 0, context));
}
