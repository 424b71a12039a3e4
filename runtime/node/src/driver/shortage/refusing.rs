//! Defers or refuses the start of a container, and reports the pods that wait to the backlog.
//!
//! A start is promised more than most containers use. A lack that only those promises cause defers a start until the
//! next measurement, without an error.

use std::time::Duration;

use husk_core::io::{InstanceRef, PodUid};
use husk_core::shortage::{Leftovers, POD_BYTES, Places, Shared, Supply, Work, relief};
use husk_core::status::{ContainerState, Phase};
use husk_core::{Input, reasons};

use super::{Driver, MAPPINGS_PER_MEMORY, Shortages};
use crate::backlog::Pending;
use crate::host::open_files::FILES_PER_POD;
use crate::shares;

/// Memory that a program allocates at its start, beyond its initial size, in bytes.
const START_BYTES: u64 = 128 << 10;
/// Descriptors that a pod needs before its first container starts.
const FILES_PER_SANDBOX: u64 = 4;
/// Maximum time for which a start is promised its needs. One that waits for a hung volume must not defer others.
const PROMISE_TIME: Duration = Duration::from_secs(30);
/// Delay between attempts while there is no room. They notice a changed spec, and keep the event from expiring.
const RETRY_DELAY: Duration = Duration::from_secs(120);

/// The resources that the start of a container takes.
#[derive(Clone, Copy)]
pub(super) struct Need {
    memory: u64,
    work: fn(u64) -> Work,
    exemption: Exemption,
}

/// The shortages in spite of which a container starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exemption {
    None,
    /// The pod has requested the memory, so other pods have to yield it.
    Memory,
    /// The pod is static or critical.
    All,
}

impl Need {
    fn amount(self, resource: Shared) -> Option<u64> {
        match resource {
            Shared::Memory | Shared::Allocatable => Some(self.memory),
            Shared::Descriptors => Some(FILES_PER_POD),
            Shared::Mappings => Some(MAPPINGS_PER_MEMORY),
            // A container starts without writing, and may be the one that frees the space.
            Shared::Disk | Shared::Inodes | Shared::Tmpfs => None,
        }
    }

    pub(super) fn take_from(self, supplies: &mut [Supply]) {
        for supply in supplies {
            // A promise must not look like a shortage for which a pod is ended.
            let floor = supply.available.min(supply.reserve() / 2);
            supply.available = supply.available.saturating_sub(self.amount(supply.resource).unwrap_or(0)).max(floor);
        }
    }

    /// Returns a resource for whose shortage the start is refused.
    fn lacking(self, supplies: &[Supply]) -> Option<Shared> {
        supplies.iter().find_map(|supply| match (self.exemption, supply.resource) {
            (Exemption::All, _) | (Exemption::Memory, Shared::Memory | Shared::Allocatable) => None,
            (_, resource) => relief(supply, Leftovers::Released, (self.work)(self.amount(resource)?)).map(|_| resource),
        })
    }
}

impl Shortages {
    /// Subtracts the descriptors for the sandbox of a pod that requests this much memory. Returns false if they are short.
    fn take_sandbox(&mut self, memory_request: u64) -> bool {
        let is_descriptors = |supply: &&mut Supply| supply.resource == Shared::Descriptors;
        let Some(supply) = self.measured.iter_mut().find(is_descriptors) else { return true };

        // Pods that only wait must leave room for the containers of the others.
        let work = if memory_request > 0 { Work::Restart(2 * FILES_PER_POD) } else { Work::Start(supply.reserve()) };
        if relief(supply, Leftovers::Released, work).is_some() {
            return false;
        }

        for supply in self.measured.iter_mut().chain(&mut self.supplies).filter(is_descriptors) {
            supply.available = supply.available.saturating_sub(FILES_PER_SANDBOX);
        }
        true
    }
}

impl Driver {
    /// Returns whether a container runs or is about to, so that the supplies can change at any time.
    pub(in crate::driver) fn needs_shortage_checks(&self) -> bool {
        !self.instances.is_empty() || !self.shortages.deferred.is_empty()
    }

    /// Sets aside the resources for the start of an instance. If one is short, defers or fails the start and
    /// returns false.
    pub(in crate::driver) fn reserve_start(&mut self, instance: &InstanceRef) -> bool {
        let Some(need) = self.need_of(instance) else { return true };
        self.shortages.refused.retain(|(old, _)| old.pod != instance.pod || old.container != instance.container);

        // Between checks the supplies only fall, although containers may have exited.
        if need.lacking(&self.shortages.supplies).is_some() {
            self.relieve_shortages();
        }
        if need.lacking(&self.shortages.supplies).is_some() {
            let Some(resource) = need.lacking(&self.shortages.measured) else {
                self.shortages.deferred.push((instance.clone(), need));
                return false;
            };

            self.shortages.refused.push((instance.clone(), need));
            let message = format!(
                "the node is low on {}; the container starts when there is room, so run fewer pods or set their requests",
                resource.name()
            );
            let reason = reasons::CREATE_CONTAINER_ERROR.into();

            self.handle_input(Input::StartFailed { instance: instance.clone(), reason, message });
            self.node.postpone_retry(&instance.pod, Some(&instance.container), self.now() + RETRY_DELAY);
            return false;
        }

        need.take_from(&mut self.shortages.supplies);
        self.shortages.starting.push((instance.clone(), need, self.now() + PROMISE_TIME));
        true
    }

    /// Sets aside the descriptors for a sandbox and for the lookup of its images. If they are short, fails the setup and
    /// returns false.
    pub(in crate::driver) fn reserve_sandbox(&mut self, pod: &PodUid, attempt: u32) -> bool {
        let memory_request = self.node.spec(pod).map_or(0, shares::memory_request);
        if self.is_critical(pod) || self.shortages.take_sandbox(memory_request) {
            return true;
        }

        // The sandboxes since the last measurement are only estimated.
        self.relieve_shortages();
        if self.shortages.take_sandbox(memory_request) {
            return true;
        }

        let message = "the node is low on file descriptors; run fewer pods, or raise the agent's limit".into();
        let reason = "FailedCreatePodSandBox".into();
        self.handle_input(Input::SandboxFailed { pod: pod.clone(), attempt, reason, message });
        self.schedule_retry(pod, None);
        false
    }

    fn need_of(&self, instance: &InstanceRef) -> Option<Need> {
        let local = self.pods.get(&instance.pod)?;
        let spec = self.node.spec(&instance.pod)?;
        let status = self.node.status(&instance.pod)?;

        // A program that can never fit must start, so that it fails with the limit that it exceeds.
        let limit = self.node.allocated(&instance.pod, &instance.container).and_then(shares::memory_limit);
        let quarter = self.deps.machine.memory_for_pods().map(|bytes| bytes / 4);
        let initial = local.code.get(&*instance.container)?.initial_memory();
        let memory = limit.into_iter().chain(quarter).fold(initial.saturating_add(START_BYTES), u64::min);

        let exemption = if spec.is_critical(self.node.meta(&instance.pod)?) {
            Exemption::All
        } else if local.share.as_ref()?.is_within_request(memory) {
            Exemption::Memory
        } else {
            Exemption::None
        };

        // A pod that has begun holds resources until its other containers have run too.
        let has_run = !local.users.is_empty() || status.container_statuses.iter().any(|it| it.last_state.is_some());
        let has_precedence = has_run || status.phase == Phase::Running || exemption == Exemption::Memory;
        let work = if has_precedence { Work::Restart } else { Work::Start };
        Some(Need { memory, work, exemption })
    }

    /// Performs or refuses each deferred start that the latest measurement decides.
    pub(super) fn resume_deferred(&mut self) {
        for (instance, need) in std::mem::take(&mut self.shortages.deferred) {
            let Shortages { supplies, measured, .. } = &self.shortages;
            if self.node.is_terminating(&instance.pod) {
                self.fail_deferred(instance);
            } else if need.lacking(supplies).is_some() && need.lacking(measured).is_none() {
                self.shortages.deferred.push((instance, need));
            } else {
                self.start(instance);
            }
        }
    }

    /// Fails the start of an instance if it is deferred.
    pub(in crate::driver) fn cancel_deferred(&mut self, instance: InstanceRef) {
        if let Some(index) = self.shortages.deferred.iter().position(|(deferred, _)| *deferred == instance) {
            self.shortages.deferred.remove(index);
            self.fail_deferred(instance);
        }
    }

    fn fail_deferred(&mut self, instance: InstanceRef) {
        let reason = reasons::CREATE_CONTAINER_ERROR.into();
        let message = "the container was stopped before it started".into();
        self.handle_input(Input::StartFailed { instance, reason, message });
    }

    /// Retries as many refused containers as fit.
    pub(super) fn retry_refused(&mut self) {
        let mut supplies = self.shortages.supplies.clone();
        for (instance, need) in std::mem::take(&mut self.shortages.refused) {
            if self.node.is_terminating(&instance.pod) {
                continue;
            }

            if need.lacking(&supplies).is_some() {
                self.shortages.refused.push((instance, need));
            } else {
                need.take_from(&mut supplies);
                self.node.retry_now(self.now(), &instance.pod, &instance.container);
            }
        }
    }

    /// Counts a new pod at once, because a controller can create hundreds between two checks.
    pub(in crate::driver) fn count_new_pod(&mut self) {
        let pods = self.pods.len();
        let mut may_be_short = false;
        for supply in self.shortages.supplies.iter_mut().filter(|supply| supply.resource == Shared::Memory) {
            supply.available = supply.available.saturating_sub(POD_BYTES);
            may_be_short = supply.places() <= pods as u64;
        }

        if may_be_short { self.relieve_shortages() } else { self.update_backlog() }
    }

    /// Reports the pending pods to the backlog.
    pub(super) fn update_backlog(&self) {
        let Shortages { limits, measured, disk, .. } = &self.shortages;
        let mut pending = Vec::new();

        // Most nodes have places for all their pods, which spares each new pod a pass over the others.
        if Places::beside(self.pods.len(), limits).within(measured).within(disk).count <= self.pods.len() as u64 {
            for (uid, local) in &self.pods {
                let Some(status) = self.node.status(uid).filter(|status| status.phase == Phase::Pending) else {
                    continue;
                };
                let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
                let is_running = containers.any(|it| matches!(it.state, ContainerState::Running { .. }));
                pending.push((&*local.pod.metadata, if is_running { Pending::Initializing } else { Pending::Queued }));
            }
        }
        self.deps.backlog.update(&pending, limits, measured, disk);
    }
}
