//! Reads the inputs of a trial from a pod's status, and from the kubelet's findings about it.

use husk_api::internal::{trial, view};
use husk_apiserver::internal::Object;
use husk_core::reasons;
use husk_core::spec::ProbeKind;
use husk_engine::internal::WorkReport;
use husk_node::internal::{Finding, FindingKind};

use crate::pod_object::node_uid;

/// Maximum number of characters of a cause.
const MAX_CAUSE: usize = 300;

/// The state of a pod, ordered by how well it explains a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    Ready,
    /// The pod is being set up, or downloads or compiles an image.
    #[default]
    Starting,
    /// A container runs, but the pod is not ready.
    Unready,
    /// A container has exited.
    Exited,
    PullFailed,
    /// The pod does not fit, or its sandbox or a container cannot be created.
    Blocked,
    /// The node has rejected or evicted the pod.
    Failed,
}

/// The summary of one status.
#[derive(Default)]
pub(crate) struct Observation {
    pub(crate) activity: Activity,
    /// The reason why the pod is not ready.
    pub(crate) cause: String,
    /// The sum of the restart counts.
    pub(crate) restarts: u64,
    /// The highest restart count.
    pub(crate) max_restarts: u64,
    pub(super) containers: Vec<ContainerState>,
    /// Whether a running container has not passed its startup probe.
    pub(super) is_starting_up: bool,
    /// The time by which the startup probes may postpone the deadline.
    pub(crate) startup_ms: u64,
    /// Whether a liveness probe has no result yet.
    pub(super) is_unprobed: bool,
    /// A message about a probe whose latest run has failed.
    pub(super) failing_probe: Option<String>,
}

/// The state of one container.
#[derive(Default)]
pub(super) struct ContainerState {
    pub(super) name: String,
    pub(super) run: Run,
    pub(super) restarts: u64,
    /// The latest report of the running instance.
    pub(super) report: Option<WorkReport>,
    /// Whether the node adds TLS to one of its connections.
    pub(super) uses_tls: bool,
}

/// The state of a container's instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Run {
    /// It has not started, or has exited.
    #[default]
    Stopped,
    Unready,
    Ready,
    /// The init container has succeeded.
    Completed,
}

impl Activity {
    /// Returns whether the node has admitted the pod and has its images, so that it can be compared with another.
    pub(super) fn can_run(self) -> bool {
        !matches!(self, Self::Starting | Self::PullFailed | Self::Failed)
    }
}

impl Observation {
    /// Summarises a pod. `findings` may be about any pod.
    pub(crate) fn from_pod(pod: &Object, findings: &[Finding]) -> Self {
        let uid = node_uid(pod);
        let findings = Vec::from_iter(findings.iter().filter(|finding| finding.pod == uid));
        let status = pod.pod_status();

        let mut seen =
            Self { cause: "the pod did not start in time".into(), startup_ms: startup_ms(pod), ..Self::default() };
        findings.iter().for_each(|finding| seen.add_finding(finding));
        let has_sandbox = seen.activity != Activity::Blocked;

        for name in pod.pod_spec().all_containers().map(|container| container.name()) {
            let mut statuses = status.init_container_statuses().chain(status.container_statuses());
            let container = statuses.find(|container| container.name() == name).unwrap_or_default();
            let is_running = container.state().running().is_set();

            let restarts = container.restart_count().unwrap_or(0).unsigned_abs();
            seen.restarts = seen.restarts.saturating_add(restarts);
            seen.max_restarts = seen.max_restarts.max(restarts);
            seen.is_starting_up |= is_running && container.started() == Some(false);

            let run = match container.ready() {
                _ if !has_sandbox => Run::Stopped,
                Some(true) if is_running => Run::Ready,
                Some(true) => Run::Completed,
                _ => seen.add_unready(container),
            };
            let mut state = ContainerState { name: name.into(), run, restarts, ..ContainerState::default() };
            for finding in findings.iter().filter(|finding| finding.container == name) {
                match &finding.kind {
                    FindingKind::Report(report) if is_running => state.report = Some(report.clone()),
                    FindingKind::UsesTls => state.uses_tls = true,
                    _ => {}
                }
            }
            seen.containers.push(state);
        }
        if status.container_statuses().any(|container| container.state().running().is_set()) {
            seen.add(Activity::Unready, "the pod did not stay ready".into());
        }

        let scheduled = status.condition(reasons::POD_SCHEDULED).unwrap_or_default();
        if trial::has_failed(status) {
            seen.add(Activity::Failed, format!("{}: {}", status.reason(), status.message()));
        } else if scheduled.reason() == reasons::UNSCHEDULABLE {
            seen.add(Activity::Blocked, scheduled.message().into());
        } else if trial::is_ready(status) {
            seen.activity = Activity::Ready;
        }
        seen
    }

    /// Returns whether the pod is ready, and each container does at least a part of its job.
    pub(super) fn works(&self) -> bool {
        self.activity == Activity::Ready && !self.containers.iter().any(ContainerState::is_idle)
    }

    /// Returns whether each probe has a result, and the latest one is a success.
    pub(super) fn has_passed_probes(&self) -> bool {
        !self.is_unprobed && self.failing_probe.is_none()
    }

    fn add_finding(&mut self, finding: &Finding) {
        match &finding.kind {
            FindingKind::SandboxFailed(message) => self.add(Activity::Blocked, message.clone()),
            FindingKind::Unprobed => self.is_unprobed = true,
            FindingKind::ProbeFailed(kind) => {
                let probe = match kind {
                    ProbeKind::Liveness => "liveness",
                    ProbeKind::Readiness => "readiness",
                    ProbeKind::Startup => "startup",
                };
                self.failing_probe = Some(format!("container {} fails its {probe} probe", finding.container));
            }
            FindingKind::Report(_) | FindingKind::UsesTls | FindingKind::OutdatedVariables(_) => {}
        }
    }

    /// Notes why a container is not ready.
    fn add_unready(&mut self, container: view::ContainerStatus<'_>) -> Run {
        let name = container.name();
        let state = container.state();
        let waiting = state.waiting();

        let activity = match waiting.reason() {
            _ if state.running().is_set() => {
                self.add(Activity::Unready, format!("container {name} is not ready"));
                return Run::Unready;
            }
            reason if state.terminated().is_set() || reason == reasons::CRASH_LOOP_BACK_OFF => {
                let exit = state.terminated().if_set().unwrap_or(container.last_state().terminated());
                let code = exit.exit_code().unwrap_or(0);
                let cause = format!("container {name} exited with code {code} ({}) {}", exit.reason(), exit.message());
                self.add(Activity::Exited, cause);
                return Run::Stopped;
            }
            "" | reasons::CONTAINER_CREATING | reasons::POD_INITIALIZING | reasons::COMPILING => return Run::Stopped,
            reasons::ERR_IMAGE_PULL
            | reasons::IMAGE_PULL_BACK_OFF
            | reasons::ERR_IMAGE_NEVER_PULL
            | reasons::SIGNATURE_VALIDATION_FAILED => Activity::PullFailed,
            _ => Activity::Blocked,
        };
        self.add(activity, format!("container {name}: {}: {}", waiting.reason(), waiting.message()));
        Run::Stopped
    }

    fn add(&mut self, activity: Activity, cause: String) {
        if activity > self.activity {
            self.activity = activity;
            self.cause = cause.lines().next().unwrap_or_default().trim_end().chars().take(MAX_CAUSE).collect();
        }
    }
}

impl ContainerState {
    /// Returns whether the guest reports that it fulfils none of its duties.
    pub(super) fn is_idle(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.working == 0 && report.failing > 0)
    }
}

/// Returns the time that the startup probes of a pod allow, unless it has a deadline of its own.
fn startup_ms(pod: &Object) -> u64 {
    if pod.meta().annotations().contains_key(trial::DEADLINE) {
        return 0;
    }

    let number = |field: Option<i64>| field.unwrap_or(0).clamp(0, i32::MAX.into()).unsigned_abs();
    let seconds = pod.pod_spec().all_containers().map(|container| {
        let probe = container.startup_probe();
        let period = number(probe.period_seconds()).max(number(probe.timeout_seconds()));
        (number(probe.initial_delay_seconds()) + period * number(probe.failure_threshold())).min(u32::MAX.into())
    });
    seconds.sum::<u64>() * 1000
}
