//! The conditions that the node sets on a pod (COND-01, COND-03, COND-04, COND-08).
//!
//! They are generated without `lastTransitionTime`; [`crate::status_manager::merge`] sets it from the previous status.

use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::actions;
use crate::reasons;
use crate::runtime::RuntimeStatus;
use crate::spec::{ContainerSpec, PodSpec, RestartAction};
use crate::status::{Condition, ConditionStatus, ContainerState, ContainerStatus, Phase, PodStatus};
use crate::statuses::Statuses;

/// The inputs from which conditions are generated.
#[derive(Clone, Copy, Debug)]
pub struct ConditionInput<'a> {
    /// Desired state of the pod.
    pub spec: &'a PodSpec,
    /// `metadata.generation`.
    pub generation: i64,
    /// The pod's phase.
    pub phase: Phase,
    /// The container statuses, or `None` if they are unknown.
    pub statuses: Option<Statuses<'a>>,
    /// The previous status.
    pub old: &'a PodStatus,
}

/// Generates `PodReadyToStartContainers`: True if exactly one sandbox is ready, is the newest and has an address.
pub fn ready_to_start_containers(input: ConditionInput<'_>, runtime: &RuntimeStatus) -> Condition {
    let one_ready = runtime.sandboxes.iter().filter(|s| s.ready).count() == 1;
    let usable = runtime.sandboxes.first().is_some_and(|sandbox| {
        let host_network = input.spec.host_network;
        sandbox.ready && sandbox.host_network == host_network && (sandbox.has_ip || host_network)
    });
    condition(reasons::POD_READY_TO_START_CONTAINERS, input.generation, Finding::without_reason(one_ready && usable))
}

/// Generates `Initialized`: True if all init containers have completed or an app container has already started.
pub fn initialized(input: ConditionInput<'_>) -> Condition {
    condition(reasons::INITIALIZED, input.generation, initialized_finding(input))
}

/// Generates `ContainersReady`: True if all app containers and sidecars are ready.
pub fn containers_ready(input: ConditionInput<'_>) -> Condition {
    condition(reasons::CONTAINERS_READY, input.generation, containers_ready_finding(input))
}

/// Generates `Ready`: True if `ContainersReady` and the condition in `present` of every readiness gate are True
/// (COND-04).
pub fn ready(input: ConditionInput<'_>, containers_ready: &Condition, present: &[Condition]) -> Condition {
    let finding = if containers_ready.status == ConditionStatus::True {
        gates_finding(&input.spec.readiness_gates, present)
    } else {
        // Reuse the reason and message of `ContainersReady`.
        Finding { holds: false, reason: containers_ready.reason.clone(), message: containers_ready.message.clone() }
    };
    condition(reasons::READY, input.generation, finding)
}

/// Generates `AllContainersRestarting`: True while all containers are restarting in place (RESTART-09). It has no
/// observed generation.
pub fn all_containers_restarting(input: ConditionInput<'_>, runtime: &RuntimeStatus) -> Condition {
    let finding = match terminal_reason(input.phase) {
        Some(reason) => Finding::unmet(reason, String::new()),
        // The condition turns False once all instances are removed.
        None if !actions::cleaned_up(input.spec, runtime)
            && actions::restart_all_wanted(input.spec, runtime, input.old) =>
        {
            Finding {
                holds: true,
                reason: Cow::Borrowed(reasons::RESTART_ALL_CONTAINERS_STARTED),
                message: reasons::RESTART_ALL_CONTAINERS_STARTED_MESSAGE.into(),
            }
        }
        None => Finding::without_reason(false),
    };
    condition(reasons::ALL_CONTAINERS_RESTARTING, 0, finding)
}

/// Returns true if any container has a `RestartAllContainers` rule.
pub fn has_restart_all_rule(spec: &PodSpec) -> bool {
    let mut rules = spec.init_containers.iter().chain(&spec.containers).flat_map(|c| &c.restart_policy_rules);
    rules.any(|rule| rule.action == RestartAction::RestartAllContainers)
}

/// Returns the condition of type `kind`.
pub fn find<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|c| c.kind == kind)
}

/// Returns true if the condition of type `kind` exists and is True.
pub fn is_true(conditions: &[Condition], kind: &str) -> bool {
    find(conditions, kind).is_some_and(|c| c.status == ConditionStatus::True)
}

/// Returns the reason of `ContainersReady` and `Ready` in a terminal phase, or `None` in other phases.
pub(crate) fn terminal_reason(phase: Phase) -> Option<&'static str> {
    match phase {
        Phase::Succeeded => Some(reasons::POD_COMPLETED),
        Phase::Failed => Some(reasons::POD_FAILED),
        Phase::Pending | Phase::Running | Phase::Unknown => None,
    }
}

/// The status, reason and message of a condition, without its type.
struct Finding {
    holds: bool,
    reason: Cow<'static, str>,
    message: String,
}

impl Finding {
    fn without_reason(holds: bool) -> Self {
        Self { holds, reason: Cow::Borrowed(""), message: String::new() }
    }

    fn unmet(reason: &'static str, message: String) -> Self {
        Self { holds: false, reason: Cow::Borrowed(reason), message }
    }
}

fn condition(kind: &'static str, observed_generation: i64, finding: Finding) -> Condition {
    Condition {
        kind: Cow::Borrowed(kind),
        status: finding.holds.into(),
        reason: finding.reason,
        message: finding.message,
        last_transition_time: None,
        observed_generation,
    }
}

fn initialized_finding(input: ConditionInput<'_>) -> Finding {
    let Some(statuses) = input.statuses else {
        return match input.spec.init_containers.is_empty() {
            true => Finding::without_reason(true),
            false => Finding::unmet(reasons::UNKNOWN_CONTAINER_STATUSES, String::new()),
        };
    };
    let init = input.spec.init_containers.iter().enumerate();
    let blocking =
        BlockingContainers::collect(
            init,
            statuses,
            |container, status| {
                if container.is_sidecar() { status.started } else { status.ready }
            },
        );
    if input.phase == Phase::Succeeded && blocking.unknown.is_empty() {
        return Finding { holds: true, reason: Cow::Borrowed(reasons::POD_COMPLETED), message: String::new() };
    }
    // Once initialized or started, a pod stays initialized while sidecars, or all containers, restart.
    let already = is_true(&input.old.conditions, reasons::INITIALIZED)
        || input.spec.containers.iter().enumerate().any(|(index, c)| has_started(index, c, statuses));
    if already || blocking.is_empty() {
        return Finding::without_reason(true);
    }
    Finding::unmet(reasons::CONTAINERS_NOT_INITIALIZED, blocking.message("incomplete"))
}

fn containers_ready_finding(input: ConditionInput<'_>) -> Finding {
    let Some(statuses) = input.statuses else {
        return Finding::unmet(reasons::UNKNOWN_CONTAINER_STATUSES, String::new());
    };
    let sidecars = input.spec.init_containers.iter().enumerate().filter(|(_, c)| c.is_sidecar());
    let apps = input.spec.containers.iter().enumerate();
    let blocking = BlockingContainers::collect(sidecars.chain(apps), statuses, |_, status| status.ready);
    match terminal_reason(input.phase) {
        Some(reason) if input.phase == Phase::Failed || blocking.unknown.is_empty() => {
            Finding::unmet(reason, String::new())
        }
        _ if blocking.is_empty() => Finding::without_reason(true),
        _ => Finding::unmet(reasons::CONTAINERS_NOT_READY, blocking.message("unready")),
    }
}

fn gates_finding(gates: &[String], present: &[Condition]) -> Finding {
    let failures: Vec<String> = gates
        .iter()
        .filter_map(|gate| match find(present, gate).map(|c| c.status) {
            None => Some(format!("corresponding condition of pod readiness gate {gate:?} does not exist.")),
            Some(ConditionStatus::True) => None,
            Some(other) => Some(format!(
                "the status of pod readiness gate {gate:?} is not \"True\", but {}",
                if other == ConditionStatus::False { "False" } else { "Unknown" }
            )),
        })
        .collect();
    match failures.is_empty() {
        true => Finding::without_reason(true),
        false => Finding::unmet(reasons::READINESS_GATES_NOT_READY, failures.join(", ")),
    }
}

/// Containers that prevent a condition from being True.
#[derive(Default)]
struct BlockingContainers<'a> {
    /// Containers without a status.
    unknown: Vec<&'a str>,
    /// Containers whose status does not satisfy the condition.
    lacking: Vec<&'a str>,
}

impl<'a> BlockingContainers<'a> {
    fn collect(
        containers: impl Iterator<Item = (usize, &'a ContainerSpec)>,
        statuses: Statuses<'_>,
        satisfies: impl Fn(&ContainerSpec, &ContainerStatus) -> bool,
    ) -> Self {
        let mut blocking = Self::default();
        for (index, container) in containers {
            match statuses.find_at(index, &container.name) {
                None => blocking.unknown.push(&container.name),
                Some(status) if !satisfies(container, status) => blocking.lacking.push(&container.name),
                Some(_) => {}
            }
        }
        blocking
    }

    fn is_empty(&self) -> bool {
        self.unknown.is_empty() && self.lacking.is_empty()
    }

    fn message(&self, lacking: &str) -> String {
        let list = |what: &str, names: &[&str]| format!("containers with {what} status: [{}]", names.join(" "));
        match (self.unknown.as_slice(), self.lacking.as_slice()) {
            (unknown, []) => list("unknown", unknown),
            ([], names) => list(lacking, names),
            (unknown, names) => format!("{}, {}", list("unknown", unknown), list(lacking, names)),
        }
    }
}

fn has_started(index: usize, container: &ContainerSpec, statuses: Statuses<'_>) -> bool {
    // As upstream, a container that is waiting to be restarted does not count.
    let status = statuses.find_at(index, &container.name);
    status.is_some_and(|status| !matches!(status.state, ContainerState::Waiting { .. }))
}
