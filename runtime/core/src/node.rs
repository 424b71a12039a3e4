//! The node: its pods by uid, and their timers.
//!
//! Decisions that involve several pods, such as admission, preemption and eviction, are in the submodules.

mod allocations;
mod batch;
pub(crate) mod bound;
mod collect;
mod dispatch;
mod groups;
mod pods;
mod preemption;
pub(crate) mod pressure;
mod resize;
mod shutdown;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use allocations::Allocations;
use collect::PodGc;
use groups::Groups;
use pods::Pods;
pub use shutdown::MAX_SUSPEND_DURATION;
use shutdown::Shutdown;

use crate::admission::NodeState;
pub use crate::config::NodeConfig;
use crate::deletion::Deletion;
use crate::disruption::BudgetAllowance;
use crate::event::EventKind;
use crate::eviction::Pressure;
use crate::io::{Action, Input, InstanceRef, PodUid};
use crate::pod::{DeferredKey, Pod, ProbeResult, SyncContext};
use crate::record::{Interruption, PodRecord};
use crate::spec::{PodMeta, PodSpec, ProbeKind, ResourceList, Resources};
use crate::status::PodStatus;
use crate::time::Instant;

/// The lifecycle engine of one node.
///
/// [`handle`](Self::handle) receives inputs, [`advance`](Self::advance) advances time,
/// [`poll_action`](Self::poll_action) returns actions, and the other methods are queries. After every `handle` or
/// `advance`, poll until no action is left, then wait for an input or for [`next_wake`](Self::next_wake), whichever
/// comes first. Time must not go backwards; if it does, it is treated as standing still.
#[derive(Debug, Default)]
pub struct Node {
    config: NodeConfig,
    now: Instant,
    pods: Pods,
    /// Pods by namespace and name, oldest first. Only the first may run; the others wait until it is gone.
    names: BTreeMap<(String, String), Vec<PodUid>>,
    /// Pod timers by due time. A pod without a timer has no entry and costs nothing.
    wakes: BTreeSet<(Instant, PodUid)>,
    /// Number of pods accepted so far.
    accepted: u64,
    actions: VecDeque<Action>,
    /// Removed pods whose [`Action::Gone`] has not been polled yet.
    removed: BTreeMap<PodUid, Box<Pod>>,
    /// The node's resources and scheduling attributes.
    state: NodeState,
    allocations: Allocations,
    /// The pods that the scheduler of a cluster has bound to the node.
    bound: BTreeSet<PodUid>,
    /// Those of the bound pods that the node accepted before its restart.
    resumed: BTreeSet<PodUid>,
    groups: Groups,
    /// The disruption budgets, which preemption tries not to violate.
    budgets: Vec<BudgetAllowance>,
    /// Deferred resizes, which are retried when resources are freed.
    deferred: BTreeSet<DeferredKey>,
    /// The resources under pressure.
    pressures: BTreeSet<Pressure>,
    /// The pod most recently evicted for node pressure.
    victim: Option<PodUid>,
    /// Time at which an evicted pod last released its resources.
    freed_at: Instant,
    shutdown: Option<Shutdown>,
    gc: PodGc,
    /// The pods that are synced at the end of the current batch, or `None` outside a batch.
    unsynced: Option<Vec<PodUid>>,
}

impl Node {
    /// Creates a node without pods.
    pub fn new(config: NodeConfig) -> Self {
        Self { config, ..Self::default() }
    }

    /// Sets [`NodeConfig::spread_probes_after`] to `now`. Call this when many pods are about to start together.
    pub fn spread_probes(&mut self, now: Instant) {
        self.config.spread_probes_after = Some(now);
    }

    /// Handles an input. Inputs for unknown pods or stale instances are ignored.
    pub fn handle(&mut self, now: Instant, input: Input) {
        let now = self.update_clock(now);
        match input {
            Input::Applied { meta, spec } => self.apply(now, meta, *spec),
            Input::Restored { record, after } => self.restore(now, *record, after),
            Input::NodeChanged { state } => self.update_state(now, *state),
            Input::Pressure { resource, shortage } => self.handle_pressure(now, resource, shortage.as_deref()),
            Input::Shutdown { grace, critical } => self.shut_down(now, grace, critical),
            Input::GroupApplied { group } => self.apply_group(now, group),
            Input::GroupRemoved { name } => self.groups.forget(&name),
            Input::ProbeResult { instance, kind, run, result: outcome, message } => {
                let result = ProbeResult { instance: &instance, kind, run, outcome, message: &message };
                self.with_probes(now, &instance.pod, |pod, context| pod.handle_probe_result(result, context));
            }
            pod_input => {
                let Some(uid) = pod_input.pod() else { return };
                self.with_pod(now, &uid, |pod, context| dispatch::observe(pod, pod_input, context));
            }
        }
        self.retry_pending(now);
    }

    /// Handles the failure of a pod's volume. If the pod may restart, an [`Action::SetUp`] follows without a teardown.
    pub fn volume_failed(&mut self, now: Instant, pod: &PodUid, message: String) {
        let now = self.update_clock(now);
        self.with_pod(now, pod, |pod, context| pod.volume_failed(message, context));
        self.retry_pending(now);
    }

    /// Delays the next attempt to create a container or, without one, to set up the sandbox, after one has failed.
    /// [`Input::TryAgain`] still applies.
    pub fn postpone_retry(&mut self, pod: &PodUid, container: Option<&str>, until: Instant) {
        self.with_pod(self.now, pod, |pod, _| pod.retry_mut(container).into_iter().for_each(|at| *at = until.max(*at)));
    }

    /// Repeats the failed creation of a container at once.
    pub fn retry_now(&mut self, now: Instant, pod: &PodUid, container: &str) {
        let now = self.update_clock(now);
        self.with_pod(now, pod, |pod, _| pod.retry_mut(Some(container)).into_iter().for_each(|at| *at = now));
    }

    /// Records a warning event about a pod as a whole.
    pub fn warn(&mut self, now: Instant, pod: &PodUid, reason: &'static str, message: String) {
        let now = self.update_clock(now);
        self.with_pod(now, pod, |pod, context| pod.event(context, None, EventKind::Warning, reason, message));
    }

    /// Advances time to `now` and processes all timers that are due.
    pub fn advance(&mut self, now: Instant) {
        let now = self.update_clock(now);
        while let Some((due, _)) = self.wakes.first()
            && *due <= now
        {
            let Some((due, uid)) = self.wakes.pop_first() else { break };
            if let Some(pod) = self.pods.get_mut(&uid) {
                pod.wake = None;
            }
            self.with_probes(now, &uid, |pod, context| pod.run_due_probes(due, context));
        }
        self.advance_shutdown(now);
        self.retry_pending(now);
    }

    /// Returns the next action, oldest first.
    pub fn poll_action(&mut self) -> Option<Action> {
        let action = self.actions.pop_front()?;
        if let Action::Gone { pod } = &action {
            self.removed.remove(pod);
            if let Some(pod) = self.pods.get_mut(pod) {
                pod.hidden = true;
            }
        }
        Some(action)
    }

    /// Returns when [`advance`](Self::advance) next has work to do if no input arrives first, or `None` if no timer is
    /// set.
    pub fn next_wake(&self) -> Option<Instant> {
        let pod = self.wakes.first().map(|(due, _)| *due);
        let shutdown = self.shutdown.as_ref().and_then(|shutdown| shutdown.next_wake(&self.allocations));
        pod.into_iter().chain(shutdown).min()
    }

    /// Returns the status of a pod. The final status stays available until the pod's [`Action::Gone`] is polled.
    pub fn status(&self, pod: &PodUid) -> Option<&PodStatus> {
        self.visible(pod).map(|pod| &pod.status)
    }

    /// Returns the spec of a pod.
    pub fn spec(&self, pod: &PodUid) -> Option<&PodSpec> {
        self.visible(pod).map(|pod| &pod.spec)
    }

    /// Returns the progress of an instance's stop, or `None` unless the instance is being stopped.
    pub fn stopping(&self, now: Instant, instance: &InstanceRef) -> Option<crate::pod::Stopping> {
        self.pods.get(&instance.pod)?.stopping(instance, now)
    }

    /// Returns the metadata of a pod.
    pub fn meta(&self, pod: &PodUid) -> Option<&PodMeta> {
        self.visible(pod).map(|pod| &pod.meta)
    }

    /// Returns `deletionTimestamp` and `deletionGracePeriodSeconds` if the pod is being deleted (TERM-01).
    pub fn deletion(&self, pod: &PodUid) -> Option<Deletion> {
        self.visible(pod).and_then(|pod| pod.deletion)
    }

    /// Returns whether a pod has terminated or is terminating, for any reason, or is unknown.
    pub fn is_terminating(&self, pod: &PodUid) -> bool {
        self.pods.get(pod).is_none_or(Pod::is_terminating)
    }

    /// Returns the persistent state of a pod (see [`crate::record`]), even if its object is gone and only cleanup
    /// remains.
    pub fn record(&self, pod: &PodUid) -> Option<PodRecord> {
        Some(PodRecord::new(self.now, self.pods.get(pod)?))
    }

    /// Writes the [encoded record](PodRecord::to_bytes) without allocating. Returns its length, or `None` if it does
    /// not fit.
    pub fn write_record(&self, pod: &PodUid, buffer: &mut [u8]) -> Option<usize> {
        PodRecord::write(self.now, self.pods.get(pod)?, buffer)
    }

    /// Returns the uids of all existing pods.
    pub fn pods(&self) -> impl Iterator<Item = &PodUid> {
        let all = self.pods.iter().chain(self.removed.values().map(|pod| &**pod));
        all.filter(|pod| !pod.hidden).map(|pod| &pod.uid)
    }

    /// Returns the last published result of a probe of the current instance, or `None` if there is no probe or no
    /// result yet.
    pub fn probe_verdict(&self, pod: &PodUid, container: &str, kind: ProbeKind) -> Option<bool> {
        self.visible(pod)?.probe_verdict(container, kind)
    }

    /// Returns when a container that is waiting for its back-off or a retry is next tried.
    pub fn retry_at(&self, pod: &PodUid, container: &str) -> Option<Instant> {
        self.visible(pod)?.retry_at(container)
    }

    /// Returns true if the response to an [`Action::PullImage`] is still needed. If not, the driver may cancel the
    /// pull.
    pub fn awaits_image(&self, instance: &InstanceRef) -> bool {
        self.visible(&instance.pod).is_some_and(|pod| pod.awaits_image(&instance.container, instance.attempt))
    }

    /// Returns true if the container would not be started again after a crash (TERM-11). To guarantee that it runs at
    /// most once, make the pod's [record](Self::record) durable after [`Input::Started`] and before the guest's first
    /// instruction.
    pub fn runs_at_most_once(&self, instance: &InstanceRef) -> bool {
        self.pods.get(&instance.pod).is_some_and(|pod| pod.runs_at_most_once(&instance.container))
    }

    /// Returns the resources allocated to a container: those that an instance starts with or is resized to (RES-11).
    pub fn allocated(&self, pod: &PodUid, container: &str) -> Option<&Resources> {
        self.visible(pod)?.allocated(container)
    }

    /// Returns the sum of the granted requests of all admitted pods. The `pods` entry is their number.
    pub fn used(&self) -> &ResourceList {
        self.allocations.used()
    }

    /// Returns the pod most recently evicted for node pressure (RES-09).
    pub fn last_evicted(&self) -> Option<&PodUid> {
        self.victim.as_ref()
    }

    /// Returns true if any pod is terminating and has not released its resources yet.
    pub fn has_terminating_pods(&self) -> bool {
        self.allocations.terminating_pods().next().is_some()
    }

    /// Returns true once a shutdown is complete: all affected pods have stopped or their time has expired (TERM-10).
    pub fn is_shut_down(&self) -> bool {
        self.shutdown.as_ref().is_some_and(Shutdown::is_over)
    }

    fn visible(&self, pod: &PodUid) -> Option<&Pod> {
        self.pods.get(pod).or_else(|| self.removed.get(pod).map(|pod| &**pod)).filter(|pod| !pod.hidden)
    }

    fn update_clock(&mut self, now: Instant) -> Instant {
        if self.unsynced.is_none() {
            self.now = self.now.max(now);
        }
        self.now
    }

    fn apply(&mut self, now: Instant, meta: PodMeta, spec: PodSpec) {
        let uid = PodUid::from(meta.uid.as_str());
        if let Some(pod) = self.pods.get_mut(&uid) {
            if pod.meta.labels != meta.labels {
                self.allocations.peers_changed();
            }
            pod.update(meta, spec, &mut SyncContext { now, config: &self.config, actions: &mut self.actions });
            self.try_resize(now, &uid);
            self.try_admit(now, &uid);
            return self.sync_pod(now, &uid);
        }
        let same_name = self.names.entry((meta.namespace.clone(), meta.name.clone())).or_default();
        let blocked = !same_name.is_empty();
        same_name.push(uid.clone());
        let pod = Box::new(Pod::new(uid.clone(), meta, spec, blocked, self.accepted));
        self.accepted = self.accepted.saturating_add(1);
        self.groups.join(&pod);
        self.pods.insert(pod);
        self.try_admit(now, &uid);
        self.sync_pod(now, &uid);
    }

    /// Applies a new node state, which may admit pending pods and evict admitted ones.
    fn update_state(&mut self, now: Instant, state: NodeState) {
        let taints_changed = state.taints != self.state.taints;
        self.state = state;
        self.allocations.awaits_node_state = false;
        self.allocations.request_retry();
        if taints_changed {
            let is_subject = |pod: &&Pod| pod.is_admitted() && !self.bound.contains(&pod.uid);
            let admitted: Vec<PodUid> = self.pods.iter().filter(is_subject).map(|pod| pod.uid.clone()).collect();
            let taints = self.state.taints.clone();
            for uid in admitted {
                self.with_pod(now, &uid, |pod, context| pod.apply_taints(&taints, context));
            }
        }
    }

    /// Calls `act` on a pod, then syncs the pod.
    fn with_pod(&mut self, now: Instant, uid: &PodUid, act: impl FnOnce(&mut Pod, &mut SyncContext<'_>)) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        act(pod, &mut SyncContext { now, config: &self.config, actions: &mut self.actions });
        self.sync_pod(now, uid);
    }

    /// Calls `act` on a pod's probes, and syncs the pod only if it returns true. Probe results rarely change, so
    /// usually only the timer is updated.
    fn with_probes(&mut self, now: Instant, uid: &PodUid, act: impl FnOnce(&mut Pod, &mut SyncContext<'_>) -> bool) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if act(pod, &mut SyncContext { now, config: &self.config, actions: &mut self.actions }) {
            self.sync_pod(now, uid);
        } else {
            self.rearm(now, uid);
        }
    }

    /// Restores a pod from its record.
    fn restore(&mut self, now: Instant, record: PodRecord, interruption: Interruption) {
        let mut pod = Box::new(record.into_pod());
        let uid = pod.uid.clone();
        if self.pods.contains(&uid) {
            return;
        }
        let same_name = self.names.entry((pod.meta.namespace.clone(), pod.meta.name.clone())).or_default();
        let older = |other: &PodUid| self.pods.get(other).is_some_and(|other| other.accepted <= pod.accepted);
        let place = same_name.partition_point(older);
        same_name.insert(place, uid.clone());
        pod.blocked = place > 0;
        self.accepted = self.accepted.max(pod.accepted.saturating_add(1));
        self.groups.join(&pod);
        // In a handover the instances keep running, so the pod continues unchanged.
        if interruption == Interruption::Handover && !pod.is_finished() {
            pod.mark_persisted();
            self.wakes.extend(pod.wake.map(|due| (due, uid.clone())));
            self.pods.insert(pod);
            self.update_accounting(now, &uid);
            return self.allocations.cancel_retry();
        }
        pod.mark_persisted();
        pod.wake = None;
        pod.resume(interruption, &mut SyncContext { now, config: &self.config, actions: &mut self.actions });
        self.pods.insert(pod);
        self.sync_pod(now, &uid);
        self.allocations.cancel_retry();
    }

    /// Syncs a pod and updates its timer, or leaves that to the end of the batch.
    fn sync_pod(&mut self, now: Instant, uid: &PodUid) {
        if let Some(unsynced) = &mut self.unsynced {
            if !unsynced.contains(uid) {
                unsynced.push(uid.clone());
            }
            return;
        }

        let Some(pod) = self.pods.get_mut(uid) else { return };
        pod.sync(&mut SyncContext { now, config: &self.config, actions: &mut self.actions });
        if pod.is_finished() {
            let key = (pod.meta.namespace.clone(), pod.meta.name.clone());
            if let Some(due) = pod.wake {
                self.wakes.remove(&(due, uid.clone()));
            }
            self.unregister(uid);
            if let Some(pod) = self.pods.remove(uid).filter(|pod| !pod.hidden) {
                self.removed.insert(uid.clone(), pod);
            }
            self.actions.push_back(Action::Forget { pod: uid.clone() });
            self.advance_shutdown(now);
            self.release_name(now, &key, uid);
            return;
        }
        self.update_accounting(now, uid);
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if let Some(urgency) = pod.take_persist_urgency() {
            self.actions.push_back(Action::Persist { pod: uid.clone(), urgency });
        }
        self.rearm(now, uid);
    }

    /// Sets a pod's timer to its next deadline.
    fn rearm(&mut self, now: Instant, uid: &PodUid) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        let new_wake = pod.next_wake(now);
        let old_wake = core::mem::replace(&mut pod.wake, new_wake);
        if old_wake == new_wake {
            return;
        }
        if let Some(due) = old_wake {
            self.wakes.remove(&(due, uid.clone()));
        }
        if let Some(due) = new_wake {
            self.wakes.insert((due, uid.clone()));
        }
    }

    /// Updates the node's accounting and indexes from a pod's state.
    fn update_accounting(&mut self, now: Instant, uid: &PodUid) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        let deferred = pod.deferred_key();
        if deferred != pod.deferred {
            if let Some(before) = core::mem::replace(&mut pod.deferred, deferred.clone()) {
                self.deferred.remove(&before);
            }
            self.deferred.extend(deferred);
        }
        let was_charged = pod.charged.is_some();
        self.allocations.update(pod);
        let ended = pod.is_stopped();
        let is_released = was_charged && pod.charged.is_none();
        if ended && let Some(shutdown) = &mut self.shutdown {
            shutdown.mark_stopped(uid);
        }
        if !self.bound.contains(uid) {
            self.gc.track(pod);
        }
        if is_released {
            self.record_reclaim(now, uid);
        }
        self.advance_shutdown(now);
        self.collect_terminal_pods(now);
    }

    /// Removes a pod from the node's accounting and indexes.
    fn unregister(&mut self, uid: &PodUid) {
        self.record_reclaim(self.now, uid);
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if let Some(deferred) = &pod.deferred {
            self.deferred.remove(deferred);
        }
        self.allocations.remove(pod);
        self.groups.leave(pod);
        self.gc.remove(pod);
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.mark_stopped(uid);
        }
    }

    /// Unblocks the next pod that has the same name as the removed pod `ended`.
    fn release_name(&mut self, now: Instant, key: &(String, String), ended: &PodUid) {
        let Some(same_name) = self.names.get_mut(key) else { return };
        same_name.retain(|uid| uid != ended);
        match same_name.first().cloned() {
            None => {
                self.names.remove(key);
            }
            Some(next) => {
                if let Some(pod) = self.pods.get_mut(&next) {
                    pod.blocked = false;
                }
                self.sync_pod(now, &next);
            }
        }
    }
}
