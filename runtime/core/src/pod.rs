//! The state machine of one pod.
//!
//! Inputs update the state. [`Pod::sync`] then computes the required actions from the whole state.

mod admission_state;
mod disruption;
mod first_period;
mod generation;
mod index;
mod observe;
mod persisting;
mod probing;
mod readmission;
mod recorder;
mod report;
mod resize;
mod restoring;
mod slot;
mod start_order;
mod starting;
mod stopping;
mod suspending;
mod sync;
mod termination;
mod volume_failure;

use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use admission_state::AdmissionState;
use generation::Generation;
pub(crate) use probing::ProbeResult;
use recorder::Recorder;
use resize::Resize;
pub(crate) use resize::{DeferredKey, Pending};
use serde::{Deserialize, Serialize};
use slot::{Slot, SlotState};
pub use stopping::Stopping;
pub(crate) use termination::NodeVerdict;
use termination::Termination;

use crate::config::NodeConfig;
use crate::deletion::Deletion;
use crate::event::{Event, EventKind};
use crate::ids::{InstanceRef, PodUid};
use crate::messages::Action;
use crate::qos;
use crate::reasons;
use crate::runtime::{RuntimeStatus, Verdict};
use crate::spec::{ContainerKind, ContainerSpec, PodMeta, PodSpec, ProbeKind, ResourceList};
use crate::status::{CowStr, PodStatus};
use crate::time::Instant;

/// The context of a pod sync: the current time, the node's configuration and the action queue.
pub(crate) struct SyncContext<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a NodeConfig,
    pub(crate) actions: &'a mut VecDeque<Action>,
}

impl SyncContext<'_> {
    fn emit(&mut self, action: Action) {
        self.actions.push_back(action);
    }
}

/// The complete state of one pod on the node. It is serialized as the pod's record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pod {
    pub(crate) uid: PodUid,
    pub(crate) meta: PodMeta,
    pub(crate) spec: PodSpec,
    pub(crate) status: PodStatus,
    pub(crate) deletion: Option<Deletion>,
    /// Whether the pod object has been removed. After a forced deletion, cleanup may still be in progress.
    pub(crate) gone: bool,
    /// Whether the removal has been reported to the driver.
    pub(crate) hidden: bool,
    /// Whether an older pod with the same name must be removed first.
    pub(crate) blocked: bool,
    /// Number of pods that the node accepted before this one.
    pub(crate) accepted: u64,
    /// The pod's timer, as entered in the node's index.
    pub(crate) wake: Option<Instant>,
    /// The resources that the node has charged to this pod.
    #[serde(skip)]
    pub(crate) charged: Option<ResourceList>,
    /// The pod's entry in the node's index of deferred resizes.
    #[serde(skip)]
    pub(crate) deferred: Option<DeferredKey>,
    /// Whether the pod is in the node's queue of pending pods.
    #[serde(skip)]
    pub(crate) queued: bool,
    /// Whether the containers are stopped for a node shutdown. Not persisted, so a restored pod starts them again.
    #[serde(skip)]
    suspended: bool,
    /// The pods that must terminate before this one fits, or `None` if no preemption is in progress for it.
    pub(crate) nomination: Option<BTreeSet<PodUid>>,
    /// Whether the pod is pending, admitted or rejected.
    seat: AdmissionState,
    /// Time at which the pod is evicted for a taint that it tolerates only temporarily.
    taint_deadline: Option<Instant>,
    resize: Resize,
    generation: Generation,
    /// The state of each container, in the order of the spec: init, app, then ephemeral containers.
    slots: Vec<Slot>,
    /// The indexes of the slots, sorted by container name.
    #[serde(skip)]
    name_order: Vec<usize>,
    /// The sandboxes and the instances. The instances are sorted by container name.
    runtime: RuntimeStatus,
    sandbox: SandboxState,
    /// The termination state, or `None` until the pod starts to terminate.
    ending: Option<Termination>,
    /// Whether `RestartAllContainers` is in progress (RESTART-09).
    restart_all: bool,
    recorder: Recorder,
    /// Digest of the state at the last persist action, or `None` to force one.
    #[serde(skip)]
    persisted: Option<persisting::Digest>,
}

/// The state of the pod's sandbox: its address, volumes and peripherals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum SandboxState {
    /// Not set up. `retry_at` is set if it was set up or tried before, and is the earliest time of the next attempt.
    None { retry_at: Option<Instant> },
    /// Setup was requested.
    SettingUp { attempt: u32 },
    /// Setup is complete.
    Ready { attempt: u32 },
    /// Being removed.
    TearingDown { attempt: u32 },
    /// Removed permanently.
    TornDown,
}

impl Pod {
    pub(crate) fn new(uid: PodUid, meta: PodMeta, spec: PodSpec, blocked: bool, accepted: u64) -> Self {
        let status = PodStatus { qos_class: Some(qos::qos_class(&spec)), ..PodStatus::default() };
        let mut pod = Self {
            uid,
            meta,
            spec,
            status,
            deletion: None,
            gone: false,
            hidden: false,
            blocked,
            accepted,
            wake: None,
            charged: None,
            deferred: None,
            queued: false,
            suspended: false,
            nomination: None,
            seat: AdmissionState::Waiting { reason: CowStr::Borrowed(reasons::UNSCHEDULABLE), message: String::new() },
            taint_deadline: None,
            resize: Resize::default(),
            generation: Generation::default(),
            slots: Vec::new(),
            name_order: Vec::new(),
            runtime: RuntimeStatus::default(),
            sandbox: SandboxState::None { retry_at: None },
            ending: None,
            restart_all: false,
            recorder: Recorder::default(),
            persisted: None,
        };
        pod.init_generation();
        pod.add_slots();
        pod
    }

    /// Applies a changed spec. Instances whose container definition differs are marked as outdated (POD-08).
    pub(crate) fn update(&mut self, meta: PodMeta, spec: PodSpec, context: &mut SyncContext<'_>) {
        if !self.is_valid_update(&meta, &spec) {
            return;
        }
        let old_hashes: Vec<u64> = (0..self.slots.len()).map(|index| self.container(index).hash).collect();
        if self.meta != meta || self.spec != spec {
            self.persisted = None;
        }
        self.pin_starting_images(&spec);
        self.update_generation(meta, &spec);
        self.apply_spec(spec, context.now);
        self.add_slots();
        for (index, old_hash) in old_hashes.into_iter().enumerate() {
            let hash = self.container(index).hash;
            if hash == old_hash {
                continue;
            }
            let slot = &mut self.slots[index];
            match slot.state {
                SlotState::Idle => slot.reset_backoff(),
                SlotState::Pulling { .. } | SlotState::Fetching { .. } => {
                    // The image may have changed, so the result of the pull is stale.
                    slot.state = SlotState::Idle;
                    slot.reset_backoff();
                }
                SlotState::Starting { .. } | SlotState::Live(_) => {}
            }
            let (name, started) = (slot.name.clone(), slot.started_hash);
            if let Some(newest) = self.runtime.newest_mut(&name) {
                newest.changed = started.is_some_and(|started| started != hash);
            }
        }
    }

    /// Returns true if the update keeps the pod's name and containers. Only ephemeral containers may be added (POD-08).
    fn is_valid_update(&self, meta: &PodMeta, spec: &PodSpec) -> bool {
        (&self.meta.namespace, &self.meta.name) == (&meta.namespace, &meta.name)
            && same_names(&self.spec.init_containers, &spec.init_containers)
            && same_names(&self.spec.containers, &spec.containers)
            && spec
                .ephemeral_containers
                .get(..self.spec.ephemeral_containers.len())
                .is_some_and(|existing| same_names(&self.spec.ephemeral_containers, existing))
    }

    /// Returns true if the pod object is removed and cleanup is complete.
    pub(crate) fn is_finished(&self) -> bool {
        self.gone && self.sandbox == SandboxState::TornDown
    }

    pub(crate) fn probe_verdict(&self, container: &str, kind: ProbeKind) -> Option<bool> {
        let verdicts = self.runtime.sorted().first(container)?.verdicts;
        let verdict = match kind {
            ProbeKind::Liveness => verdicts.liveness,
            ProbeKind::Readiness => verdicts.readiness,
            ProbeKind::Startup => verdicts.startup,
        };
        match verdict? {
            Verdict::Success => Some(true),
            Verdict::Failure => Some(false),
            Verdict::Unknown => None,
        }
    }

    pub(crate) fn retry_at(&self, container: &str) -> Option<Instant> {
        self.slots[self.slot_named(container)?].hold.as_ref()?.retry_at
    }

    pub(crate) fn awaits_image(&self, container: &str, attempt: u32) -> bool {
        self.slot_named(container).is_some_and(|index| self.slots[index].awaits_image(attempt))
    }

    /// Adds a slot for every container that has none. The container lists only grow, through ephemeral containers.
    fn add_slots(&mut self) {
        let existing_count = self.slots.len();
        let new: Vec<_> =
            self.spec.all_containers().skip(existing_count).map(|(kind, c)| (kind, c.name.clone())).collect();
        self.slots.reserve_exact(new.len());
        for (kind, name) in new {
            let index = self.slots.last().filter(|last| last.kind == kind).map_or(0, |last| last.index + 1);
            self.slots.push(Slot::new(kind, index, &name));
        }
        self.index_slots();
    }

    fn container(&self, slot: usize) -> &ContainerSpec {
        self.container_of(&self.slots[slot])
    }

    fn container_of(&self, slot: &Slot) -> &ContainerSpec {
        let Slot { kind, index, .. } = *slot;
        match kind {
            ContainerKind::Init => &self.spec.init_containers[index],
            ContainerKind::App => &self.spec.containers[index],
            ContainerKind::Ephemeral => &self.spec.ephemeral_containers[index],
        }
    }

    fn slot_of(&self, kind: ContainerKind, index: usize) -> Option<usize> {
        let first = match kind {
            ContainerKind::Init => 0,
            ContainerKind::App => self.spec.init_containers.len(),
            ContainerKind::Ephemeral => self.spec.init_containers.len() + self.spec.containers.len(),
        };
        self.slots.get(first + index).filter(|slot| slot.kind == kind).map(|_| first + index)
    }

    fn instance_ref(&self, slot: usize, attempt: u32) -> InstanceRef {
        InstanceRef { pod: self.uid.clone(), container: self.slots[slot].name.clone(), attempt }
    }

    /// Returns true if no container is running or starting.
    fn all_down(&self) -> bool {
        self.slots.iter().all(|slot| matches!(slot.state, SlotState::Idle))
    }

    /// Returns the latest event of each series.
    pub(crate) fn events(&self) -> impl Iterator<Item = &Event> {
        self.recorder.events()
    }

    /// Records an event about a container or, without a slot, about the pod.
    pub(crate) fn event(
        &mut self,
        context: &mut SyncContext<'_>,
        slot: Option<usize>,
        kind: EventKind,
        reason: impl Into<CowStr>,
        message: impl Into<String>,
    ) {
        let field_path = slot.map(|slot| self.slots[slot].field_path()).unwrap_or_default();
        let event = self.recorder.record(&self.uid, context, field_path, kind, reason.into(), message.into());
        context.emit(Action::Record { event });
    }
}

fn same_names(old: &[ContainerSpec], new: &[ContainerSpec]) -> bool {
    old.iter().map(|container| &container.name).eq(new.iter().map(|container| &container.name))
}
