//! The checker's model of a pod, derived only from inputs and actions.

use std::sync::Arc;
use std::time::Duration;

use husk_core::deletion::Deletion;
use husk_core::io::{Hook, Input, InstanceRef, PodUid, ProbeOutcome};
use husk_core::qos::QosClass;
use husk_core::reasons;
use husk_core::record::Interruption;
use husk_core::spec::{
    ContainerKind, ContainerSpec, Handler, PodSpec, ProbeKind, ResizeRestartPolicy, Resources, RestartPolicy,
};
use husk_core::status::{ConditionStatus, CowStr, Phase};
use husk_core::{Instant, Node};

use crate::broken::{Violation, rule};
use crate::scenario::Subject;

/// Time allowed beyond the grace period for each container, and once more for the pod.
const GRACE_MARGIN: Duration = Duration::from_secs(2);

/// Exit code of a container that was created but failed to start.
const START_ERROR_CODE: i32 = 128;

/// Observed state of a pod.
#[derive(Debug)]
pub(super) struct PodModel {
    pub(super) uid: PodUid,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) policy: RestartPolicy,
    pub(super) is_static: bool,
    /// The spec sets `activeDeadlineSeconds`.
    pub(super) deadline: bool,
    pub(super) generation: i64,
    pub(super) containers: Vec<ContainerModel>,
    pub(super) sandbox: Sandbox,
    /// The pod has terminated and its sandbox has been removed permanently.
    pub(super) torn_down: bool,
    /// The pod has been applied.
    pub(super) known: bool,
    /// The core has returned `Action::Forget`: no state of the pod remains.
    pub(super) forgotten: bool,
    /// The core has returned `Action::Gone`: the pod object is removed.
    pub(super) gone: bool,
    /// Deletion has been requested.
    pub(super) deletion_requested: bool,
    /// The node has, or may have, decided to terminate the pod.
    pub(super) terminated_by_node: bool,
    /// The node is shutting down, and may stop the containers without terminating the pod.
    pub(super) suspended: bool,
    pub(super) deletion: Option<Deletion>,
    /// Deadline for the sidecars of a pod that finished before it was deleted.
    pub(super) ends_by: Option<Instant>,
    /// Deadline by which the pod must be removed.
    pub(super) limit: Option<Instant>,
    /// `RestartAllContainers` is in progress.
    pub(super) restart_all: bool,
    /// `RestartAllContainers` started or finished in this step.
    pub(super) restarted_all: bool,
    /// Time at which `RestartAllContainers` last started or finished.
    pub(super) restart_all_since: Option<Instant>,
    pub(super) phase: Phase,
    pub(super) scheduled: bool,
    /// Type, status and last transition time of each condition.
    pub(super) conditions: Vec<(CowStr, ConditionStatus, Option<Instant>)>,
    pub(super) start_time: Option<Instant>,
    pub(super) qos: Option<QosClass>,
    /// An image pull has been started for one of the containers.
    pub(super) began: bool,
    /// Position in the order of creation.
    pub(super) accepted: u64,
    /// The pod is starting over after a reboot or `RestartAllContainers`, and no app container has started since.
    pub(super) starting_over: bool,
    /// Revision of the most recent resource update.
    pub(super) revision: Option<u32>,
}

/// State of the pod's sandbox: its address and volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sandbox {
    None,
    /// Setup has been requested.
    Ordered,
    Failed,
    Ready,
    /// Teardown has been requested.
    Ending,
}

/// Role of a container in its pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    Init,
    Sidecar,
    #[default]
    App,
    Ephemeral,
}

/// Observed state of a container.
#[derive(Debug, Default)]
pub(super) struct ContainerModel {
    pub(super) name: Arc<str>,
    pub(super) role: Role,
    pub(super) policy: Option<RestartPolicy>,
    /// Number of `restartPolicyRules`.
    pub(super) rule_count: usize,
    pub(super) hash: u64,
    pub(super) has_startup: bool,
    pub(super) post_start: Option<Handler>,
    /// `failureThreshold` of each probe.
    failure_thresholds: [u32; 3],
    /// Consecutive failures of each probe. As upstream, the count carries over to the next instance.
    failures: [u32; 3],
    /// Resources whose resize requires a restart.
    restarts_for: Vec<String>,
    /// Resources that the current instance has.
    pub(super) resources: Option<Resources>,
    /// Revision and resources of the resize in flight.
    pub(super) pending_resize: Option<(u32, Resources)>,
    /// Attempt number of the instance that is starting or running.
    pub(super) alive: Option<u32>,
    pub(super) started: bool,
    /// Time of the current instance's `Started` event.
    pub(super) started_at: Option<Instant>,
    /// The current instance has had its `Killing` event.
    pub(super) stopping: bool,
    /// The newest instance was stopped for a suspension, or was lost with the agent.
    pub(super) interrupted: bool,
    pub(super) signalled: Option<Instant>,
    pub(super) killed: bool,
    /// The core may have a reason to stop this instance.
    pub(super) has_stop_cause: bool,
    /// Attempt number whose image pull is in flight.
    pub(super) pulling: Option<u32>,
    /// Attempt number whose image is ready.
    pub(super) pulled: Option<u32>,
    pub(super) last_attempt: Option<u32>,
    /// Exit code of the last instance, or `None` if there was none or its result was lost.
    pub(super) ended: Option<i32>,
    /// The container may run again regardless of its restart policy.
    pub(super) may_rerun: bool,
    pub(super) ever_started: bool,
    /// The sidecar was running when the agent stopped, and must restart before the containers that follow it.
    pub(super) lost: bool,
    pub(super) restarts: u32,
    /// Run number of the probe in flight, for each kind of probe.
    pub(super) open_probes: [Option<u32>; 3],
    pub(super) hooks: [HookState; 2],
}

/// State of an instance's hook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum HookState {
    #[default]
    Not,
    Runs,
    Over,
}

impl PodModel {
    pub(super) fn new(subject: &Subject) -> Self {
        let mut model = Self {
            uid: PodUid::from(subject.id.as_str()),
            namespace: subject.meta.namespace.clone(),
            name: subject.meta.name.clone(),
            policy: subject.spec.restart_policy,
            is_static: subject.meta.is_static,
            deadline: false,
            generation: 0,
            containers: Vec::new(),
            sandbox: Sandbox::None,
            torn_down: false,
            known: false,
            forgotten: false,
            gone: false,
            deletion_requested: false,
            terminated_by_node: false,
            suspended: false,
            deletion: None,
            ends_by: None,
            limit: None,
            restart_all: false,
            restarted_all: false,
            restart_all_since: None,
            phase: Phase::Pending,
            scheduled: false,
            conditions: Vec::new(),
            start_time: None,
            qos: None,
            began: false,
            accepted: 0,
            starting_over: false,
            revision: None,
        };
        model.apply_spec(&subject.spec);
        model
    }

    /// Returns whether the node still has any state for the pod.
    pub(super) fn exists(&self) -> bool {
        self.known && !self.forgotten
    }

    pub(super) fn holds_allocation(&self) -> bool {
        // A static pod that ended need not have a terminal phase.
        let ended = self.is_static && (self.terminated_by_node || self.deletion_requested);
        let over = self.gone || self.torn_down || self.phase.is_terminal() || ended;
        self.exists() && self.scheduled && (!over || !matches!(self.sandbox, Sandbox::None | Sandbox::Failed))
    }

    fn apply_spec(&mut self, spec: &PodSpec) {
        self.deadline = spec.active_deadline_seconds.is_some();
        for (n, (kind, container)) in spec.all_containers().enumerate() {
            // Ephemeral containers are appended, so indices are stable.
            match self.containers.get_mut(n) {
                None => self.containers.push(ContainerModel::new(kind, container)),
                Some(existing) if existing.hash != container.hash => {
                    existing.hash = container.hash;
                    (existing.has_stop_cause, existing.may_rerun) = (true, true);
                }
                Some(_) => {}
            }
        }
    }

    pub(super) fn container(&mut self, name: &str) -> Option<&mut ContainerModel> {
        self.containers.iter_mut().find(|container| &*container.name == name)
    }

    /// Returns the container, if `at` is its starting or running instance.
    fn instance(&mut self, at: &InstanceRef) -> Option<&mut ContainerModel> {
        self.container(&at.container).filter(|container| container.alive == Some(at.attempt))
    }

    /// Records an input for this pod before the core receives it.
    pub(super) fn input(&mut self, input: &Input) {
        match input {
            Input::Applied { meta, spec } => {
                self.known = true;
                self.generation = meta.generation;
                self.apply_spec(spec);
            }
            Input::SandboxReady { .. } if self.sandbox == Sandbox::Ordered => self.sandbox = Sandbox::Ready,
            Input::SandboxFailed { .. } if self.sandbox == Sandbox::Ordered => self.sandbox = Sandbox::Failed,
            Input::TornDown { .. } if self.sandbox == Sandbox::Ending => {
                (self.sandbox, self.torn_down) = (Sandbox::None, true);
            }
            Input::ImageReady { instance, .. } => {
                if let Some(container) = self.container(&instance.container)
                    && container.pulling == Some(instance.attempt)
                {
                    (container.pulling, container.pulled) = (None, Some(instance.attempt));
                }
            }
            Input::ImageFailed { instance, .. } => {
                if let Some(container) = self.container(&instance.container)
                    && container.pulling == Some(instance.attempt)
                {
                    container.pulling = None;
                    container.lost = false;
                }
            }
            Input::Started { instance, .. } => {
                if let Some(container) = self.instance(instance) {
                    (container.started, container.ever_started, container.lost) = (true, true, false);
                    self.starting_over &= container.role != Role::App;
                }
            }
            Input::StartFailed { instance, reason, .. } => {
                if let Some(container) = self.instance(instance) {
                    // A container that could not be created is retried regardless of its restart policy.
                    container.may_rerun |= reason != reasons::RUN_CONTAINER_ERROR;
                    container.record_exit(START_ERROR_CODE);
                }
            }
            Input::Exited { instance, outcome, .. } => {
                if let Some(container) = self.instance(instance) {
                    container.record_exit(outcome.exit_code());
                }
            }
            Input::ProbeResult { instance, kind, run, result, .. } => {
                if let Some(container) = self.instance(instance)
                    && container.open_probes[*kind as usize] == Some(*run)
                {
                    container.open_probes[*kind as usize] = None;
                    container.record_probe_result(*kind, *result);
                }
            }
            Input::HookDone { instance, hook, result } => {
                if let Some(container) = self.instance(instance)
                    && container.hooks[*hook as usize] == HookState::Runs
                {
                    container.hooks[*hook as usize] = HookState::Over;
                    if *hook == Hook::PostStart {
                        container.has_stop_cause |= result.is_err();
                        container.may_rerun |= result.is_err();
                    }
                }
            }
            Input::ResourcesUpdated { instance, revision } => {
                if let Some(container) = self.instance(instance)
                    && let Some((_, resources)) = container.pending_resize.take_if(|(last, _)| last == revision)
                {
                    container.resources = Some(resources);
                }
            }
            _ => {}
        }
    }

    /// Records that the agent has stopped, along with the pod's instances.
    pub(super) fn interrupted(&mut self, interruption: Interruption) {
        if !self.exists() {
            return;
        }
        for container in &mut self.containers {
            let ran = container.started;
            // An app container under Never that has run must not start again (TERM-11).
            let policy = container.policy.unwrap_or(self.policy);
            let once = container.role == Role::App && policy == RestartPolicy::Never && !container.may_rerun;
            let ended = if ran { Some(reasons::EXIT_CODE_UNKNOWN) } else { container.ended };
            let is_final = once && ended.is_some() && !container.has_stop_cause && !self.restart_all;
            container.interrupted |= ran && !container.stopping && !container.killed;
            container.reset();
            container.lost = ran && container.role == Role::Sidecar;
            container.may_rerun = !is_final;
            container.failures = [0; 3];
            (container.pulling, container.pulled, container.last_attempt) = (None, None, None);
            if interruption == Interruption::Reboot {
                container.ended = None;
                container.ever_started = false;
            }
            if is_final {
                container.ended = ended;
            }
        }
        self.sandbox = match self.sandbox {
            // An interrupted teardown is repeated.
            Sandbox::Ending => Sandbox::Ready,
            Sandbox::Ready if self.deletion_requested || self.terminated_by_node => Sandbox::Ready,
            _ => Sandbox::None,
        };
        (self.gone, self.ends_by) = (false, None);
        self.starting_over |= interruption == Interruption::Reboot;
        self.limit = None;
        // The checker cannot know whether `RestartAllContainers` was persisted.
        self.restart_all = false;
    }

    /// Returns whether a container is running, is starting, or has a retry scheduled.
    pub(super) fn is_busy(&self, container: &ContainerModel, node: &Node) -> bool {
        container.alive.is_some() || container.pulling.is_some() || node.retry_at(&self.uid, &container.name).is_some()
    }

    /// Returns whether all init containers have succeeded and will not run again, and all sidecars have started.
    pub(super) fn initialized(&self, node: &Node) -> bool {
        self.containers.iter().all(|container| match container.role {
            Role::Init => container.ended == Some(0) && !self.is_busy(container, node),
            Role::Sidecar => container.ever_started,
            Role::App | Role::Ephemeral => true,
        })
    }

    /// Returns whether a sidecar is not started, which may hold back later containers.
    pub(super) fn misses_sidecars(&self, node: &Node) -> bool {
        let status = node.status(&self.uid);
        let mut shown = status.into_iter().flat_map(|status| &status.init_container_statuses);
        shown.any(|container| {
            let mut sidecars = self.containers.iter().filter(|seen| seen.role == Role::Sidecar);
            !container.started && sidecars.any(|seen| *seen.name == *container.name)
        })
    }

    /// Returns whether all app containers have stopped or are about to.
    pub(super) fn all_apps_stopping(&self) -> bool {
        self.containers
            .iter()
            .all(|container| container.role != Role::App || container.alive.is_none() || container.has_stop_cause)
    }

    /// Records a new deletion or a shortened grace period.
    pub(super) fn track_deletion(&mut self, now: Instant, node: &Node, slack: Duration) -> Result<(), Violation> {
        let Some(deletion) = node.deletion(&self.uid) else {
            rule!(self.deletion.is_none(), now, "deletion is irreversible", "deletion of {} was reverted", self.uid);
            return Ok(());
        };
        if self.deletion == Some(deletion) {
            return Ok(());
        }
        if let Some(before) = self.deletion {
            rule!(
                deletion.timestamp <= before.timestamp && deletion.grace_seconds <= before.grace_seconds
                    || deletion.timestamp <= now,
                now,
                "grace only shrinks",
                "{}: {before:?} became {deletion:?}",
                self.uid
            );
        }
        self.deletion_requested = true;
        self.deletion = Some(deletion);
        let margin = GRACE_MARGIN * (u32::try_from(self.containers.len()).unwrap_or(u32::MAX) + 1);
        let limit = deletion.timestamp.max(now) + margin + slack;
        self.limit = Some(self.limit.map_or(limit, |before| before.min(limit)));
        Ok(())
    }

    pub(super) fn check_limit(&self, now: Instant) -> Result<(), Violation> {
        if let Some(limit) = self.limit.filter(|_| self.exists()) {
            rule!(
                now <= limit,
                now,
                "deleted pods are removed in time",
                "{} still exists after its deadline {limit:?}",
                self.uid
            );
        }
        Ok(())
    }
}

impl ContainerModel {
    fn new(kind: ContainerKind, container: &ContainerSpec) -> Self {
        let role = match kind {
            ContainerKind::Init if container.is_sidecar() => Role::Sidecar,
            ContainerKind::Init => Role::Init,
            ContainerKind::App => Role::App,
            ContainerKind::Ephemeral => Role::Ephemeral,
        };
        let mut thresholds = [1; 3];
        for kind in ProbeKind::ALL {
            thresholds[kind as usize] = container.probe(kind).map_or(1, |probe| probe.failure_threshold.max(1));
        }
        let restarts_for =
            container.resize_policy.iter().filter(|(_, policy)| **policy == ResizeRestartPolicy::RestartContainer);
        Self {
            name: container.name.as_str().into(),
            role,
            policy: container.restart_policy,
            rule_count: container.restart_policy_rules.len(),
            hash: container.hash,
            has_startup: container.startup_probe.is_some(),
            post_start: container.post_start,
            failure_thresholds: thresholds,
            restarts_for: restarts_for.map(|(resource, _)| resource.clone()).collect(),
            ..Self::default()
        }
    }

    /// Records a probe result. Failures justify a stop only once they reach the threshold.
    fn record_probe_result(&mut self, kind: ProbeKind, result: ProbeOutcome) {
        let index = kind as usize;
        match result {
            // Results are ignored after a kill.
            _ if self.killed => {}
            ProbeOutcome::Error => {}
            ProbeOutcome::Success | ProbeOutcome::Warning => self.failures[index] = 0,
            ProbeOutcome::Failure | ProbeOutcome::Unknown => self.failures[index] += 1,
        }
        if kind != ProbeKind::Readiness && self.failures[index] >= self.failure_thresholds[index] {
            self.failures[index] = 0;
            (self.has_stop_cause, self.may_rerun) = (true, true);
        }
    }

    /// Returns whether the instance must restart to get its allocated resources.
    pub(super) fn restarts_for(&self, granted: Option<&Resources>) -> bool {
        let (Some(has), Some(granted)) = (&self.resources, granted) else { return false };
        let differs = |resource: &String| {
            has.requests.get(resource) != granted.requests.get(resource)
                || has.limits.get(resource) != granted.limits.get(resource)
        };
        self.alive.is_some() && self.restarts_for.iter().any(differs)
    }

    /// Clears the state of the current instance.
    fn reset(&mut self) {
        (self.alive, self.started, self.signalled) = (None, false, None);
        (self.killed, self.has_stop_cause) = (false, false);
        (self.started_at, self.stopping) = (None, false);
        (self.resources, self.pending_resize) = (None, None);
        (self.open_probes, self.hooks) = ([None; 3], [HookState::Not; 2]);
    }

    fn record_exit(&mut self, code: i32) {
        // An exit does not count against the restart policy if the instance was stopped, or was about to be signalled.
        self.may_rerun |= self.killed || self.signalled.is_some() || self.has_stop_cause;
        self.reset();
        self.ended = Some(code);
        self.lost = false;
    }
}
