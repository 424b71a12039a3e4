//! Decides when a pod must be persisted: whenever state that has to survive an agent restart changes, but not for
//! display-only changes.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use postcard::ser_flavors::Flavor;
use serde::ser::SerializeTuple;
use serde::{Serialize, Serializer};

use super::admission_state::AdmissionState;
use super::generation::Generation;
use super::resize::Resize;
use super::slot::{Slot, SlotState};
use super::{Pod, SandboxState};
use crate::backoff::Backoff;
use crate::deletion::Deletion;
use crate::ids::PodUid;
use crate::messages::Urgency;
use crate::reasons;
use crate::runtime::{Instance, Sandbox, StopReason};
use crate::status::{Phase, PodStatus};
use crate::time::Instant;

impl Pod {
    /// Returns how urgently the pod must be persisted, or `None` if its durable state is unchanged since the last call.
    pub(crate) fn take_persist_urgency(&mut self) -> Option<Urgency> {
        let digest = self.digest();
        match self.persisted.replace(digest) {
            Some(before) if before == digest => None,
            Some(before) if before.essential == digest.essential => Some(Urgency::Calm),
            _ => Some(Urgency::Soon),
        }
    }

    /// Returns a copy of the pod without the fields that are not persisted.
    pub(crate) fn to_record(&self) -> Self {
        Self {
            persisted: None,
            charged: None,
            deferred: None,
            queued: false,
            suspended: false,
            name_order: Vec::new(),
            ..self.clone()
        }
    }

    /// Marks the current state as persisted.
    pub(crate) fn mark_persisted(&mut self) {
        self.persisted = Some(self.digest());
    }

    fn digest(&self) -> Digest {
        let durable = Durable {
            deletion: self.deletion,
            gone: self.gone,
            restart_all: self.restart_all,
            ending: self.ending.is_some(),
            sandbox: match self.sandbox {
                SandboxState::None { .. } | SandboxState::SettingUp { .. } => 0,
                SandboxState::Ready { .. } | SandboxState::TearingDown { .. } => 1,
                SandboxState::TornDown => 2,
            },
            ips: &self.runtime.ips,
            sandboxes: &self.runtime.sandboxes,
            instances: Instances(&self.runtime.instances),
            phase: self.status.phase,
            start_time: self.status.start_time,
            conditions: Conditions { status: &self.status, of_readiness: false },
            slots: Slots(&self.slots),
            seat: &self.seat,
            nomination: self.nomination.as_ref(),
            taint_deadline: self.taint_deadline,
            resize: &self.resize,
            generation: self.generation,
        };
        // This cannot fail: the sequences have known lengths and the hasher accepts any input.
        let essential = postcard::serialize_with_flavor(&durable, Fnv::default()).unwrap_or_default();
        let readiness = Readiness {
            conditions: Conditions { status: &self.status, of_readiness: true },
            verdicts: Verdicts(&self.runtime.instances),
        };
        Digest { essential, readiness: postcard::serialize_with_flavor(&readiness, Fnv::default()).unwrap_or_default() }
    }
}

/// Hashes of the persistent state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Digest {
    /// Hash of the state that must not be lost.
    essential: u64,
    /// Hash of the state that probes can rediscover.
    readiness: u64,
}

/// The mutable state that must survive an agent restart. The spec changes too rarely to be hashed every time.
#[derive(Serialize)]
struct Durable<'a> {
    deletion: Option<Deletion>,
    gone: bool,
    restart_all: bool,
    ending: bool,
    /// The stage of the sandbox: 0 before it is set up, 1 while it exists, 2 once it is removed.
    sandbox: u8,
    ips: &'a [String],
    sandboxes: &'a [Sandbox],
    instances: Instances<'a>,
    phase: Phase,
    start_time: Option<Instant>,
    conditions: Conditions<'a>,
    slots: Slots<'a>,
    seat: &'a AdmissionState,
    nomination: Option<&'a BTreeSet<PodUid>>,
    taint_deadline: Option<Instant>,
    resize: &'a Resize,
    generation: Generation,
}

/// The state that may be lost, because probes rediscover it.
#[derive(Serialize)]
struct Readiness<'a> {
    conditions: Conditions<'a>,
    verdicts: Verdicts<'a>,
}

/// The readiness probe result of each instance.
struct Verdicts<'a>(&'a [Instance]);

impl Serialize for Verdicts<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|instance| instance.verdicts.readiness))
    }
}

/// Instances without their readiness probe results.
struct Instances<'a>(&'a [Instance]);

impl Serialize for Instances<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|instance| {
            // Destructured exhaustively, so that a new field causes a compile error here.
            let Instance {
                name,
                id,
                state,
                changed,
                restart_count,
                created_at,
                started_at,
                finished_at,
                exit_code,
                signal,
                reason,
                message,
                image_id,
                stopped_for,
                verdicts: crate::runtime::Verdicts { liveness, startup, readiness: _ },
            } = instance;
            let lifecycle = (created_at, started_at, finished_at, exit_code, signal, reason, message, stopped_for);
            (name, id, state, changed, restart_count, image_id, lifecycle, liveness, startup)
        }))
    }
}

/// Either the readiness conditions or all the others, without their reasons and messages.
struct Conditions<'a> {
    status: &'a PodStatus,
    of_readiness: bool,
}

impl Serialize for Conditions<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_readiness = |kind: &str| kind == reasons::READY || kind == reasons::CONTAINERS_READY;
        let mut selected = self.status.conditions.iter().filter(|c| is_readiness(&c.kind) == self.of_readiness);
        // The count is not known in advance, and the hash does not need it.
        let mut tuple = serializer.serialize_tuple(0)?;
        selected.try_for_each(|c| tuple.serialize_element(&(&*c.kind, c.status, c.last_transition_time)))?;
        tuple.end()
    }
}

struct Slots<'a>(&'a [Slot]);

impl Serialize for Slots<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(DurableSlot::from))
    }
}

/// A slot without its pending actions and probe counters, which do not survive an agent restart.
///
/// The retries of a failed pull or creation are left out too, so that a waiting pod causes no writes. After a restart
/// they only come earlier. The end of a crash-loop back-off follows from `last_exit` and `backoff`.
#[derive(Serialize)]
struct DurableSlot {
    stopped_for: Option<StopReason>,
    restarts: u32,
    started_hash: Option<u64>,
    last_exit: Option<Instant>,
    backoff: Backoff,
}

impl From<&Slot> for DurableSlot {
    fn from(slot: &Slot) -> Self {
        let stopped_for = match &slot.state {
            SlotState::Live(live) => live.stop.as_ref().map(|stop| stop.reason),
            SlotState::Idle | SlotState::Pulling { .. } | SlotState::Fetching { .. } | SlotState::Starting { .. } => {
                None
            }
        };
        Self {
            stopped_for,
            restarts: slot.restarts,
            started_hash: slot.started_hash,
            last_exit: slot.last_exit,
            backoff: slot.backoff,
        }
    }
}

/// Computes the FNV-1a hash of serialised data without a buffer.
struct Fnv(u64);

impl Default for Fnv {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Flavor for Fnv {
    type Output = u64;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<u64> {
        Ok(self.0)
    }
}
