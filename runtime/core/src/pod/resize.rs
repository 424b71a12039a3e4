//! In-place resize of a running pod (RES-11, COND-07).
//!
//! Each amount has up to three values: desired (in the pod object), allocated (granted by the node) and actuated
//! (applied to the running instance). The spec stored here holds the allocated values, so that every decision,
//! including a restart, uses them (edge case 28).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::slot::{Slot, SlotState};
use super::{Pod, SyncContext};
use crate::actions::{Actuated, ResizeUpdates};
use crate::event::EventKind;
use crate::ids::InstanceRef;
use crate::messages::Action;
use crate::reasons;
use crate::resources;
use crate::runtime::{InstanceState, StopReason};
use crate::spec::{ContainerSpec, PodSpec, ResourceList, Resources};
use crate::status::{Condition, ConditionStatus, ContainerStatus, CowStr, PodStatus};
use crate::time::{Duration, Instant};

/// Delay between attempts to apply resources to an instance.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The state of a pod's resize.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Resize {
    /// The desired resources, if they have not been granted.
    asked: Option<ResizeRequest>,
    /// The resources that each instance was last started with or resized to.
    pub(super) actuated: Actuated,
    /// Updates in flight, by container.
    orders: BTreeMap<String, PendingUpdate>,
    next_revision: u32,
    /// The error of the last attempt, and the time of the retry unless one is already in progress.
    error: Option<(String, Option<Instant>)>,
    /// Whether the `ResizeStarted` event has been recorded for the current resize.
    announced: bool,
}

/// A requested resize.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct ResizeRequest {
    wanted: Allocation,
    since: Instant,
    pending: Option<(Pending, String)>,
}

/// The reason of the `PodResizePending` condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Pending {
    /// The request exceeds the node's capacity and is not retried.
    Infeasible,
    /// The request does not fit now and is retried when resources are freed.
    Deferred,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct PendingUpdate {
    revision: u32,
    resources: Resources,
}

/// Resources of a pod and of all its containers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Allocation {
    pod: Option<Resources>,
    containers: BTreeMap<String, Resources>,
}

impl Allocation {
    fn from_spec(spec: &PodSpec) -> Self {
        let containers = spec.all_containers().map(|(_, c)| (c.name.clone(), c.resources.clone())).collect();
        Self { pod: spec.resources.clone(), containers }
    }

    /// Writes the resources into a spec. Containers without an entry are unchanged.
    fn apply_to(&self, spec: &mut PodSpec) {
        spec.resources.clone_from(&self.pod);
        let PodSpec { init_containers, containers, ephemeral_containers, .. } = spec;
        for container in init_containers.iter_mut().chain(containers).chain(ephemeral_containers) {
            if let Some(resources) = self.containers.get(&container.name) {
                container.resources.clone_from(resources);
            }
        }
    }
}

impl Pod {
    /// Applies a changed spec, but keeps the allocated resources until the resize is granted.
    pub(super) fn apply_spec(&mut self, mut spec: PodSpec, now: Instant) {
        if !self.is_admitted() {
            self.spec = spec;
            return;
        }
        let desired = Allocation::from_spec(&spec);
        Allocation::from_spec(&self.spec).apply_to(&mut spec);
        let granted = Allocation::from_spec(&spec);
        if desired == granted {
            self.resize.asked = None;
        } else if self.resize.asked.as_ref().is_none_or(|asked| asked.wanted != desired) {
            self.resize.asked = Some(ResizeRequest { wanted: desired, since: now, pending: None });
        }
        self.spec = spec;
    }

    /// Returns the pod's requests after the pending resize, if there is one that is undecided or deferred.
    pub(crate) fn resize_wanted(&self) -> Option<ResourceList> {
        let asked = self.resize.asked.as_ref().filter(|_| self.ending.is_none() && self.is_admitted())?;
        let infeasible = matches!(asked.pending, Some((Pending::Infeasible, _)));
        (!infeasible).then(|| resources::pod_requests(&self.spec_after(asked)))
    }

    /// Returns the spec with the desired resources.
    pub(super) fn wanted_spec(&self) -> PodSpec {
        self.resize.asked.as_ref().map_or_else(|| self.spec.clone(), |asked| self.spec_after(asked))
    }

    fn spec_after(&self, asked: &ResizeRequest) -> PodSpec {
        let mut spec = self.spec.clone();
        asked.wanted.apply_to(&mut spec);
        spec
    }

    /// Grants the pending resize, which makes it part of the pod's spec.
    pub(crate) fn grant_resize(&mut self, context: &mut SyncContext<'_>) {
        let Some(asked) = self.resize.asked.take() else { return };
        asked.wanted.apply_to(&mut self.spec);
        self.resize.error = None;
        self.resize.announced = true;
        self.event(context, None, EventKind::Normal, "ResizeStarted", "Pod resize started");
    }

    /// Marks the pending resize as deferred or infeasible.
    pub(crate) fn reject_resize(&mut self, pending: Pending, message: String, context: &mut SyncContext<'_>) {
        let Some(asked) = &mut self.resize.asked else { return };
        let (reason, event) = pending.reasons();
        let before = asked.pending.replace((pending, message.clone()));
        if before.is_none_or(|(kind, _)| kind != pending) {
            self.event(context, None, EventKind::Warning, event, format!("Pod resize {reason}: {message}"));
        }
    }

    /// Returns the sort key of a deferred resize. Those that do not grow are retried first, then by priority, class and
    /// age.
    pub(crate) fn deferred_key(&self) -> Option<DeferredKey> {
        let asked = self.resize.asked.as_ref().filter(|_| self.ending.is_none())?;
        if !matches!(asked.pending, Some((Pending::Deferred, _))) {
            return None;
        }
        let desired = resources::pod_requests(&self.spec_after(asked));
        let current = resources::pod_requests(&self.spec);
        let grows =
            desired.iter().any(|(name, amount)| current.get(name).is_none_or(|current_amount| amount > current_amount));
        Some(DeferredKey {
            grows,
            priority: core::cmp::Reverse(self.spec.priority()),
            class: core::cmp::Reverse(self.status.qos_class),
            since: asked.since,
            pod: self.uid.clone(),
        })
    }

    /// Returns the resources that a new instance of the container starts with.
    pub(crate) fn allocated(&self, container: &str) -> Option<&Resources> {
        Some(&self.container(self.slot_named(container)?).resources)
    }

    /// Records that an instance is about to start with the currently allocated resources.
    pub(super) fn actuate_at_start(&mut self, index: usize) {
        let ContainerSpec { name, resources, .. } = self.container(index).clone();
        self.resize.orders.remove(&name);
        self.resize.actuated.insert(name, resources);
    }

    /// Applies the allocated resources to running instances.
    pub(super) fn update_resources(&mut self, updates: &ResizeUpdates, context: &mut SyncContext<'_>) {
        if self.resize.error.as_ref().is_some_and(|(_, retry_at)| retry_at.is_some_and(|at| at > context.now)) {
            return;
        }
        let mut seen = BTreeSet::new();
        let names: Vec<&String> = updates.memory.iter().chain(&updates.cpu).filter(|name| seen.insert(*name)).collect();
        if names.is_empty() {
            return;
        }
        if let Some((_, retry_at)) = &mut self.resize.error {
            *retry_at = None;
        }
        for name in names {
            let Some(index) = self.slot_named(name) else { continue };
            let SlotState::Live(live) = &self.slots[index].state else { continue };
            if live.stop.is_some() || self.resize.orders.contains_key(name) {
                continue;
            }
            let instance = self.instance_ref(index, live.attempt);
            let resources = self.container(index).resources.clone();
            let revision = self.resize.next_revision;
            self.resize.next_revision = revision.wrapping_add(1);
            self.resize.orders.insert(name.clone(), PendingUpdate { revision, resources: resources.clone() });
            context.emit(Action::UpdateResources { instance, revision, resources });
        }
    }

    pub(crate) fn resources_updated(&mut self, instance: &InstanceRef, revision: u32) {
        let Some(update) = self.take_pending_update(instance, revision) else { return };
        self.resize.error = None;
        self.resize.actuated.insert(String::from(&*instance.container), update.resources);
    }

    pub(crate) fn resources_failed(
        &mut self,
        instance: &InstanceRef,
        revision: u32,
        message: String,
        context: &mut SyncContext<'_>,
    ) {
        if self.take_pending_update(instance, revision).is_none() {
            return;
        }
        self.event(context, None, EventKind::Warning, "ResizeError", format!("Pod resize error: {message}"));
        self.resize.error = Some((message, Some(context.now + RETRY_DELAY)));
    }

    /// Removes and returns the update that a response belongs to, or `None` if the response is stale.
    fn take_pending_update(&mut self, instance: &InstanceRef, revision: u32) -> Option<PendingUpdate> {
        let index = self.slot_named(&instance.container)?;
        self.slots[index].current(instance.attempt)?;
        if self.resize.orders.get(&*instance.container)?.revision != revision {
            return None;
        }
        self.resize.orders.remove(&*instance.container)
    }

    /// Returns when a failed update is retried.
    pub(super) fn next_resize(&self, now: Instant) -> Option<Instant> {
        let (_, retry_at) = self.resize.error.as_ref()?;
        // An instance that is being stopped is not resized.
        let needs_update =
            |slot: &Slot| slot.live().is_some_and(|live| live.stop.is_none()) && self.is_unactuated(&slot.name);
        retry_at.filter(|at| *at > now && self.ending.is_none() && self.slots.iter().any(needs_update))
    }

    /// Returns true if an instance does not have its allocated resources yet or is being restarted for a resize. A
    /// container that exited for another reason gets them at its next start, which does not count as in progress (edge
    /// case 29).
    pub(super) fn resize_in_progress(&self) -> bool {
        self.ending.is_none()
            && self.slots.iter().any(|slot| {
                let name = &*slot.name;
                let restarting = || {
                    let newest = self.runtime.sorted().first(name);
                    newest.is_some_and(|newest| {
                        newest.state == InstanceState::Exited && newest.stopped_for == Some(StopReason::Resize)
                    })
                };
                let differs = || self.is_unactuated(name);
                slot.is_live() && (self.resize.orders.contains_key(name) || differs()) || differs() && restarting()
            })
    }

    /// Returns true if a container's actuated resources differ from its allocated ones.
    fn is_unactuated(&self, container: &str) -> bool {
        let granted = self.allocated(container);
        self.resize
            .actuated
            .get(container)
            .is_some_and(|actuated_resources| granted.is_some_and(|granted| granted != actuated_resources))
    }

    /// Records the `ResizeCompleted` event once a resize is done.
    pub(super) fn announce_resize(&mut self, context: &mut SyncContext<'_>) {
        if self.resize.announced && !self.resize_in_progress() {
            self.resize.announced = false;
            self.resize.error = None;
            self.event(context, None, EventKind::Normal, "ResizeCompleted", "Pod resize completed");
        }
    }

    /// Adds the resource fields and resize conditions to the status.
    pub(super) fn add_resources(&self, status: &mut PodStatus) {
        let PodStatus { init_container_statuses, container_statuses, conditions, .. } = status;
        for status in init_container_statuses.iter_mut().chain(container_statuses) {
            self.add_container_resources(status);
        }
        let mut push = |kind: &'static str, reason: &'static str, message: &str| {
            conditions.push(Condition {
                kind: CowStr::Borrowed(kind),
                status: ConditionStatus::True,
                reason: CowStr::Borrowed(reason),
                message: message.into(),
                last_transition_time: None,
                observed_generation: self.meta.generation,
            });
        };
        if self.ending.is_some() {
            return;
        }
        if let Some((pending, message)) = self.resize.asked.as_ref().and_then(|asked| asked.pending.as_ref()) {
            push(reasons::POD_RESIZE_PENDING, pending.reasons().0, message);
        }
        if self.resize_in_progress() {
            match &self.resize.error {
                None => push(reasons::POD_RESIZE_IN_PROGRESS, "", ""),
                Some((message, _)) => push(reasons::POD_RESIZE_IN_PROGRESS, "Error", message),
            }
        }
    }

    fn add_container_resources(&self, status: &mut ContainerStatus) {
        let Some(granted) = self.allocated(&status.name) else { return };
        status.allocated_resources.clone_from(&granted.requests);
        let actuated_resources = self.resize.actuated.get(&status.name).unwrap_or(granted);
        let is_set = !actuated_resources.requests.is_empty() || !actuated_resources.limits.is_empty();

        // The API takes a running container without this field for one on a node that cannot resize.
        status.resources = (is_set || !status.container_id.is_empty()).then(|| actuated_resources.clone());
    }
}

impl Pending {
    /// Returns the condition reason and the event reason.
    const fn reasons(self) -> (&'static str, &'static str) {
        match self {
            Self::Infeasible => ("Infeasible", "ResizeInfeasible"),
            Self::Deferred => ("Deferred", "ResizeDeferred"),
        }
    }
}

/// The sort key of a deferred resize. The smallest is retried first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DeferredKey {
    grows: bool,
    priority: core::cmp::Reverse<i32>,
    class: core::cmp::Reverse<Option<crate::qos::QosClass>>,
    since: Instant,
    pub(crate) pod: crate::ids::PodUid,
}
