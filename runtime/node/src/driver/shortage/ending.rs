//! Ends the pod that is first in the order of eviction, or its largest container.

use std::collections::HashMap;
use std::time::Duration;

use husk_core::eviction::{Candidate, PodUsage, Pressure, Verdict};
use husk_core::io::{InstanceRef, Outcome, PodUid, Trap};
use husk_core::shortage::{MemoryLimit, POD_BYTES, Shared, Supply, ranked_memory};
use husk_core::{Instant, evict, first_victim};
use husk_engine::{Container, Counted};

use super::{Driver, MAPPINGS_PER_MEMORY};
use crate::driver::pressure::bytes;
use crate::pod::LocalPod;
use crate::shares;

/// Maximum wait for the resources of one victim, before the next is selected.
pub(super) const RECLAIM_TIMEOUT: Duration = Duration::from_secs(3);

/// The victims whose resources are not free yet.
#[derive(Default)]
pub(super) struct Ending {
    pub(super) killed: Vec<(InstanceRef, Shared)>,
    /// The time before which no further victim is selected.
    until: Instant,
}

/// The usage of a resource by one pod's running containers.
#[derive(Default)]
pub(super) struct Guests<'a> {
    pub(super) total: u64,
    pub(super) largest: Option<(u64, &'a InstanceRef, &'a Container)>,
}

impl Driver {
    /// Ends one pod for an exhausted resource. `verdict` is that on the memory thresholds.
    pub(super) fn end_pod(&mut self, supply: &Supply, verdict: Option<&Verdict>) {
        let now = self.now();
        let resource = supply.resource;
        // A guest that cannot grow gets the memory of compilers first. The next check sees it.
        let waits_for_machine = resource == Shared::Allocatable && self.is_physical(resource);
        if now < self.shortages.ending.until || (waits_for_machine && self.engine.stop_compiling()) {
            return;
        }

        let guests = self.guests(resource);
        let deficit = match verdict {
            Some(Verdict::Short { threshold, available, .. }) => threshold.saturating_sub(*available),
            _ => 0,
        };
        let victim = self.select_victim(supply, deficit, &guests);
        let Some((uid, local)) = victim.and_then(|uid| self.pods.get_key_value(uid)) else {
            if let (Shared::Memory, Some(verdict)) = (resource, verdict) {
                self.report_verdict(now, verdict, Some(self.memory_by_pod()));
            }
            return;
        };

        let largest = guests.get(uid).and_then(|guests| guests.largest);
        let is_waiting = |local: &LocalPod| local.share.as_ref().is_some_and(|share| share.awaited() > 0);
        let waits_alone = self.pods.iter().all(|(other, local)| is_waiting(local) == (other == uid));
        let waiting = local.share.as_ref().filter(|_| resource == Shared::Allocatable && waits_alone);
        match (waiting, largest) {
            // Only the instance that grows is killed, which may be a probe or the handler of one request.
            (Some(share), _) => return share.deny_awaited(),
            (None, Some((used, instance, container))) if used >= self.evictable_volumes(uid, local, resource) => {
                container.kill();
                let killed = (instance.clone(), resource);
                self.shortages.ending.killed.push(killed);
            }
            // Its containers have been killed, and are about to exit.
            (None, None) if self.evictable_volumes(uid, local, resource) == 0 => {}
            (None, _) => {
                let uid = uid.clone();
                let message = format!(
                    "The node was low on resource: {}. The pod's memory-backed volumes were using {}; lower their sizeLimit. ",
                    resource.name(),
                    bytes(volume_memory(local))
                );
                evict(&mut self.node, now, &uid, message);
            }
        }
        self.shortages.ending.until = now + RECLAIM_TIMEOUT;
    }

    /// Replaces the outcome of an instance that was killed for a shortage. Returns the limit if that was one of memory.
    pub(in crate::driver) fn explain_kill(
        &mut self,
        instance: &InstanceRef,
        outcome: &mut Outcome,
        message: &mut String,
    ) -> Option<MemoryLimit> {
        let ending = &mut self.shortages.ending;
        let index = ending.killed.iter().position(|(killed, _)| killed == instance)?;
        let (_, resource) = ending.killed.swap_remove(index);

        // A waiting guest may need the memory of further victims.
        ending.until = Instant::ZERO;
        self.engine.arbitrate_memory().notify_one();

        match (*outcome, resource) {
            (Outcome::Signal(_), Shared::Memory | Shared::Allocatable) => {
                *outcome = Outcome::Trap(Trap::OutOfMemory);
                *message = "memory limit of the node exceeded, and this pod was furthest beyond its request; \
                    raise requests.memory"
                    .into();
                return Some(MemoryLimit::Node);
            }
            (Outcome::Signal(_), _) => {
                *message = format!(
                    "the node ran out of {}, and this pod held the most; raise the agent's limit, or run fewer pods",
                    resource.name()
                );
            }
            // The instance had exited by itself.
            (Outcome::Code(_) | Outcome::Trap(_), _) => {}
        }
        None
    }

    /// Returns the pod to end. For a memory threshold, missed by `deficit`, that is only a pod which the core cannot evict.
    fn select_victim(&self, supply: &Supply, deficit: u64, guests: &HashMap<&PodUid, Guests<'_>>) -> Option<&PodUid> {
        let resource = supply.resource;
        let mut candidates = Vec::new();
        let mut total = 0;
        for (uid, local) in &self.pods {
            let Some(share) = &local.share else { continue };
            // After a forced deletion, containers run on without a spec. They yield before all others.
            let spec = self.node.spec(uid);
            if spec.is_none() && !guests.contains_key(uid) {
                continue;
            }

            let awaited = if resource == Shared::Allocatable { share.awaited() } else { 0 };
            let own = guests.get(uid).map_or(0, |it| it.total) + awaited + self.evictable_volumes(uid, local, resource);
            if own == 0 {
                continue;
            }

            let memory_request = spec.map_or(0, shares::memory_request);
            let (usage, request) = match resource {
                Shared::Memory | Shared::Allocatable => {
                    (ranked_memory(own, held(local), memory_request), memory_request)
                }
                // A request says nothing about the tmpfs, so every pod gets the same.
                Shared::Tmpfs => (own, supply.reserve()),
                // Descriptors and mappings cannot be requested, so a memory request stands for a part of them.
                _ => (own, if memory_request > 0 { supply.capacity / 4 } else { 0 }),
            };
            let is_spared = resource == Shared::Memory && self.is_critical(uid);
            let priority = if is_spared { i32::MAX } else { spec.map_or(i32::MIN, |spec| spec.priority()) };
            let pod = (uid, usage.saturating_sub(request));
            candidates.push(Candidate { pod, priority, usage: Some(bytes(usage)), request: bytes(request) });
            total += own;
        }

        let (uid, excess) = first_victim(candidates, Pressure::Memory)?;
        let is_cause = match resource {
            // Memory that no running pod holds beyond its request is about to be freed, or is a case for the thresholds.
            Shared::Allocatable => excess > 0,
            // The core would evict the pods that are within their requests in place of a static pod that leaks.
            Shared::Memory => self.is_critical(uid) && excess > deficit,
            // Other programs share the tmpfs, and the API's clients take descriptors.
            _ => total >= supply.capacity / 4,
        };
        is_cause.then_some(uid)
    }

    /// Returns the usage of the containers that can still be killed, by pod.
    pub(super) fn guests(&self, resource: Shared) -> HashMap<&PodUid, Guests<'_>> {
        let mut pods: HashMap<&PodUid, Guests<'_>> = HashMap::new();
        for (instance, container) in self.running() {
            let used = match resource {
                Shared::Memory | Shared::Allocatable => {
                    // Only the agent's buffers can exceed the limit, and they must not make a Guaranteed pod a victim.
                    let memory = container.memory();
                    memory.used.min(memory.limit.unwrap_or(u64::MAX))
                }
                Shared::Descriptors => container.count(Counted::Handles),
                Shared::Mappings => container.count(Counted::Memories) * MAPPINGS_PER_MEMORY,
                Shared::Disk | Shared::Inodes | Shared::Tmpfs => continue,
            };
            if self.shortages.ending.killed.iter().any(|(killed, _)| killed == instance) {
                continue;
            }

            let guests = pods.entry(&instance.pod).or_default();
            guests.total += used;
            if guests.largest.is_none_or(|(largest, ..)| used > largest) {
                guests.largest = Some((used, instance, container));
            }
        }
        pods
    }

    /// Returns the part of a resource that only the eviction of a pod would free.
    fn evictable_volumes(&self, uid: &PodUid, local: &LocalPod, resource: Shared) -> u64 {
        let is_evictable = !self.is_critical(uid) && !self.node.is_terminating(uid);
        if is_evictable && (resource == Shared::Tmpfs || self.is_physical(resource)) { volume_memory(local) } else { 0 }
    }

    /// Returns whether the machine's free memory limits a resource, so that memory outside the guests relieves it.
    fn is_physical(&self, resource: Shared) -> bool {
        resource == Shared::Memory || (resource == Shared::Allocatable && self.shortages.is_machine_limiting)
    }

    pub(super) fn is_critical(&self, uid: &PodUid) -> bool {
        self.node.spec(uid).zip(self.node.meta(uid)).is_some_and(|(spec, meta)| spec.is_critical(meta))
    }

    /// Returns the memory usage of each pod, also of one that has not started.
    fn memory_by_pod(&self) -> Vec<PodUsage> {
        let usage_of = |uid: &PodUid, local: &LocalPod| {
            let own = local.share.as_ref().map_or(0, |share| share.memory().used) + volume_memory(local);
            let total = ranked_memory(own, held(local), self.node.spec(uid).map_or(0, shares::memory_request));

            let running = local.logs.iter().filter_map(|(name, _)| {
                let used = self.logs.output(uid, name)?.instances.borrow().running()?.memory().used;
                Some((name.clone(), bytes(used)))
            });
            PodUsage { pod: uid.clone(), total: bytes(total), containers: running.collect() }
        };
        self.pods.iter().map(|(uid, local)| usage_of(uid, local)).collect()
    }
}

/// Returns the memory that the agent holds for a pod, in bytes.
fn held(local: &LocalPod) -> u64 {
    POD_BYTES + local.logs.iter().map(|(_, log)| log.memory()).sum::<u64>()
}

fn volume_memory(local: &LocalPod) -> u64 {
    local.sandbox.as_ref().map_or(0, |sandbox| sandbox.volumes.memory())
}
