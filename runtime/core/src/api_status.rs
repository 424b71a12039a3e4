//! Generates a pod's status from the runtime state and the previous status (STATE-01 to STATE-05).

use alloc::borrow::{Cow, ToOwned};
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::actions;
use crate::conditions::{self, ConditionInput};
use crate::lookup::{ByName, Named};
use crate::phase::{self, PhaseInput};
use crate::reasons;
use crate::restart;
use crate::runtime::{Instance, InstanceState, RuntimeStatus, Verdict};
use crate::spec::{ContainerKind, ContainerSpec, PodMeta, PodSpec};
use crate::status::{
    Condition, ConditionStatus, ContainerState, ContainerStatus, CowStr, Phase, PodStatus, Terminated,
};
use crate::statuses::{self, Statuses};
use crate::time::Instant;

/// The inputs from which a pod status is generated.
#[derive(Clone, Copy, Debug)]
pub struct StatusInput<'a> {
    /// Identity of the pod.
    pub meta: &'a PodMeta,
    /// Desired state of the pod.
    pub spec: &'a PodSpec,
    /// State reported by the runtime.
    pub runtime: &'a RuntimeStatus,
    /// The previous status.
    pub old: &'a PodStatus,
    /// Whether deletion of the pod was requested.
    pub deleting: bool,
    /// Whether the pod can no longer run.
    pub terminal: bool,
    /// Containers that should be running but could not be started.
    pub start_failures: &'a [StartFailure],
    /// Reason and message if the node fails the pod, for example on its deadline or under pressure. Sets phase Failed.
    pub failed_by_node: Option<(&'a CowStr, &'a str)>,
    /// The start time to use if the previous status has none.
    pub now: Instant,
}

/// The reason why a container's start was delayed or failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartFailure {
    /// Name of the container.
    pub container: String,
    /// Reason of the waiting state, such as `CrashLoopBackOff` (STATE-02).
    pub reason: CowStr,
    /// Human-readable message.
    pub message: String,
}

impl Named for StartFailure {
    fn name(&self) -> &str {
        &self.container
    }
}

/// Generates the status of a pod.
///
/// Pass the result through [`crate::status_manager::merge`] before publishing it.
pub fn generate(input: StatusInput<'_>) -> PodStatus {
    let StatusInput { meta, spec, runtime, old, .. } = input;
    // Nothing restarts in a terminal pod, regardless of exit codes.
    let restarting_all = !input.terminal && actions::restart_all_wanted(spec, runtime, old);
    let failures = ByName::new(input.start_failures);
    let generator = Generator { input, instances: runtime.by_name(), failures, restarting_all };
    let mut status = PodStatus {
        observed_generation: meta.generation,
        // A terminated pod keeps reporting its IP addresses.
        pod_ips: if runtime.ips.is_empty() { old.pod_ips.clone() } else { runtime.ips.clone() },
        start_time: old.start_time.or(Some(input.now)),
        init_container_statuses: generator.statuses(
            ContainerKind::Init,
            &spec.init_containers,
            &old.init_container_statuses,
        ),
        container_statuses: generator.statuses(ContainerKind::App, &spec.containers, &old.container_statuses),
        ephemeral_container_statuses: generator.statuses(
            ContainerKind::Ephemeral,
            &spec.ephemeral_containers,
            &old.ephemeral_container_statuses,
        ),
        ..PodStatus::default()
    };
    // As upstream, probe results are applied after the phase is computed, so a sidecar that has just passed its startup
    // probe does not affect the phase yet.
    set_phase(&mut status, input);
    set_probed(&mut status, input);
    status.conditions = conditions_of(&status, input);
    status
}

/// Returns true if an app container exists in the current sandbox.
pub fn has_initialized(spec: &PodSpec, runtime: &RuntimeStatus) -> bool {
    let instances = runtime.by_name();
    runtime.sandboxes.first().is_some_and(|sandbox| sandbox.ready)
        && spec.containers.iter().any(|c| instances.first(&c.name).is_some())
}

fn set_phase(status: &mut PodStatus, input: StatusInput<'_>) {
    let old = input.old;
    status.phase = phase::phase(PhaseInput {
        spec: input.spec,
        statuses: Statuses::from(&*status),
        is_static: input.meta.is_static,
        terminal: input.terminal,
        initialized: has_initialized(input.spec, input.runtime),
    });
    // A container that was stopped for a failure is restarted even if it exited with code 0 (RESTART-10).
    if status.phase.is_terminal() && !input.terminal && will_restart(input) {
        status.phase = Phase::Running;
    }
    // A terminal phase is final (PHASE-08). As upstream, its reason is dropped if the container states imply the other
    // terminal phase.
    if old.phase.is_terminal() && !status.phase.is_terminal() {
        status.phase = old.phase;
    }
    if status.phase == old.phase {
        status.reason = old.reason.clone();
        status.message = old.message.clone();
    }
    match input.failed_by_node {
        _ if old.phase.is_terminal() => status.phase = old.phase,
        Some((reason, message)) => {
            status.phase = Phase::Failed;
            status.reason = reason.clone();
            status.message = message.to_owned();
        }
        None => {}
    }
}

/// Returns true if an app container that the node stopped will be restarted.
fn will_restart(input: StatusInput<'_>) -> bool {
    let instances = input.runtime.by_name();
    input.spec.containers.iter().any(|container| {
        let stopped = instances.first(&container.name).filter(|instance| instance.stopped_for.is_some());
        stopped.is_some_and(|instance| {
            restart::should_start(container, input.spec.restart_policy, input.deleting, Some(instance))
        })
    })
}

/// Sets `started` and `ready` from the probe results.
fn set_probed(status: &mut PodStatus, input: StatusInput<'_>) {
    let PodStatus { init_container_statuses, container_statuses, ephemeral_container_statuses, .. } = status;
    let PodSpec { init_containers, containers, ephemeral_containers, .. } = input.spec;
    let instances = input.runtime.by_name();
    for (kind, statuses, specs) in [
        (ContainerKind::Init, init_container_statuses, init_containers),
        (ContainerKind::App, container_statuses, containers),
        (ContainerKind::Ephemeral, ephemeral_container_statuses, ephemeral_containers),
    ] {
        let init = kind == ContainerKind::Init;
        for (index, spec) in specs.iter().enumerate() {
            let Some(position) = statuses::position(statuses, index, &spec.name) else { continue };
            let status = &mut statuses[position];
            let verdicts = instances.first(&spec.name).map(|i| i.verdicts).unwrap_or_default();
            status.started = is_started(spec, status, verdicts.startup);
            status.ready = match &status.state {
                // The kubelet never reports an ephemeral container as ready.
                _ if kind == ContainerKind::Ephemeral => false,
                ContainerState::Terminated(end) => init && !spec.is_sidecar() && end.is_success(),
                _ if init && !spec.is_sidecar() => false,
                _ => status.started && probe_passes(verdicts.readiness, spec.readiness_probe.is_some()),
            };
        }
    }
}

fn is_started(spec: &ContainerSpec, status: &ContainerStatus, startup: Option<Verdict>) -> bool {
    match (&status.state, startup) {
        (ContainerState::Running { .. }, Some(verdict)) => verdict == Verdict::Success,
        // Keep the previous value while the probe has no result yet, as after an agent restart.
        (ContainerState::Running { .. }, None) => status.started || spec.startup_probe.is_none(),
        (ContainerState::Waiting { .. } | ContainerState::Terminated(_), _) => false,
    }
}

/// Returns true if the probe succeeded or the container has no such probe (PROBE-08).
fn probe_passes(verdict: Option<Verdict>, has_probe: bool) -> bool {
    verdict.map_or(!has_probe, |verdict| verdict == Verdict::Success)
}

fn conditions_of(status: &PodStatus, input: StatusInput<'_>) -> Vec<Condition> {
    let StatusInput { meta, spec, runtime, old, .. } = input;
    let condition_input = ConditionInput {
        spec,
        generation: meta.generation,
        phase: status.phase,
        statuses: Some(Statuses::from(status)),
        old,
    };
    let mut all = Vec::with_capacity(old.conditions.len() + 6);
    all.extend(old.conditions.iter().filter(|c| !reasons::is_owned_by_node(&c.kind)).cloned());

    let containers_ready = conditions::containers_ready(condition_input);
    let ready = conditions::ready(condition_input, &containers_ready, &all);
    all.extend([
        conditions::ready_to_start_containers(condition_input, runtime),
        conditions::initialized(condition_input),
        ready,
        containers_ready,
        Condition {
            kind: Cow::Borrowed(reasons::POD_SCHEDULED),
            status: ConditionStatus::True,
            reason: Cow::Borrowed(""),
            message: String::new(),
            last_transition_time: None,
            observed_generation: meta.generation,
        },
    ]);
    if conditions::has_restart_all_rule(spec) {
        all.push(conditions::all_containers_restarting(condition_input, runtime));
    }
    all
}

/// Generates the container statuses of one pod.
struct Generator<'a> {
    input: StatusInput<'a>,
    instances: ByName<'a, Instance>,
    failures: ByName<'a, StartFailure>,
    /// Whether all containers are restarting, according to the previous status or an exited container.
    restarting_all: bool,
}

impl Generator<'_> {
    fn statuses(&self, kind: ContainerKind, specs: &[ContainerSpec], old: &[ContainerStatus]) -> Vec<ContainerStatus> {
        let previous = |index, name: &str| old.get(statuses::position(old, index, name)?);
        let mut all: Vec<_> = specs
            .iter()
            .enumerate()
            .map(|(index, spec)| self.status(kind, spec, previous(index, &spec.name)))
            .collect();
        // Init containers keep their spec order (INIT-05). The others are sorted by name, as upstream.
        if kind != ContainerKind::Init {
            all.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        }
        all
    }

    fn status(&self, kind: ContainerKind, spec: &ContainerSpec, old: Option<&ContainerStatus>) -> ContainerStatus {
        let newest = self.instances.first(&spec.name);
        let mut status = match (newest, old) {
            (Some(instance), _) => self.status_from_instance(spec, instance, old),
            (None, Some(old)) => self.status_from_previous(spec, old),
            (None, None) => self.initial_status(spec),
        };
        if let Some(previous) = self.instances.second(&spec.name) {
            status.last_state = terminated(previous);
        }
        self.apply_start_failure(kind, spec, newest, &mut status);
        status
    }

    fn status_from_instance(
        &self,
        spec: &ContainerSpec,
        instance: &Instance,
        old: Option<&ContainerStatus>,
    ) -> ContainerStatus {
        // An instance keeps the image that it was started with. Once the spec has changed, only the previous status has
        // its name.
        let started_with = old.filter(|old| old.container_id == instance.id || instance.changed);
        let mut status = ContainerStatus {
            name: spec.name.clone(),
            image: started_with.map_or(&spec.image, |old| &old.image).clone(),
            image_id: instance.image_id.clone(),
            container_id: instance.id.clone(),
            restart_count: instance.restart_count.max(old.map_or(0, |old| old.restart_count)),
            started: old.is_some_and(|old| old.started),
            last_state: old.and_then(|old| last_state(old, instance)),
            ..ContainerStatus::default()
        };
        let was_running = old.is_some_and(|old| matches!(old.state, ContainerState::Running { .. }));
        let had_ended = old.is_some_and(|old| matches!(old.state, ContainerState::Terminated(_)));
        // `restartCount` never decreases. It increases when a container is observed running again or found lost
        // (STATE-04).
        let incremented_count = old.map_or(0, |old| old.restart_count.saturating_add(1));
        match instance.state {
            InstanceState::Running => {
                status.state = ContainerState::Running { started_at: instance.started_at.unwrap_or_default() };
                if had_ended {
                    status.restart_count = status.restart_count.max(incremented_count);
                }
            }
            InstanceState::Exited => {
                status.state = terminated(instance).map_or_else(Default::default, ContainerState::Terminated)
            }
            InstanceState::Unknown if was_running => {
                let mut end = lost(reasons::LOST_AT_TERMINATION);
                if self.restarting_all {
                    end.reason = Cow::Borrowed(reasons::RESTARTING_ALL_CONTAINERS);
                }
                status.state = ContainerState::Terminated(end);
                status.restart_count = incremented_count;
            }
            InstanceState::Created | InstanceState::Unknown => {}
        }
        status
    }

    /// Derives the status of a container without instances from its previous status.
    fn status_from_previous(&self, spec: &ContainerSpec, old: &ContainerStatus) -> ContainerStatus {
        let waiting = ContainerStatus {
            restart_count: old.restart_count,
            last_state: old.last_state.clone(),
            ..self.initial_status(spec)
        };
        match &old.state {
            ContainerState::Waiting { .. } => waiting,
            ContainerState::Terminated(_) if self.restarting_all => removed_to_restart(old.clone()),
            ContainerState::Running { .. } if self.restarting_all => removed_to_restart(waiting),
            ContainerState::Terminated(_) => old.clone(),
            ContainerState::Running { .. } if old.last_state.is_some() => waiting,
            ContainerState::Running { .. } => ContainerStatus {
                // Count the coming restart, unless the pod is being deleted.
                restart_count: old.restart_count.saturating_add(u32::from(!self.input.deleting)),
                last_state: Some(lost(reasons::LOST_WHILE_RUNNING)),
                ..waiting
            },
        }
    }

    fn initial_status(&self, spec: &ContainerSpec) -> ContainerStatus {
        let reason = match self.input.spec.init_containers.is_empty() {
            true => reasons::CONTAINER_CREATING,
            false => reasons::POD_INITIALIZING,
        };
        ContainerStatus {
            name: spec.name.clone(),
            image: spec.image.clone(),
            state: waiting(reason, ""),
            ..ContainerStatus::default()
        }
    }

    /// Sets the waiting state and its reason for a container that should run but cannot be started (STATE-02).
    fn apply_start_failure(
        &self,
        kind: ContainerKind,
        spec: &ContainerSpec,
        newest: Option<&Instance>,
        status: &mut ContainerStatus,
    ) {
        let Some(failure) = self.failures.first(&spec.name) else { return };
        let done = kind == ContainerKind::Init && newest.and_then(terminated).is_some_and(|end| end.is_success());
        let policy = self.input.spec.restart_policy;
        if done || !restart::should_start(spec, policy, self.input.deleting, newest) {
            return;
        }
        let waiting = ContainerState::Waiting { reason: failure.reason.clone(), message: failure.message.clone() };
        if let ContainerState::Terminated(end) = core::mem::replace(&mut status.state, waiting) {
            status.last_state = Some(end);
        }
    }
}

/// Returns the previous termination, if the previous status records one.
fn last_state(old: &ContainerStatus, instance: &Instance) -> Option<Terminated> {
    match &old.state {
        ContainerState::Terminated(end) if old.container_id != instance.id => Some(end.clone()),
        _ => old.last_state.clone(),
    }
}

fn terminated(instance: &Instance) -> Option<Terminated> {
    (instance.state == InstanceState::Exited).then(|| Terminated {
        exit_code: instance.exit_code,
        signal: instance.signal,
        reason: instance.reason.clone(),
        message: instance.message.clone(),
        started_at: instance.started_at,
        finished_at: instance.finished_at,
        container_id: instance.id.clone(),
    })
}

fn removed_to_restart(status: ContainerStatus) -> ContainerStatus {
    ContainerStatus {
        state: waiting(reasons::RESTARTING_ALL_CONTAINERS, reasons::REMOVED_TO_RESTART_ALL),
        last_state: Some(Terminated {
            exit_code: reasons::EXIT_CODE_UNKNOWN,
            reason: Cow::Borrowed(reasons::RESTARTING_ALL_CONTAINERS),
            message: reasons::REMOVED_TO_RESTART_ALL.to_string(),
            ..Terminated::default()
        }),
        restart_count: status.restart_count.saturating_add(1),
        ..status
    }
}

/// Returns the terminated state for a container whose exit status is unknown.
pub(crate) fn lost(message: &str) -> Terminated {
    Terminated {
        exit_code: reasons::EXIT_CODE_UNKNOWN,
        reason: Cow::Borrowed(reasons::CONTAINER_STATUS_UNKNOWN),
        message: message.to_string(),
        ..Terminated::default()
    }
}

fn waiting(reason: &'static str, message: &str) -> ContainerState {
    ContainerState::Waiting { reason: Cow::Borrowed(reason), message: message.to_string() }
}
