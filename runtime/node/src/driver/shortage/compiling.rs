//! Keeps compilers out of the node's measurements, and makes room for the compiler of a pod with a memory request.

use std::sync::{Arc, Weak};

use husk_core::compilation::{Tenant, make_room};
use husk_core::eviction::{Observation, Signal};
use husk_core::io::{InstanceRef, PodUid};
use husk_core::shortage::Shared;
use husk_core::spec::RestartPolicy;
use husk_core::{Input, Instant, reasons};
use husk_engine::Requester;

use super::Driver;
use super::ending::RECLAIM_TIMEOUT;
use crate::host::machine;
use crate::shares;

/// The memory that compilers use, and the pods that have yielded theirs.
#[derive(Default)]
pub(super) struct Compiling {
    /// The memory of compilers that the latest measurement counts as available, in bytes.
    pub(super) memory: u64,
    /// The pods whose containers do not start while the requester of a compilation exists.
    displaced: Vec<(PodUid, Weak<Requester>)>,
    /// The time before which the memory of killed containers may not be free yet.
    until: Instant,
}

impl Driver {
    /// Measures the machine's memory as if no compiler ran. A compiler is stopped before any pod would lack memory.
    pub(super) fn memory_without_compilers(&mut self) -> Option<Observation> {
        let memory = machine::memory()?;
        let threshold = self.pressure.supply(Shared::Memory, Signal::MemoryAvailable, memory).threshold;

        self.shortages.compiling.memory = self.engine.limit_compilers(machine::memory, threshold);
        Some(Observation { available: memory.available + self.shortages.compiling.memory, ..memory })
    }

    /// Kills containers of pods beyond their requests, if that frees the memory that a compilation lacks.
    pub(super) fn make_room_for_compilers(&mut self) {
        self.shortages.compiling.displaced.retain(|(_, requester)| requester.strong_count() > 0);
        if self.now() >= self.shortages.compiling.until {
            self.engine.clone().answer_compilers(&mut |requester, missing| self.displace_pods(requester, missing));
        }
    }

    fn displace_pods(&mut self, requester: &Arc<Requester>, missing: u64) -> bool {
        let mut tenants = Vec::new();
        let mut containers = Vec::new();
        for (uid, guests) in self.guests(Shared::Memory) {
            let (Some(spec), Some((largest, instance, container))) = (self.node.spec(uid), guests.largest) else {
                continue;
            };

            // Only work that is repeated afterwards yields to a compiler.
            let can_yield = spec.restart_policy != RestartPolicy::Never && !self.is_critical(uid);
            if can_yield && requester.instance.as_ref().is_none_or(|own| own.pod != *uid) {
                let excess = guests.total.saturating_sub(shares::memory_request(spec));
                tenants.push(Tenant { priority: spec.priority(), excess, largest });
                containers.push((instance.clone(), container.clone()));
            }
        }

        let victims = make_room(&tenants, requester.priority, missing);
        for (instance, container) in victims.iter().map(|index| &containers[*index]) {
            container.kill();
            self.shortages.ending.killed.push((instance.clone(), Shared::Memory));
            self.shortages.compiling.displaced.push((instance.pod.clone(), Arc::downgrade(requester)));
            self.shortages.compiling.until = self.now() + RECLAIM_TIMEOUT;
        }
        !victims.is_empty()
    }

    /// Fails the start of a container that would take back the memory of a compiler. Returns whether it has.
    pub(in crate::driver) fn refuse_displaced(&mut self, instance: &InstanceRef) -> bool {
        let mut displaced = self.shortages.compiling.displaced.iter();
        if !displaced.any(|(pod, requester)| *pod == instance.pod && requester.strong_count() > 0) {
            return false;
        }

        let message = "the node is low on memory while it compiles the image of a pod with a memory request; the \
            container starts afterwards, so set requests.memory to keep it running"
            .into();
        let reason = reasons::CREATE_CONTAINER_ERROR.into();
        self.handle_input(Input::StartFailed { instance: instance.clone(), reason, message });
        true
    }
}
