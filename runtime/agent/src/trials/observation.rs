//! Reads the inputs of a trial from a pod's status, and from the kubelet's findings about it.

use husk_api::internal::json::items;
use husk_api::internal::{trial, view};
use husk_apiserver::internal::Object;
use husk_core::reasons;
use husk_core::spec::ProbeKind;
use husk_node::internal::{Finding, FindingKind};
use serde_json::Value;

use crate::pod_object::node_uid;

/// Maximum number of characters of a cause.
const MAX_CAUSE: usize = 300;
/// The level of a container that is unready, or fulfils none of its duties. A lower level counts the failing duties.
pub(super) const IDLE: u64 = 1 << 32;
/// The level of a container that has exited, or cannot be created.
pub(super) const DOWN: u64 = IDLE + 1;

/// The state of a pod, ordered by how well it explains a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    Ready,
    /// The pod is being set up, or downloads or compiles an image.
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

/// The measure of how well a container does its job.
pub(super) struct ContainerState {
    pub(super) name: String,
    /// The number of its failing duties, or [`IDLE`] or [`DOWN`].
    pub(super) level: u64,
    /// The level according to the guest's report alone.
    pub(super) reported: Option<u64>,
    /// The explanation, if the report shows a failure or is missing.
    pub(super) cause: Option<String>,
}

/// Returns the entries of a JSON object with the levels of containers.
pub(super) fn entries(levels: &Value) -> impl Iterator<Item = (&str, u64)> {
    levels.as_object().into_iter().flatten().map(|(name, level)| (name.as_str(), level.as_u64().unwrap_or(0)))
}

/// Returns one level of such an object. An unknown container counts as working.
pub(super) fn level(levels: &Value, name: &str) -> u64 {
    levels[name].as_u64().unwrap_or(0)
}

impl Observation {
    /// Summarises a pod. A container that has reported in the last good version of `record` must do so again.
    pub(super) fn new(pod: &Value, findings: &[Finding], record: &Value) -> Self {
        let status = view::Pod::new(pod).status();
        let mut seen = Self {
            activity: Activity::Starting,
            cause: "the pod did not start in time".into(),
            restarts: 0,
            max_restarts: 0,
            containers: Vec::new(),
            is_starting_up: false,
            startup_ms: startup_ms(pod),
            is_unprobed: false,
            failing_probe: None,
        };
        findings.iter().for_each(|finding| seen.add_finding(finding));
        let has_sandbox = seen.activity != Activity::Blocked;

        for container in status.init_container_statuses().chain(status.container_statuses()) {
            let count = container.restart_count().unwrap_or(0).unsigned_abs();
            seen.restarts = seen.restarts.saturating_add(count);
            seen.max_restarts = seen.max_restarts.max(count);

            let level = match container.ready() {
                _ if !has_sandbox => DOWN,
                Some(true) => 0,
                _ => seen.add_unready(container),
            };
            let mut state = ContainerState { name: container.name().into(), level, reported: None, cause: None };
            if container.state().running().is_set() {
                seen.is_starting_up |= container.started() == Some(false);
                state.add_report(findings, &record["good"]["reports"]);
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

    /// Summarises a pod without regard to a trial. `findings` may be about any pod.
    pub(crate) fn from_pod(pod: &Object, findings: &[Finding]) -> Self {
        let uid = node_uid(pod);
        let own = Vec::from_iter(findings.iter().filter(|finding| finding.pod == uid).cloned());
        Self::new(&pod.without_managed_fields(), &own, &Value::Null)
    }

    /// Returns whether the pod is ready, and each container does at least a part of its job.
    pub(super) fn works(&self) -> bool {
        self.activity == Activity::Ready && self.containers.iter().all(|container| container.level < IDLE)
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
            FindingKind::Report(_) | FindingKind::UsesTls => {}
        }
    }

    /// Notes why a container is not ready, and returns its level.
    fn add_unready(&mut self, container: view::ContainerStatus<'_>) -> u64 {
        let name = container.name();
        let state = container.state();
        let waiting = state.waiting();

        let activity = match waiting.reason() {
            _ if state.running().is_set() => {
                self.add(Activity::Unready, format!("container {name} is not ready"));
                return IDLE;
            }
            reason if state.terminated().is_set() || reason == reasons::CRASH_LOOP_BACK_OFF => {
                let exit = state.terminated().if_set().unwrap_or(container.last_state().terminated());
                let code = exit.exit_code().unwrap_or(0);
                let cause = format!("container {name} exited with code {code} ({}) {}", exit.reason(), exit.message());
                self.add(Activity::Exited, cause);
                return DOWN;
            }
            "" | reasons::CONTAINER_CREATING | reasons::POD_INITIALIZING | reasons::COMPILING => return IDLE,
            reasons::ERR_IMAGE_PULL
            | reasons::IMAGE_PULL_BACK_OFF
            | reasons::ERR_IMAGE_NEVER_PULL
            | reasons::SIGNATURE_VALIDATION_FAILED => Activity::PullFailed,
            _ => Activity::Blocked,
        };
        self.add(activity, format!("container {name}: {}: {}", waiting.reason(), waiting.message()));
        DOWN
    }

    fn add(&mut self, activity: Activity, cause: String) {
        if activity > self.activity {
            self.activity = activity;
            self.cause = cause.lines().next().unwrap_or_default().trim_end().chars().take(MAX_CAUSE).collect();
        }
    }
}

impl ContainerState {
    fn add_report(&mut self, findings: &[Finding], expected: &Value) {
        let name = &self.name;
        let report = findings.iter().find_map(|finding| match &finding.kind {
            FindingKind::Report(report) if finding.container == *name => Some(report),
            _ => None,
        });

        if let Some(report) = report {
            let level = if report.working == 0 && report.failing > 0 { IDLE } else { report.failing.into() };
            let total = report.working + report.failing;
            let cause = format!("container {name} reports {}/{total} working: {}", report.working, report.cause);

            self.level = self.level.max(level);
            self.reported = Some(level);
            self.cause = (level > 0).then(|| cause.trim_end_matches([':', ' ']).into());
        } else if self.level == 0 && !expected[name].is_null() {
            self.level = IDLE;
            self.cause = Some(format!("container {name} has not logged husk.dev/working, as its predecessor did"));
        }
    }
}

/// Returns the time that the startup probes of a pod allow, unless it has a deadline of its own.
fn startup_ms(pod: &Value) -> u64 {
    if view::meta(pod).annotations().contains_key(trial::DEADLINE) {
        return 0;
    }

    let containers = items(&pod["spec"]["initContainers"]).iter().chain(items(&pod["spec"]["containers"]));
    let seconds = containers.map(|container| {
        let number = |field: &str| container["startupProbe"][field].as_u64().unwrap_or(0);
        let period = number("periodSeconds").max(number("timeoutSeconds"));
        (number("initialDelaySeconds") + period * number("failureThreshold")).min(u32::MAX.into())
    });
    seconds.sum::<u64>() * 1000
}
