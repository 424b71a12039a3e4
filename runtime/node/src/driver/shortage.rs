//! Measures the resources that pods share, and takes the steps that [`relief`] selects (RES-09).
//!
//! The disk may hang, so `pressure` measures it in the background.

mod compiling;
mod ending;
mod refusing;

use std::time::Duration;

use husk_core::Instant;
use husk_core::eviction::{Observation, Signal, Verdict};
use husk_core::io::InstanceRef;
use husk_core::shortage::{CacheLimits, Leftovers, POD_BYTES, Relief, Shared, Supply, Work, relief};
use husk_engine::Counted;

use self::compiling::Compiling;
use self::ending::Ending;
use self::refusing::Need;
use super::{Driver, Slot};
use crate::container::log_store::Room;
use crate::host::{machine, open_files};

/// Interval between checks while pods run. The kernel has no notification for these shortages.
pub(super) const PERIOD: Duration = Duration::from_secs(1);
/// Time after a release during which the node counts as having no leftovers.
const RELEASE_INTERVAL: Duration = Duration::from_secs(2);
/// Mappings for one linear memory: its guards, its initial data, and the stack of its instance.
const MAPPINGS_PER_MEMORY: u64 = 8;

/// The latest measurements, and the work that they do not include yet.
pub(super) struct Shortages {
    limits: CacheLimits,
    /// The resources other than the disk.
    supplies: Vec<Supply>,
    /// The same resources, without the promises to starting containers. Only these justify a refusal.
    measured: Vec<Supply>,
    /// The blocks and the inodes of the disk.
    pub(super) disk: Vec<Supply>,
    /// Whether the machine's free memory limits the guests more than the allocatable amount does.
    is_machine_limiting: bool,
    released_at: Option<Instant>,
    /// Upper estimate of the memory in the logs of exited containers, in bytes.
    exited_logs: u64,
    /// The instances that may not have taken their resources yet.
    starting: Vec<(InstanceRef, Need, Instant)>,
    /// The containers that wait for resources, oldest first.
    refused: Vec<(InstanceRef, Need)>,
    /// The starts that wait until the usage of earlier ones can be measured, oldest first.
    deferred: Vec<(InstanceRef, Need)>,
    ending: Ending,
    compiling: Compiling,
}

impl Shortages {
    pub(super) fn new() -> Self {
        Self {
            limits: machine::cache_limits(),
            supplies: Vec::new(),
            measured: Vec::new(),
            disk: Vec::new(),
            is_machine_limiting: false,
            released_at: None,
            exited_logs: 0,
            starting: Vec::new(),
            refused: Vec::new(),
            deferred: Vec::new(),
            ending: Ending::default(),
            compiling: Compiling::default(),
        }
    }
}

impl Driver {
    /// Relieves any shortage, and retries the containers for which there is room now.
    pub(super) fn check_shortages(&mut self) {
        self.relieve_shortages();
        self.resume_deferred();
        self.make_room_for_compilers();
        self.retry_refused();
    }

    fn relieve_shortages(&mut self) {
        let verdict = self.measure_and_release();
        self.update_backlog();

        if let Some(verdict) = &verdict {
            self.report_verdict(self.now(), verdict, None);
        }
        for supply in self.shortages.supplies.clone() {
            if relief(&supply, Leftovers::Released, Work::Backlog) == Some(Relief::End) {
                self.end_pod(&supply, verdict.as_ref());
            }
        }
    }

    /// Counts the log of a container that has exited, and keeps all such logs within their limit.
    pub(super) fn limit_exited_logs(&mut self, instance: &InstanceRef) {
        let output = self.logs.output(&instance.pod, &instance.container);
        self.shortages.exited_logs += output.map_or(0, |output| output.log.memory());

        // Releasing half at once spares most exits a pass over all pods.
        if self.shortages.exited_logs > self.shortages.limits.exited_logs {
            self.release_logs(self.shortages.limits.exited_logs / 2);
        }
    }

    fn release_logs(&mut self, max_bytes: u64) {
        let disk = self.shortages.disk.iter().find(|supply| supply.resource == Shared::Disk);
        let room = Room { memory: 8 * self.shortages.limits.exited_logs, min_free: disk.map_or(0, Supply::low_mark) };
        self.shortages.exited_logs = self.logs.release(max_bytes, room);
    }

    /// Keeps the idle programs within their limit.
    pub(super) fn limit_idle_code(&self) {
        // `husk run` compiles all programs before it starts a pod, and may have no cache to load them from.
        if self.checkpointer.is_some() {
            self.engine.unload_idle_code(self.shortages.limits.idle_programs);
        }
    }

    /// Updates the supplies, after releasing the leftovers if one is short. Returns the verdict on the memory thresholds.
    fn measure_and_release(&mut self) -> Option<Verdict> {
        let now = self.now();
        let leftovers = match self.shortages.released_at {
            Some(at) if now < at + RELEASE_INTERVAL => Leftovers::Released,
            _ => Leftovers::Kept,
        };

        let mut memory = self.memory_without_compilers();
        self.measure_supplies(memory);

        // The node has no leftovers on the tmpfs.
        let mut supplies = self.shortages.measured.iter().filter(|supply| supply.resource != Shared::Tmpfs);
        if supplies.any(|it| relief(it, leftovers, Work::Backlog) == Some(Relief::Release)) {
            self.shortages.released_at = Some(now);
            self.release_logs(0);
            self.engine.unload_idle_code(0);
            husk_util::trim_heap();

            memory = self.memory_without_compilers();
            self.measure_supplies(memory);
        }

        // The thresholds are evaluated last, so that leftovers cause no `MemoryPressure`.
        let verdict = self.evaluate(now, &[(Signal::MemoryAvailable, memory)].into()).pop();
        if let Some(supply) = self.shortages.supplies.iter_mut().find(|supply| supply.resource == Shared::Memory) {
            supply.is_exhausted = verdict.as_ref().is_some_and(Verdict::is_urgent);
        }
        verdict
    }

    fn measure_supplies(&mut self, memory: Option<Observation>) {
        let memory = memory.map(|memory| self.pressure.supply(Shared::Memory, Signal::MemoryAvailable, memory));
        let allocatable = self.deps.machine.memory_for_pods();
        let guests = self.engine.memory_used();

        // A guest that grows faster than the checks must hit this limit, because the kernel would kill all guests.
        let compilers = self.shortages.compiling.memory;
        let physical = memory.map(|memory| guests + memory.available.saturating_sub(memory.reserve() + compilers));
        self.engine.set_memory_limit(allocatable.into_iter().chain(physical).min());
        self.engine.set_machine_limit(physical);
        self.shortages.is_machine_limiting = physical < allocatable;

        let pods = self.pods.len() as u64;
        let left = |capacity: u64, used| Observation { available: capacity.saturating_sub(used), capacity };
        // Pods that wait or have finished count only in the machine's memory, or a queue would take the room for its own starts.
        let for_pods = guests + pods.min(self.instances.len() as u64) * POD_BYTES;
        let mappings = self.engine.count(Counted::Memories) * MAPPINGS_PER_MEMORY;
        let others = [
            (Shared::Allocatable, allocatable.map(|capacity| left(capacity, for_pods))),
            (Shared::Tmpfs, self.deps.memory.observe()),
            (Shared::Descriptors, open_files::observe(pods, self.engine.count(Counted::Handles))),
            (Shared::Mappings, machine::max_mappings().map(|capacity| left(capacity, mappings))),
        ];

        let supplies = &mut self.shortages.supplies;
        supplies.clear();
        supplies.extend(memory);
        for (resource, observation) in others {
            let is_exhausted = resource == Shared::Allocatable && self.engine.is_memory_exhausted();
            supplies.extend(observation.map(|it| Supply { is_exhausted, ..Supply::new(resource, it) }));
        }
        self.shortages.measured.clone_from(supplies);

        let now = self.now();
        let Shortages { supplies, starting, .. } = &mut self.shortages;
        starting.retain(|(instance, _, expiry)| match self.instances.get(instance) {
            _ if *expiry <= now => false,
            Some(Slot::Running(container)) => !container.had_first_slice(),
            slot => slot.is_some(),
        });
        starting.iter().for_each(|(_, need, _)| need.take_from(supplies));
    }
}
