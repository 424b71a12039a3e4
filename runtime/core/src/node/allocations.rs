//! Admission: the admitted pods, the queue of pending pods, and the allocated resources (RES-08, META-10).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::Node;
use crate::admission::{self, Insufficient};
use crate::eviction::Pressure;
use crate::host_ports::{self, HostPort};
use crate::io::PodUid;
use crate::placement::{self, NodeInfo, Placement};
use crate::pod::Pod;
use crate::qos::QosClass;
use crate::quantity::{Notation, Quantity};
use crate::reasons;
use crate::resources;
use crate::scheduling::Taint;
use crate::spec::ResourceList;
use crate::time::Instant;

/// Resource totals and pod indexes, so that no decision has to scan unrelated pods.
#[derive(Debug, Default)]
pub(super) struct Allocations {
    /// Sum of the allocated resources.
    used: ResourceList,
    /// Pending pods that a retry may admit, highest priority first.
    queue: BTreeSet<(Reverse<i32>, u64, PodUid)>,
    /// Pending pods that have pod affinity.
    with_affinity: BTreeSet<PodUid>,
    /// Admitted pods that have pod anti-affinity.
    with_anti_affinity: BTreeSet<PodUid>,
    /// Admitted pods, by priority.
    admitted: BTreeSet<(i32, PodUid)>,
    /// Admitted pods that are terminating.
    terminating: BTreeSet<PodUid>,
    /// Pods for which a preemption is in progress, with their priority and reserved resources.
    nominated: BTreeMap<PodUid, (i32, ResourceList)>,
    /// The host ports of the pods that have any. A list is smaller in firmware than another kind of map.
    host_ports: Vec<(PodUid, Vec<HostPort>)>,
    /// The pods that cannot use one of their claims.
    claim_problems: Vec<ClaimProblem>,
    /// Whether pending pods and deferred resizes should be retried.
    needs_retry: bool,
    /// Whether queued pods stay pending until the node's state is reported.
    pub(super) awaits_node_state: bool,
}

/// A claim that keeps a pod from being admitted.
#[derive(Debug)]
struct ClaimProblem {
    pod: PodUid,
    /// The message of `PodScheduled`.
    message: String,
    /// Whether an event has reported the problem since the node started.
    is_reported: bool,
}

/// The reason why a pod cannot be admitted now.
#[derive(Debug)]
pub(super) enum UnschedulableReason {
    /// The pod is rejected permanently, with this status reason and message.
    Rejected(String, String),
    /// The pod has scheduling gates.
    Gated,
    /// The node or the pods on it do not satisfy the pod's constraints.
    Unsuitable(String),
    /// A claim of the pod is not usable. The text is the complete message.
    Claim(String),
    /// Some resources are insufficient.
    InsufficientResources(Vec<Insufficient>),
}

impl Allocations {
    pub(super) fn used(&self) -> &ResourceList {
        &self.used
    }

    /// Suppresses the retry of pending pods, so that all previously admitted pods are restored first.
    pub(super) fn cancel_retry(&mut self) {
        self.needs_retry = false;
    }

    /// Requests a retry of the pending pods.
    pub(super) fn request_retry(&mut self) {
        self.needs_retry = true;
    }

    /// Requests a retry if any pending pod has pod affinity. Called when the admitted pods or their labels change.
    pub(super) fn peers_changed(&mut self) {
        self.needs_retry |= !self.with_affinity.is_empty();
    }

    /// Updates the totals and indexes from a pod's state.
    pub(super) fn update(&mut self, pod: &mut Pod) {
        let queued = pod.is_waiting() && !pod.is_terminating();
        if queued != pod.queued {
            pod.queued = queued;
            if queued {
                self.queue.insert(queue_key(pod));
                if !pod.spec.placement.affinity.is_empty() {
                    self.with_affinity.insert(pod.uid.clone());
                }
            } else {
                self.dequeue(pod);
            }
        } else if queued && pod.spec.placement.gates.is_empty() {
            // The pod has left the queue if it was gated until now.
            self.queue.insert(queue_key(pod));
        }
        if queued && pod.nomination.is_some() {
            let reserved = (pod.spec.priority(), charge_of(pod));
            self.nominated.insert(pod.uid.clone(), reserved);
        } else if !self.nominated.is_empty() && self.nominated.remove(&pod.uid).is_some() && queued {
            self.needs_retry = true;
        }
        match (pod.holds_resources(), pod.charged.is_some()) {
            (true, false) => {
                let charge = charge_of(pod);
                admission::charge(&mut self.used, &charge);
                pod.charged = Some(charge);
                self.admitted.insert((pod.spec.priority(), pod.uid.clone()));
                if !pod.spec.placement.anti_affinity.is_empty() {
                    self.with_anti_affinity.insert(pod.uid.clone());
                }
                self.peers_changed();
            }
            (false, true) => self.release(pod),
            (true, true) | (false, false) => {}
        }
        if pod.charged.is_some() && pod.is_terminating() {
            self.terminating.insert(pod.uid.clone());
        }
    }

    /// Updates the totals after an admitted pod's requests changed.
    pub(super) fn recharge(&mut self, pod: &mut Pod) {
        let Some(before) = pod.charged.take() else { return };
        admission::release(&mut self.used, &before);
        let charge = charge_of(pod);
        admission::charge(&mut self.used, &charge);
        pod.charged = Some(charge);
        self.needs_retry = true;
    }

    fn release(&mut self, pod: &mut Pod) {
        if let Some(charge) = pod.charged.take() {
            admission::release(&mut self.used, &charge);
            self.admitted.remove(&(pod.spec.priority(), pod.uid.clone()));
            self.terminating.remove(&pod.uid);
            self.needs_retry = true;
        }
        self.with_anti_affinity.remove(&pod.uid);
    }

    fn dequeue(&mut self, pod: &Pod) {
        self.queue.remove(&queue_key(pod));
        self.with_affinity.remove(&pod.uid);
        if self.nominated.remove(&pod.uid).is_some() {
            self.needs_retry = true;
        }
    }

    /// Returns the terminating pods, then the admitted pods with a priority below `priority`.
    pub(super) fn preemption_candidates(&self, priority: i32) -> impl Iterator<Item = &PodUid> {
        let lower_priority =
            self.admitted.iter().take_while(move |(other_priority, _)| *other_priority < priority).map(|(_, uid)| uid);
        self.terminating.iter().chain(lower_priority.filter(|uid| !self.terminating.contains(*uid)))
    }

    /// Returns the admitted pods that are terminating.
    pub(super) fn terminating_pods(&self) -> impl Iterator<Item = &PodUid> {
        self.terminating.iter()
    }

    /// Returns true if any admitted pod that is not terminating has a priority of at least `from` and less than
    /// `below`.
    pub(super) fn any_active_in_range(&self, from: i32, below: Option<i32>) -> bool {
        let admitted = self.admitted.range((from, PodUid::from(""))..);
        admitted
            .take_while(|(priority, _)| below.is_none_or(|below| *priority < below))
            .any(|(_, uid)| !self.terminating.contains(uid))
    }

    /// Removes a pod from the totals and indexes.
    pub(super) fn remove(&mut self, pod: &mut Pod) {
        self.dequeue(pod);
        self.release(pod);
    }

    /// Returns the allocated resources plus those reserved for other nominated pods of equal or higher priority.
    pub(super) fn used_or_reserved(&self, pod: &Pod) -> ResourceList {
        let mut used = self.used.clone();
        for (uid, (priority, charge)) in &self.nominated {
            if *uid != pod.uid && *priority >= pod.spec.priority() {
                admission::charge(&mut used, charge);
            }
        }
        used
    }
}

fn queue_key(pod: &Pod) -> (Reverse<i32>, u64, PodUid) {
    (Reverse(pod.spec.priority()), pod.accepted, pod.uid.clone())
}

/// Returns the resources that a pod occupies on the node.
pub(super) fn charge_of(pod: &Pod) -> ResourceList {
    with_pod_count(resources::pod_requests(&pod.spec))
}

/// Adds one unit of the `pods` resource to `requests`.
pub(super) fn with_pod_count(mut requests: ResourceList) -> ResourceList {
    requests.insert("pods".to_string(), Quantity::new(1, Notation::Decimal));
    requests
}

impl Node {
    /// Keeps the pods that are restored as pending from being admitted before the next
    /// [`Input::NodeChanged`](crate::Input::NodeChanged), even if they are applied again. Until then the node appears
    /// to have no limits.
    pub fn await_node_state(&mut self) {
        self.allocations.awaits_node_state = true;
    }

    /// Sets the host ports that a pod needs (NET-02). They are not part of its record, so the driver sets them before
    /// it applies or restores the pod, and clears them when the pod is forgotten.
    pub fn set_host_ports(&mut self, pod: &PodUid, ports: Vec<HostPort>) {
        self.allocations.host_ports.retain(|(uid, _)| uid != pod);
        if !ports.is_empty() {
            self.allocations.host_ports.push((pod.clone(), ports));
        }
    }

    /// Sets or clears the message with which a pod stays pending because of a claim. It has no effect on an admitted
    /// pod. The driver sets it before it applies or restores the pod, and clears it when the pod is forgotten.
    ///
    /// Returns whether the message changed. The pod is then evaluated again with the next input.
    pub fn set_claim_problem(&mut self, pod: &PodUid, message: Option<String>) -> bool {
        let problems = &mut self.allocations.claim_problems;
        if problems.iter().find(|problem| problem.pod == *pod).map(|problem| &problem.message) == message.as_ref() {
            return false;
        }
        problems.retain(|problem| problem.pod != *pod);
        problems.extend(message.map(|message| ClaimProblem { pod: pod.clone(), message, is_reported: false }));
        self.allocations.needs_retry |= self.pods.get(pod).is_some();
        true
    }

    /// Returns whether another pod that satisfies `is_holder` has one of the pod's host ports.
    pub(super) fn has_port_conflict(&self, pod: &Pod, is_holder: &dyn Fn(&Pod) -> bool) -> bool {
        let all = &self.allocations.host_ports;
        let Some((_, wanted)) = all.iter().find(|(uid, _)| *uid == pod.uid) else { return false };
        all.iter().any(|(uid, held)| {
            *uid != pod.uid
                && held.iter().any(|held| wanted.iter().any(|port| port.conflicts_with(held)))
                && self.pods.get(uid).is_some_and(is_holder)
        })
    }

    /// Admits a pending pod if it fits, and otherwise records the reason.
    pub(super) fn try_admit(&mut self, now: Instant, uid: &PodUid) {
        let Some(pod) = self.pods.get(uid).filter(|pod| pod.is_waiting() && !pod.is_terminating()) else { return };
        if pod.queued && self.allocations.awaits_node_state {
            return;
        }
        if pod.spec.placement.gates.is_empty() && !self.bound.contains(uid) && self.groups.constrains(pod) {
            return self.try_admit_group_of(now, uid);
        }
        match self.unschedulable_reason(pod, &self.allocations.used_or_reserved(pod), &[]) {
            None => self.admit(now, uid),
            Some(cause) => self.handle_unschedulable(now, uid, cause),
        }
    }

    /// Retries deferred resizes and then pending pods, for as long as a retry is requested.
    pub(super) fn retry_pending(&mut self, now: Instant) {
        // Each admission must be accounted before the next one, which takes a sync.
        while self.unsynced.is_none() && core::mem::take(&mut self.allocations.needs_retry) {
            self.retry_resizes(now);
            let queue: Vec<PodUid> = self.allocations.queue.iter().map(|(.., uid)| uid.clone()).collect();
            for uid in queue {
                self.try_admit(now, &uid);
            }
        }
    }

    pub(super) fn admit(&mut self, now: Instant, uid: &PodUid) {
        let taints = if self.bound.contains(uid) { Vec::new() } else { self.state.taints.clone() };
        self.with_pod(now, uid, |pod, context| {
            pod.admit(context);
            pod.apply_taints(&taints, context);
        });
    }

    /// Handles a pod that cannot be admitted: it stays pending, preempts other pods, or is rejected.
    pub(super) fn handle_unschedulable(&mut self, now: Instant, uid: &PodUid, cause: UnschedulableReason) {
        let Some(pod) = self.pods.get(uid) else { return };
        if pod.nomination.is_some() && !matches!(cause, UnschedulableReason::InsufficientResources(_)) {
            // The pod is blocked by something other than resources, so release its reservation.
            self.with_pod(now, uid, |pod, _| pod.nomination = None);
        }
        let Some(pod) = self.pods.get(uid) else { return };
        let (is_static, critical) = (pod.meta.is_static, pod.spec.has_critical_priority());
        let is_resumed = self.resumed.contains(uid);
        match cause {
            UnschedulableReason::Rejected(_, message) if is_resumed => {
                self.mark_pending(now, uid, reasons::UNSCHEDULABLE, message);
            }
            UnschedulableReason::Rejected(reason, message) => {
                self.with_pod(now, uid, |pod, context| pod.reject(reason, message, context))
            }
            UnschedulableReason::Gated => {
                // Only an update of the pod can change the result, so no release of resources needs to retry it.
                if !is_static && pod.spec.os.is_none() {
                    self.allocations.queue.remove(&queue_key(pod));
                }
                self.mark_pending(now, uid, reasons::SCHEDULING_GATED, reasons::SCHEDULING_GATED_MESSAGE.into())
            }
            UnschedulableReason::Unsuitable(reason) => {
                self.mark_pending(now, uid, reasons::UNSCHEDULABLE, admission::unschedulable(vec![reason]));
            }
            UnschedulableReason::Claim(message) => {
                let problem = self.allocations.claim_problems.iter_mut().find(|problem| problem.pod == *uid);
                let is_reported = problem.is_none_or(|problem| core::mem::replace(&mut problem.is_reported, true));
                self.with_pod(now, uid, |pod, context| {
                    // A restored pod has the same message as before, but its event is lost.
                    if !is_reported {
                        pod.clear_pending_message();
                    }
                    pod.mark_pending(reasons::UNSCHEDULABLE, message, context);
                });
            }
            UnschedulableReason::InsufficientResources(lacking) => {
                let may_wait = is_resumed || (is_static && self.claims_configured_peripheral(pod));
                let is_preempting = (!is_static || critical) && self.preempt_for(now, uid);
                match lacking.first() {
                    // Static and bound pods bypass the scheduler, so they are rejected instead of queued.
                    Some(first) if (is_static || self.bound.contains(uid)) && !is_preempting && !may_wait => {
                        let (reason, message) = (first.status_reason(), first.message());
                        self.with_pod(now, uid, |pod, context| pod.reject(reason, message, context));
                    }
                    _ => {
                        let reasons = lacking.iter().map(Insufficient::reason).collect();
                        self.mark_pending(now, uid, reasons::UNSCHEDULABLE, admission::unschedulable(reasons));
                    }
                }
            }
        }
    }

    /// Returns whether a pod requests an extended resource that the node lists, even with the amount 0. A static pod
    /// waits for such a peripheral, and then for any resource that other pods have been given in the meantime.
    fn claims_configured_peripheral(&self, pod: &Pod) -> bool {
        let Some(allocatable) = &self.state.allocatable else { return false };
        charge_of(pod).keys().any(|name| name.as_bytes().contains(&b'/') && allocatable.contains_key(name.as_str()))
    }

    pub(super) fn mark_pending(&mut self, now: Instant, uid: &PodUid, reason: &'static str, message: String) {
        self.with_pod(now, uid, |pod, context| pod.mark_pending(reason, message, context));
    }

    /// Returns why a pod cannot be admitted if `used` is allocated. The last argument lists pods that would be admitted
    /// with it.
    pub(super) fn unschedulable_reason(
        &self,
        pod: &Pod,
        used: &ResourceList,
        planned: &[PodUid],
    ) -> Option<UnschedulableReason> {
        if pod.meta.is_static && self.shutdown.is_some() {
            let (reason, message) = (reasons::NODE_SHUTDOWN, reasons::NODE_SHUTDOWN_MESSAGE);
            return Some(UnschedulableReason::Rejected(reason.into(), message.into()));
        }
        if pod.spec.os.as_ref().is_some_and(|os| !self.state.os.is_empty() && *os != self.state.os) {
            let (reason, message) = (reasons::POD_OS_NOT_SUPPORTED, reasons::POD_OS_NOT_SUPPORTED_MESSAGE);
            return Some(UnschedulableReason::Rejected(reason.into(), message.into()));
        }
        if self.bound.contains(&pod.uid) {
            return self.unsuitable_for_bound(pod, used);
        }
        let unsuitable =
            if pod.meta.is_static { self.unsuitable_for_static(pod) } else { self.unsuitable(pod, planned) };
        unsuitable.or_else(|| {
            // Unlike the kubelet, this also leaves a static pod pending, so that it starts when the claim is bound or
            // the port is free.
            if let Some(problem) = self.allocations.claim_problems.iter().find(|problem| problem.pod == pod.uid) {
                return Some(UnschedulableReason::Claim(problem.message.clone()));
            }
            if self.has_port_conflict(pod, &|holder| holder.holds_resources() || planned.contains(&holder.uid)) {
                return Some(UnschedulableReason::Unsuitable(host_ports::CONFLICT.into()));
            }
            let lacking = admission::insufficient(&self.state, used, &charge_of(pod));
            (!lacking.is_empty()).then_some(UnschedulableReason::InsufficientResources(lacking))
        })
    }

    /// Checks a static pod, to which only node affinity and node pressure apply.
    fn unsuitable_for_static(&self, pod: &Pod) -> Option<UnschedulableReason> {
        let placement = Placement { demand: pod.spec.placement.demand.clone(), ..Placement::default() };
        let node = NodeInfo { taints: &[], cordoned: false, ..self.node_info() };
        if let Some(reason) = placement::node_obstacle(&placement, node) {
            let message = format!("Predicate NodeAffinity failed: {reason}");
            return Some(UnschedulableReason::Rejected("NodeAffinity".into(), message));
        }
        self.pressure_rejection(pod)
    }

    /// Returns the kubelet's rejection if node pressure blocks the pod.
    pub(super) fn pressure_rejection(&self, pod: &Pod) -> Option<UnschedulableReason> {
        let condition = self.blocking_pressure(pod).map(|pressure| pressure.condition())?;
        let message = format!("The node had condition: [{condition}]. ");
        Some(UnschedulableReason::Rejected(reasons::EVICTED.into(), message))
    }

    fn unsuitable(&self, pod: &Pod, planned: &[PodUid]) -> Option<UnschedulableReason> {
        let placement = &pod.spec.placement;
        if !placement.gates.is_empty() {
            return Some(UnschedulableReason::Gated);
        }
        if self.shutdown.is_some() {
            return Some(UnschedulableReason::Unsuitable(
                "node(s) had untolerated taint {node.kubernetes.io/not-ready: }".into(),
            ));
        }
        if let Some(reason) = placement::node_obstacle(placement, self.node_info()) {
            return Some(UnschedulableReason::Unsuitable(reason));
        }
        if let Some(pressure) = self.blocking_pressure(pod) {
            return Some(UnschedulableReason::Unsuitable(format!(
                "node(s) had untolerated taint {{{}: }}",
                pressure.taint()
            )));
        }
        let has_peer_constraints =
            !placement.affinity.is_empty() || !placement.anti_affinity.is_empty() || !placement.spread.is_empty();
        let reason = if has_peer_constraints {
            let all = self.pods.iter().filter(|peer| peer.holds_resources() || planned.contains(&peer.uid));
            placement::peer_obstacle(pod.as_peer(), self.node_info(), all.map(Pod::as_peer))
        } else {
            // Only pods with anti-affinity can block this pod.
            let blockers =
                self.allocations.with_anti_affinity.iter().chain(planned).filter_map(|uid| self.pods.get(uid));
            placement::peer_obstacle(pod.as_peer(), self.node_info(), blockers.map(Pod::as_peer))
        };
        reason.map(|reason| UnschedulableReason::Unsuitable(reason.into()))
    }

    fn node_info(&self) -> NodeInfo<'_> {
        let state = &self.state;
        NodeInfo {
            name: &self.config.node_name,
            labels: &state.labels,
            taints: &state.taints,
            cordoned: state.cordoned,
        }
    }

    /// Returns the pressure that blocks this pod. Memory pressure blocks only `BestEffort` pods; any other pressure
    /// blocks all but critical pods (RES-09).
    fn blocking_pressure(&self, pod: &Pod) -> Option<Pressure> {
        if pod.spec.is_critical(&pod.meta) {
            return None;
        }
        self.pressures.iter().copied().find(|pressure| {
            let taint =
                Taint { key: pressure.taint().into(), value: String::new(), effect: String::from("NoSchedule") };
            match pressure {
                Pressure::Memory => {
                    let tolerates = pod.spec.placement.tolerations.iter().any(|t| t.tolerates(&taint));
                    pod.status.qos_class == Some(QosClass::BestEffort) && !tolerates
                }
                Pressure::Disk | Pressure::Pid | Pressure::Inodes => true,
            }
        })
    }
}
