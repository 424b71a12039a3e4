//! Computes a pod's phase from its container statuses (PHASE-01 to PHASE-07).

use crate::reasons;
use crate::restart;
use crate::spec::{ContainerSpec, PodSpec, RestartPolicy};
use crate::status::{ContainerState, Phase, Terminated};
use crate::statuses::Statuses;

/// The inputs from which the phase is computed.
#[derive(Clone, Copy, Debug)]
pub struct PhaseInput<'a> {
    /// Desired state of the pod.
    pub spec: &'a PodSpec,
    /// The container statuses.
    pub statuses: Statuses<'a>,
    /// Whether this is a static pod.
    pub is_static: bool,
    /// Whether the pod can no longer run, because it is terminating or has terminated.
    pub terminal: bool,
    /// Whether an app container exists in the current sandbox. If so, restarting sidecars do not return the pod to
    /// Pending.
    pub initialized: bool,
}

/// Computes the phase of a pod.
pub fn phase(input: PhaseInput<'_>) -> Phase {
    let init = Init::count(input);
    let containers = Containers::count(input);

    if init.failed {
        return Phase::Failed;
    }
    let initializing = init.pending || (containers.sidecars_starting && !input.initialized);
    if initializing || containers.waiting {
        return Phase::Pending;
    }
    match containers {
        Containers { unknown: true, .. } => Phase::Pending,
        Containers { running: true, .. } => Phase::Running,
        Containers { stopped: false, .. } => Phase::Pending,
        // Nothing restarts in a terminal pod, so restart policies do not matter.
        Containers { failed, .. } if input.terminal && !input.is_static => terminal_phase(failed),
        Containers { restartable: true, .. } => Phase::Running,
        Containers { failed, .. } => terminal_phase(failed),
    }
}

fn terminal_phase(failed: bool) -> Phase {
    if failed { Phase::Failed } else { Phase::Succeeded }
}

/// Summary of the regular init containers.
#[derive(Default)]
struct Init {
    /// At least one has never exited.
    pending: bool,
    /// At least one failed and will not be retried.
    failed: bool,
}

impl Init {
    fn count(input: PhaseInput<'_>) -> Self {
        let mut init = Self::default();
        for (index, container) in input.spec.init_containers.iter().enumerate().filter(|(_, c)| !c.is_sidecar()) {
            match Stage::from_status(index, container, input.statuses) {
                Stage::Unknown | Stage::Waiting | Stage::Running { .. } => init.pending = true,
                Stage::Ended(last_exit) | Stage::WaitingAgain(last_exit) => {
                    init.failed |=
                        !last_exit.is_success() && !may_restart(container, input.spec.restart_policy, last_exit);
                }
            }
        }
        init
    }
}

/// Summary of the sidecars and app containers.
#[derive(Default)]
struct Containers {
    /// At least one has no status.
    unknown: bool,
    /// At least one is waiting for its first start.
    waiting: bool,
    /// At least one is running.
    running: bool,
    /// At least one sidecar has not started yet.
    sidecars_starting: bool,
    /// At least one app container has exited.
    stopped: bool,
    /// At least one app container exited with a non-zero code or is waiting after an exit.
    failed: bool,
    /// At least one exited app container may be restarted.
    restartable: bool,
}

impl Containers {
    fn count(input: PhaseInput<'_>) -> Self {
        let mut all = Self::default();
        for (index, sidecar) in input.spec.init_containers.iter().enumerate().filter(|(_, c)| c.is_sidecar()) {
            match Stage::from_status(index, sidecar, input.statuses) {
                Stage::Unknown => all.unknown = true,
                Stage::Waiting => {
                    all.waiting = true;
                    all.sidecars_starting = true;
                }
                Stage::Running { started } => {
                    all.running = true;
                    all.sidecars_starting |= !started;
                }
                // PHASE-07: an exited sidecar does not affect the phase.
                Stage::Ended(_) | Stage::WaitingAgain(_) => {}
            }
        }
        for (index, app) in input.spec.containers.iter().enumerate() {
            let stage = Stage::from_status(index, app, input.statuses);
            match stage {
                Stage::Unknown => all.unknown = true,
                Stage::Waiting => all.waiting = true,
                Stage::Running { .. } => all.running = true,
                Stage::Ended(last_exit) | Stage::WaitingAgain(last_exit) => {
                    all.stopped = true;
                    all.failed |= !last_exit.is_success() || matches!(stage, Stage::WaitingAgain(_));
                    all.restartable |= may_restart(app, input.spec.restart_policy, last_exit);
                }
            }
        }
        all
    }
}

/// The lifecycle stage of a container, as far as it affects the phase.
#[derive(Clone, Copy)]
enum Stage<'a> {
    Unknown,
    Waiting,
    Running { started: bool },
    Ended(&'a Terminated),
    WaitingAgain(&'a Terminated),
}

impl<'a> Stage<'a> {
    fn from_status(index: usize, container: &ContainerSpec, statuses: Statuses<'a>) -> Self {
        let Some(status) = statuses.find_at(index, &container.name) else { return Self::Unknown };
        match (&status.state, &status.last_state) {
            (ContainerState::Running { .. }, _) => Self::Running { started: status.started },
            (ContainerState::Terminated(end), _) => Self::Ended(end),
            (ContainerState::Waiting { .. }, Some(last_exit)) => Self::WaitingAgain(last_exit),
            (ContainerState::Waiting { .. }, None) => Self::Waiting,
        }
    }
}

/// Returns true if the container may run again. One removed by `RestartAllContainers` always does, regardless of its
/// policy.
fn may_restart(container: &ContainerSpec, pod: RestartPolicy, last_exit: &Terminated) -> bool {
    last_exit.reason == reasons::RESTARTING_ALL_CONTAINERS
        || restart::should_restart_after_exit(container, pod, last_exit.exit_code)
        || (!last_exit.is_success() && restart::should_restart_on_failure(container, pod))
}
