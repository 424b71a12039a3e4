//! In-place resource resize (RES-11).

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{ContainerToKill, PodActions, PodView};
use crate::runtime::StopReason;
use crate::spec::{ContainerKind, ContainerSpec, ResizeRestartPolicy, ResourceList, Resources};

/// Resources last applied, per container.
pub type Actuated = BTreeMap<String, Resources>;

/// The containers to update for each resource, with decreases first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResizeUpdates {
    /// Containers whose CPU changes, in order.
    pub cpu: Vec<String>,
    /// Containers whose memory changes, in order.
    pub memory: Vec<String>,
    /// Whether the pod-level limits must be updated too.
    pub pod: bool,
}

const CPU: &str = "cpu";
const MEMORY: &str = "memory";

/// Records the resource updates of a running container. Returns false if the resize requires a restart.
pub(super) fn keep(
    view: PodView<'_>,
    kind: ContainerKind,
    index: usize,
    container: &ContainerSpec,
    actions: &mut PodActions,
) -> bool {
    let Some(current) = view.actuated.and_then(|all| all.get(&container.name)) else { return true };
    let desired = &container.resources;
    let change = |resource| Change::between(resource, desired, current);
    let (cpu, memory) = (change(CPU), change(MEMORY));
    let needs_restart = |resource: &str, change: &Change| {
        let policy = container.resize_policy.get(resource).copied().unwrap_or_default();
        change.any() && policy == ResizeRestartPolicy::RestartContainer
    };
    if needs_restart(CPU, &cpu) || needs_restart(MEMORY, &memory) {
        let message = format!("Container {} resize requires restart", container.name);
        actions.containers_to_kill.push(ContainerToKill { kind, index, reason: StopReason::Resize, message });
        actions.updates.pod = true;
        return false;
    }
    memory.add_to(&container.name, &mut actions.updates.memory);
    cpu.add_to(&container.name, &mut actions.updates.cpu);
    true
}

/// Amounts of one resource as `(desired, current)` pairs, in millicores or bytes.
struct Change {
    limit: (i64, i64),
    request: (i64, i64),
}

impl Change {
    fn between(resource: &str, desired: &Resources, current: &Resources) -> Self {
        let amount = |list: &ResourceList| match list.get(resource) {
            None => 0,
            Some(quantity) if resource == CPU => quantity.milli_value(),
            Some(quantity) => quantity.value(),
        };
        Self {
            limit: (amount(&desired.limits), amount(&current.limits)),
            request: (amount(&desired.requests), amount(&current.requests)),
        }
    }

    fn any(&self) -> bool {
        self.limit.0 != self.limit.1 || self.request.0 != self.request.1
    }

    /// Adds the container to `updates`. Decreases come before increases, so that the sum never overshoots.
    fn add_to(&self, name: &str, updates: &mut Vec<String>) {
        let (desired, current) = if self.limit.0 != self.limit.1 { self.limit } else { self.request };
        match desired.cmp(&current) {
            core::cmp::Ordering::Greater => updates.push(name.into()),
            core::cmp::Ordering::Less => updates.insert(0, name.into()),
            core::cmp::Ordering::Equal => {}
        }
    }
}
