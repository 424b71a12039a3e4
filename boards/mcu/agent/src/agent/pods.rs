//! Pod, container and process state that the agent keeps outside the core.

use core::time::Duration;

use husk_core::Instant;
use husk_core::cpu::{self, CpuShare};
use husk_core::io::{Hook, InstanceRef, PodUid};
use husk_core::spec::ProbeKind;
use husk_mcu_wire::Ring;
use husk_mcu_wire::admission::Region;
use husk_mcu_wire::manifest::{self, Command, Cpu};

use crate::agent::node::Caller;
use crate::engine::Programs;
use crate::engine::instance::Instance;

/// An admitted pod.
pub(crate) struct Pod {
    /// Index of the pod in the manifest, or from `MAX_PODS` on, that of its place.
    pub(crate) number: u8,
    /// The encoded metadata and spec for the core.
    pub(crate) spec: &'static [u8],
    pub(crate) programs: Programs,
    /// Start address of the memory region for its probes, which the pods of the bundle share.
    pub(crate) probe_region: usize,
    pub(crate) uid: PodUid,
    /// Handle of the pod in the CPU run queue.
    pub(crate) share: cpu::Pod,
    /// Counter that is incremented on every change to the pod.
    pub(crate) revision: u32,
    /// Whether the pod's record in flash is out of date.
    pub(crate) is_unsaved: bool,
    /// Whether the record must be written before the next guest instruction, regardless of the write budget.
    pub(crate) is_urgent: bool,
    /// Whether an instance has ended in a fault, and still holds its program.
    pub(crate) has_leaked: bool,
}

impl Pod {
    /// Returns whether the pod belongs to the bundle. Such a pod keeps its index until the next reset.
    pub(crate) fn is_of_bundle(&self) -> bool {
        usize::from(self.number) < manifest::MAX_PODS
    }
}

/// A container of an admitted pod.
pub(crate) struct Container {
    /// Index into the agent's pod table.
    pub(crate) pod: usize,
    /// Index of the container within its pod.
    pub(crate) number: u8,
    pub(crate) spec: manifest::Container<'static>,
    /// Start addresses of the memory regions for the main process and for hooks.
    pub(crate) regions: (usize, usize),
    pub(crate) log: Ring<'static>,
    pub(crate) mailbox: Ring<'static>,
    /// `None` while the container is not running.
    pub(crate) live: Option<Live>,
}

/// State of a running container.
pub(crate) struct Live {
    pub(crate) instance: InstanceRef,
    /// Handle of the container in the CPU run queue.
    pub(crate) share: cpu::Member,
    /// Pending signal that the guest has not yet received.
    pub(crate) signal: Option<i32>,
    /// Readiness as reported by the guest.
    pub(crate) is_ready: bool,
    /// Bit set of the container's [tickets](Role::ticket) that are in the run queue.
    pub(crate) queued: u8,
}

/// A process that runs in a container, or waits for its memory region to become free.
pub(crate) struct Process {
    /// Index into the agent's container table.
    pub(crate) container: usize,
    pub(crate) role: Role,
    pub(crate) command: Command<'static>,
    pub(crate) region: Region,
    pub(crate) instance: Option<Instance>,
    /// Time at which the last slice ended.
    pub(crate) paused_at: Instant,
    /// Deadline of a probe. The timeout starts when the probe gets its memory region.
    pub(crate) deadline: Option<Instant>,
    #[cfg_attr(not(feature = "node"), expect(dead_code))]
    pub(crate) caller: Caller,
}

/// The purpose of a process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Main,
    Probe { kind: ProbeKind, run: u32, timeout: Duration },
    Hook(Hook),
}

impl Role {
    /// Returns the ticket of this role: the bit that identifies the process within its container in the run queue. The
    /// next process reuses the ticket of one that has exited, so that tickets do not accumulate while a container is
    /// throttled.
    pub(crate) fn ticket(self) -> u8 {
        match self {
            Self::Main => 1,
            Self::Probe { kind, .. } => 2 << kind as u8,
            Self::Hook(hook) => 16 << hook as u8,
        }
    }
}

pub(crate) fn share(cpu: Cpu) -> CpuShare {
    CpuShare { request: cpu.request.into(), limit: cpu.limit.map(u64::from) }
}
