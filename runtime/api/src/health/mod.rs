//! Reads the state of a pod for the judge of `husk-release`, from its status and its kubelet's findings.
//!
//! Releases, trials, system updates, settings, `husk run` and `husk fleet` all learn here whether a pod works.

mod duties;
mod findings;

use std::fmt;

use husk_core::reasons;
use husk_core::spec::ProbeKind;
use husk_release::WorkReport;

pub use self::findings::{Finding, FindingKind, ObjectName};
use super::object::Object;
use crate::{trial, view};

/// Maximum number of characters of a cause.
const MAX_CAUSE: usize = 300;

/// The parts of a Pod object.
#[derive(Clone, Copy)]
pub struct Pod<'a> {
    meta: view::ObjectMeta<'a>,
    spec: view::PodSpec<'a>,
    status: view::PodStatus<'a>,
}

impl<'a> From<view::Pod<'a>> for Pod<'a> {
    fn from(pod: view::Pod<'a>) -> Self {
        Self { meta: pod.meta(), spec: pod.spec(), status: pod.status() }
    }
}

impl<'a> From<&'a Object> for Pod<'a> {
    fn from(pod: &'a Object) -> Self {
        Self { meta: pod.meta(), spec: pod.pod_spec(), status: pod.pod_status() }
    }
}

/// The state of a pod, ordered by how well it explains a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// The pod is ready.
    Ready,
    /// The pod is being set up, or downloads or compiles an image.
    #[default]
    Starting,
    /// A container runs, but the pod is not ready.
    Unready,
    /// A container has exited.
    Exited,
    /// An image is missing, or is not trusted.
    PullFailed,
    /// The pod does not fit, or its sandbox or a container cannot be created.
    Blocked,
    /// The node has rejected or evicted the pod.
    Failed,
}

/// The summary of one status.
#[derive(Default)]
pub struct Observation {
    /// The state that best explains the others.
    pub activity: Activity,
    /// The reason why the pod is not ready.
    pub cause: String,
    /// The sum of the restart counts.
    pub restarts: u64,
    /// The highest restart count.
    pub max_restarts: u64,
    /// The containers, in the order of the spec.
    pub containers: Vec<ContainerState>,
    /// Whether a running container has not passed its startup probe.
    pub is_starting_up: bool,
    /// The time by which the startup probes may postpone the deadline.
    pub startup_ms: u64,
    /// A container whose liveness probe has no result yet.
    pub unprobed: Option<String>,
    /// A probe whose latest run has failed.
    pub failing_probe: Option<FailedProbe>,
    /// Whether one such probe is a liveness probe.
    pub fails_liveness: bool,
}

/// A probe of a container.
pub struct FailedProbe {
    /// The container's name.
    pub container: String,
    kind: ProbeKind,
}

impl fmt::Display for FailedProbe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ProbeKind::Liveness => "liveness",
            ProbeKind::Readiness => "readiness",
            ProbeKind::Startup => "startup",
        };
        write!(f, "container {} fails its {kind} probe", self.container)
    }
}

/// The state of one container.
#[derive(Default)]
pub struct ContainerState {
    /// Its name.
    pub name: String,
    /// The state of its latest instance.
    pub run: Run,
    /// Its restart count.
    pub restarts: u64,
    /// The code with which the latest instance has exited, if it has.
    pub exit_code: Option<i64>,
    /// The latest report of the running instance.
    pub report: Option<WorkReport>,
    /// Whether the node adds TLS to one of its connections.
    pub uses_tls: bool,
}

/// The state of a container's instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Run {
    /// It has not started, or has exited.
    #[default]
    Stopped,
    /// It runs, but is not ready.
    Unready,
    /// It runs, and is ready.
    Ready,
    /// The init container has succeeded.
    Completed,
}

impl Activity {
    /// Returns whether the node has admitted the pod and has its images, so that it can be compared with another.
    pub fn can_run(self) -> bool {
        !matches!(self, Self::Starting | Self::PullFailed | Self::Failed)
    }
}

impl Observation {
    /// Summarises a pod. `findings` are those about it, which only its own node has.
    pub fn new(pod: Pod<'_>, findings: &[&Finding]) -> Self {
        let status = pod.status;
        let mut seen =
            Self { cause: "the pod did not start in time".into(), startup_ms: startup_ms(pod), ..Self::default() };
        findings.iter().for_each(|finding| seen.add_finding(finding));
        let has_sandbox = seen.activity != Activity::Blocked;

        for name in pod.spec.all_containers().map(|container| container.name()) {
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
            let exit_code = last_exit(container).map(|exit| exit.exit_code().unwrap_or(0));
            let mut state = ContainerState { name: name.into(), run, restarts, exit_code, ..ContainerState::default() };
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
            seen.add(Activity::Blocked, format!("{}: {}", scheduled.reason(), scheduled.message()));
        } else if trial::is_ready(status) {
            seen.activity = Activity::Ready;
        }
        seen
    }

    /// Returns whether the pod is ready, and each container does at least a part of its job.
    pub fn works(&self) -> bool {
        self.activity == Activity::Ready && !self.containers.iter().any(ContainerState::is_idle)
    }

    /// Returns whether each probe has a result, and the latest one is a success.
    pub fn has_passed_probes(&self) -> bool {
        self.unprobed.is_none() && self.failing_probe.is_none()
    }

    fn add_finding(&mut self, finding: &Finding) {
        match &finding.kind {
            FindingKind::SandboxFailed(message) => self.add(Activity::Blocked, message.clone()),
            FindingKind::Unprobed => self.unprobed = Some(finding.container.clone()),
            FindingKind::ProbeFailed(kind) => {
                self.fails_liveness |= *kind == ProbeKind::Liveness;
                self.failing_probe = Some(FailedProbe { container: finding.container.clone(), kind: *kind });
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
            _ if let Some(exit) = last_exit(container) => {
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
    pub fn is_idle(&self) -> bool {
        self.report.as_ref().is_some_and(WorkReport::is_idle)
    }
}

/// Returns the exit of a container that has not started again.
fn last_exit(container: view::ContainerStatus<'_>) -> Option<view::ContainerStateTerminated<'_>> {
    let is_backing_off = container.state().waiting().reason() == reasons::CRASH_LOOP_BACK_OFF;
    container.state().terminated().if_set().or(is_backing_off.then(|| container.last_state().terminated()))
}

/// Returns the time that the startup probes of a pod allow, unless it has a deadline of its own.
fn startup_ms(pod: Pod<'_>) -> u64 {
    if pod.meta.annotations().contains_key(trial::DEADLINE) {
        return 0;
    }

    let number = |field: Option<i64>| field.unwrap_or(0).clamp(0, i32::MAX.into()).unsigned_abs();
    let seconds = pod.spec.all_containers().map(|container| {
        let probe = container.startup_probe();
        let period = number(probe.period_seconds()).max(number(probe.timeout_seconds()));
        (number(probe.initial_delay_seconds()) + period * number(probe.failure_threshold())).min(u32::MAX.into())
    });
    seconds.sum::<u64>() * 1000
}
