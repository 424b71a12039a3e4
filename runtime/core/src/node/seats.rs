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
use crate::io::PodUid;
use crate::placement::{self, Placement, Site};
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
pub(super) struct Seats {
    /// Sum of the allocated resources.
    used: ResourceList,
    /// Pending pods, highest priority first.
    queue: BTreeSet<(Reverse<i32>, u64, PodUid)>,
    /// Pending pods that have pod affinity.
    seeking: BTreeSet<PodUid>,
    /// Admitted pods that have pod anti-affinity.
    guarded: BTreeSet<PodUid>,
    /// Admitted pods, by priority.
    seated: BTreeSet<(i32, PodUid)>,
    /// Admitted pods that are terminating.
    leaving: BTreeSet<PodUid>,
    /// Pods for which a preemption is in progress, with their priority and reserved resources.
    nominated: BTreeMap<PodUid, (i32, ResourceList)>,
    /// Whether pending pods and deferred resizes should be retried.
    room: bool,
}

/// The reason why a pod cannot be admitted now.
#[derive(Debug)]
pub(super) enum Obstacle {
    /// The pod is rejected permanently, with this status reason and message.
    Refused(String, String),
    /// The pod has scheduling gates.
    Gated,
    /// The node or the pods on it do not satisfy the pod's constraints.
    Unsuitable(String),
    /// Some resources are insufficient.
    NoRoom(Vec<Insufficient>),
}

impl Seats {
    pub(super) fn used(&self) -> &ResourceList {
        &self.used
    }

    /// Suppresses the retry of pending pods, so that all previously admitted pods are restored first.
    pub(super) fn wait_for_records(&mut self) {
        self.room = false;
    }

    /// Requests a retry of the pending pods.
    pub(super) fn make_room(&mut self) {
        self.room = true;
    }

    /// Requests a retry if any pending pod has pod affinity. Called when the admitted pods or their labels change.
    pub(super) fn company_changed(&mut self) {
        self.room |= !self.seeking.is_empty();
    }

    /// Updates the totals and indexes from a pod's state.
    pub(super) fn keep(&mut self, pod: &mut Pod) {
        let queued = pod.is_waiting() && !pod.is_ending();
        if queued != pod.queued {
            pod.queued = queued;
            if queued {
                self.queue.insert(place_in_queue(pod));
                if !pod.spec.placement.affinity.is_empty() {
                    self.seeking.insert(pod.uid.clone());
                }
            } else {
                self.dequeue(pod);
            }
        }
        if queued && pod.nomination.is_some() {
            let kept = (pod.spec.priority(), charge_of(pod));
            self.nominated.insert(pod.uid.clone(), kept);
        } else if !self.nominated.is_empty() && self.nominated.remove(&pod.uid).is_some() && queued {
            self.room = true;
        }
        match (pod.holds_resources(), pod.charged.is_some()) {
            (true, false) => {
                let charge = charge_of(pod);
                admission::charge(&mut self.used, &charge);
                pod.charged = Some(charge);
                self.seated.insert((pod.spec.priority(), pod.uid.clone()));
                if !pod.spec.placement.anti_affinity.is_empty() {
                    self.guarded.insert(pod.uid.clone());
                }
                self.company_changed();
            }
            (false, true) => self.release(pod),
            (true, true) | (false, false) => {}
        }
        if pod.charged.is_some() && pod.is_ending() {
            self.leaving.insert(pod.uid.clone());
        }
    }

    /// Updates the totals after an admitted pod's requests changed.
    pub(super) fn recharge(&mut self, pod: &mut Pod) {
        let Some(before) = pod.charged.take() else { return };
        admission::release(&mut self.used, &before);
        let charge = charge_of(pod);
        admission::charge(&mut self.used, &charge);
        pod.charged = Some(charge);
        self.room = true;
    }

    fn release(&mut self, pod: &mut Pod) {
        if let Some(charge) = pod.charged.take() {
            admission::release(&mut self.used, &charge);
            self.seated.remove(&(pod.spec.priority(), pod.uid.clone()));
            self.leaving.remove(&pod.uid);
            self.room = true;
        }
        self.guarded.remove(&pod.uid);
    }

    fn dequeue(&mut self, pod: &Pod) {
        self.queue.remove(&place_in_queue(pod));
        self.seeking.remove(&pod.uid);
        if self.nominated.remove(&pod.uid).is_some() {
            self.room = true;
        }
    }

    /// Returns the terminating pods, then the admitted pods with a priority below `priority`.
    pub(super) fn that_may_go(&self, priority: i32) -> impl Iterator<Item = &PodUid> {
        let less_important = self.seated.iter().take_while(move |(theirs, _)| *theirs < priority).map(|(_, uid)| uid);
        self.leaving.iter().chain(less_important.filter(|uid| !self.leaving.contains(*uid)))
    }

    /// Returns the admitted pods that are terminating.
    pub(super) fn that_leave(&self) -> impl Iterator<Item = &PodUid> {
        self.leaving.iter()
    }

    /// Returns true if any admitted pod that is not terminating has a priority of at least `from` and less than
    /// `below`.
    pub(super) fn any_stays(&self, from: i32, below: Option<i32>) -> bool {
        let seated = self.seated.range((from, PodUid::from(""))..);
        seated
            .take_while(|(priority, _)| below.is_none_or(|below| *priority < below))
            .any(|(_, uid)| !self.leaving.contains(uid))
    }

    /// Removes a pod from the totals and indexes.
    pub(super) fn remove(&mut self, pod: &mut Pod) {
        self.dequeue(pod);
        self.release(pod);
    }

    /// Returns the allocated resources plus those reserved for other nominated pods of equal or higher priority.
    pub(super) fn used_or_kept(&self, pod: &Pod) -> ResourceList {
        let mut used = self.used.clone();
        for (uid, (priority, charge)) in &self.nominated {
            if *uid != pod.uid && *priority >= pod.spec.priority() {
                admission::charge(&mut used, charge);
            }
        }
        used
    }
}

fn place_in_queue(pod: &Pod) -> (Reverse<i32>, u64, PodUid) {
    (Reverse(pod.spec.priority()), pod.accepted, pod.uid.clone())
}

/// Returns the resources that a pod occupies on the node.
pub(super) fn charge_of(pod: &Pod) -> ResourceList {
    with_itself(resources::pod_requests(&pod.spec))
}

/// Adds one unit of the `pods` resource to `requests`.
pub(super) fn with_itself(mut requests: ResourceList) -> ResourceList {
    requests.insert("pods".to_string(), Quantity::new(1, Notation::Decimal));
    requests
}

impl Node {
    /// Admits a pending pod if it fits, and otherwise records the reason.
    pub(super) fn try_seat(&mut self, now: Instant, uid: &PodUid) {
        let Some(pod) = self.pods.get(uid).filter(|pod| pod.is_waiting() && !pod.is_ending()) else { return };
        if pod.spec.placement.group.is_some() && pod.spec.placement.gates.is_empty() {
            return self.try_seat_group_of(now, uid);
        }
        match self.obstacle(pod, &self.seats.used_or_kept(pod), &[]) {
            None => self.seat(now, uid),
            Some(obstacle) => self.keep_waiting(now, uid, obstacle),
        }
    }

    /// Retries deferred resizes and then pending pods, for as long as a retry is requested.
    pub(super) fn use_room(&mut self, now: Instant) {
        while core::mem::take(&mut self.seats.room) {
            self.retry_resizes(now);
            let queue: Vec<PodUid> = self.seats.queue.iter().map(|(.., uid)| uid.clone()).collect();
            for uid in queue {
                self.try_seat(now, &uid);
            }
        }
    }

    pub(super) fn seat(&mut self, now: Instant, uid: &PodUid) {
        let taints = self.state.taints.clone();
        self.with_pod(now, uid, |pod, out| {
            pod.take_seat(out);
            pod.mind_taints(&taints, out);
        });
    }

    /// Handles a pod that cannot be admitted: it stays pending, preempts other pods, or is rejected.
    pub(super) fn keep_waiting(&mut self, now: Instant, uid: &PodUid, obstacle: Obstacle) {
        let Some(pod) = self.pods.get(uid) else { return };
        if pod.nomination.is_some() && !matches!(obstacle, Obstacle::NoRoom(_)) {
            // The pod is blocked by something other than resources, so release its reservation.
            self.with_pod(now, uid, |pod, _| pod.nomination = None);
        }
        let Some(pod) = self.pods.get(uid) else { return };
        let (is_static, critical) = (pod.meta.is_static, pod.spec.has_critical_priority());
        match obstacle {
            Obstacle::Refused(reason, message) => self.with_pod(now, uid, |pod, out| pod.refuse(reason, message, out)),
            Obstacle::Gated => self.wait(now, uid, reasons::SCHEDULING_GATED, reasons::SCHEDULING_GATED_MESSAGE.into()),
            Obstacle::Unsuitable(reason) => {
                self.wait(now, uid, reasons::UNSCHEDULABLE, admission::unschedulable(vec![reason]));
            }
            Obstacle::NoRoom(lacking) => {
                let coming = (!is_static || critical) && self.make_room_for(now, uid);
                match lacking.first() {
                    // A static pod bypasses the scheduler, so it is rejected instead of queued.
                    Some(first) if is_static && !coming => {
                        let (reason, message) = (first.status_reason(), first.message());
                        self.with_pod(now, uid, |pod, out| pod.refuse(reason, message, out));
                    }
                    _ => {
                        let reasons = lacking.iter().map(Insufficient::reason).collect();
                        self.wait(now, uid, reasons::UNSCHEDULABLE, admission::unschedulable(reasons));
                    }
                }
            }
        }
    }

    pub(super) fn wait(&mut self, now: Instant, uid: &PodUid, reason: &'static str, message: String) {
        self.with_pod(now, uid, |pod, out| pod.wait_for_seat(reason, message, out));
    }

    /// Returns why a pod cannot be admitted if `used` is allocated. The last argument lists pods that would be admitted
    /// with it.
    pub(super) fn obstacle(&self, pod: &Pod, used: &ResourceList, company: &[PodUid]) -> Option<Obstacle> {
        if pod.meta.is_static && self.shutdown.is_some() {
            let (reason, message) = (reasons::NODE_SHUTDOWN, reasons::NODE_SHUTDOWN_MESSAGE);
            return Some(Obstacle::Refused(reason.into(), message.into()));
        }
        if pod.spec.os.as_ref().is_some_and(|os| !self.state.os.is_empty() && *os != self.state.os) {
            let (reason, message) = (reasons::POD_OS_NOT_SUPPORTED, reasons::POD_OS_NOT_SUPPORTED_MESSAGE);
            return Some(Obstacle::Refused(reason.into(), message.into()));
        }
        let unsuitable =
            if pod.meta.is_static { self.unsuitable_for_static(pod) } else { self.unsuitable(pod, company) };
        unsuitable.or_else(|| {
            let lacking = admission::insufficient(&self.state, used, &charge_of(pod));
            (!lacking.is_empty()).then_some(Obstacle::NoRoom(lacking))
        })
    }

    /// Checks a static pod, to which only node affinity and node pressure apply.
    fn unsuitable_for_static(&self, pod: &Pod) -> Option<Obstacle> {
        let placement = Placement { demand: pod.spec.placement.demand.clone(), ..Placement::default() };
        let site = Site { taints: &[], cordoned: false, ..self.site() };
        if let Some(reason) = placement::node_obstacle(&placement, site) {
            let message = format!("Predicate NodeAffinity failed: {reason}");
            return Some(Obstacle::Refused("NodeAffinity".into(), message));
        }
        let short_of = self.pressure_against(pod).map(|pressure| pressure.condition())?;
        let message = format!("The node had condition: [{short_of}]. ");
        Some(Obstacle::Refused(reasons::EVICTED.into(), message))
    }

    fn unsuitable(&self, pod: &Pod, company: &[PodUid]) -> Option<Obstacle> {
        let placement = &pod.spec.placement;
        if !placement.gates.is_empty() {
            return Some(Obstacle::Gated);
        }
        if self.shutdown.is_some() {
            return Some(Obstacle::Unsuitable("node(s) had untolerated taint {node.kubernetes.io/not-ready: }".into()));
        }
        if let Some(reason) = placement::node_obstacle(placement, self.site()) {
            return Some(Obstacle::Unsuitable(reason));
        }
        if let Some(pressure) = self.pressure_against(pod) {
            return Some(Obstacle::Unsuitable(format!("node(s) had untolerated taint {{{}: }}", pressure.taint())));
        }
        let wants_or_minds =
            !placement.affinity.is_empty() || !placement.anti_affinity.is_empty() || !placement.spread.is_empty();
        let reason = if wants_or_minds {
            let all = self.pods.iter().filter(|peer| peer.holds_resources() || company.contains(&peer.uid));
            placement::peer_obstacle(pod.as_peer(), self.site(), all.map(Pod::as_peer))
        } else {
            // Only pods with anti-affinity can block this pod.
            let guards = self.seats.guarded.iter().chain(company).filter_map(|uid| self.pods.get(uid));
            placement::peer_obstacle(pod.as_peer(), self.site(), guards.map(Pod::as_peer))
        };
        reason.map(|reason| Obstacle::Unsuitable(reason.into()))
    }

    fn site(&self) -> Site<'_> {
        let state = &self.state;
        Site { name: &self.config.node_name, labels: &state.labels, taints: &state.taints, cordoned: state.cordoned }
    }

    /// Returns the pressure that blocks this pod. Memory pressure blocks only `BestEffort` pods; any other pressure
    /// blocks all but critical pods (RES-09).
    fn pressure_against(&self, pod: &Pod) -> Option<Pressure> {
        if pod.spec.is_critical(&pod.meta) {
            return None;
        }
        self.short_of.iter().copied().find(|pressure| {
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
