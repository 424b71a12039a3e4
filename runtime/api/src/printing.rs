//! The columns that `kubectl get pods` shows: Kubernetes' server-side table.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::age::age;
use crate::trial::{CONDITION, REVERTED};

/// Placeholder for an empty cell.
const NONE: &str = "<none>";
/// Placeholder for an unknown time.
const UNKNOWN: &str = "<unknown>";

/// One row of the table of pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodRow {
    /// `Name`.
    pub name: String,
    /// `Ready`: ready and total number of app and sidecar containers, as in `1/2`.
    pub ready: String,
    /// `Status`, as in `Init:1/2`, `CrashLoopBackOff`, `Running`.
    pub status: String,
    /// `Restarts`, as in `3 (20s ago)`.
    pub restarts: String,
    /// `Age`.
    pub age: String,
    /// `IP` (wide).
    pub ip: String,
    /// `Node` (wide).
    pub node: String,
    /// `Nominated Node` (wide).
    pub nominated_node: String,
    /// `Readiness Gates` (wide): how many are True, as in `1/2`.
    pub readiness_gates: String,
}

impl PodRow {
    /// Column names. Those after the first [`PodRow::NARROW`] appear only in wide output.
    pub const COLUMNS: [&str; 9] =
        ["Name", "Ready", "Status", "Restarts", "Age", "IP", "Node", "Nominated Node", "Readiness Gates"];

    /// Number of columns without `-o wide`.
    pub const NARROW: usize = 5;

    /// Builds the row of a pod, with ages relative to `now`.
    pub fn of(pod: &k8s::Pod, now: Timestamp) -> Self {
        let (spec, status) = (pod.spec.clone().unwrap_or_default(), pod.status.clone().unwrap_or_default());
        let or_none = |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| NONE.into());
        let containers = ContainerSummary::read(&spec, &status);
        let created = pod.metadata.creation_timestamp.as_ref();
        Self {
            name: pod.metadata.name.clone().unwrap_or_default(),
            ready: format!("{}/{}", containers.ready, containers.total),
            status: deletion_status(pod, &status).unwrap_or(&containers.status).into(),
            restarts: match containers.restarts {
                Restarts { count, last: Some(at) } if count > 0 => format!("{count} ({} ago)", age(at.0, now)),
                Restarts { count, .. } => count.to_string(),
            },
            age: created.map_or_else(|| UNKNOWN.into(), |created| age(created.0, now)),
            ip: or_none(status.pod_ips.iter().flatten().next().map(|ip| ip.ip.clone())),
            node: or_none(spec.node_name.clone()),
            nominated_node: or_none(status.nominated_node_name.clone()),
            readiness_gates: readiness_gates(&spec, &status),
        }
    }

    /// Returns the cells in the order of [`PodRow::COLUMNS`].
    pub fn cells(&self) -> [&str; 9] {
        let Self { name, ready, status, restarts, age, ip, node, nominated_node, readiness_gates } = self;
        [name, ready, status, restarts, age, ip, node, nominated_node, readiness_gates]
    }
}

/// Summary of the container statuses. The last container that sets `status` wins.
#[derive(Default)]
struct ContainerSummary {
    ready: usize,
    total: usize,
    status: String,
    restarts: Restarts,
    /// Restarts of the sidecars visited so far.
    sidecar_restarts: Restarts,
}

impl ContainerSummary {
    fn read(spec: &k8s::PodSpec, status: &k8s::PodStatus) -> Self {
        let sidecars = spec.init_containers.iter().flatten().filter(|c| is_sidecar(c)).count();
        let mut all = Self { total: spec.containers.len() + sidecars, status: pod_reason(status), ..Self::default() };
        let initializing = all.read_init(spec, status);
        if !initializing || has_true(status, "Initialized") {
            all.read_apps(status);
        }

        let is_reverted = |it: &k8s::PodCondition| it.type_ == CONDITION && it.reason.as_deref() == Some(REVERTED);
        if all.status == "Running" && status.conditions.iter().flatten().any(is_reverted) {
            // Scripts search for either word, and split the columns at spaces.
            all.status = format!("Running,{REVERTED}");
        }
        all
    }

    /// Visits the init containers up to the first unfinished one. Returns whether there is one.
    fn read_init(&mut self, spec: &k8s::PodSpec, status: &k8s::PodStatus) -> bool {
        let count = spec.init_containers.as_ref().map_or(0, Vec::len);
        let sidecars = sidecar_names(spec);
        for (index, container) in status.init_container_statuses.iter().flatten().enumerate() {
            self.restarts.count(container);
            let is_sidecar = sidecars.contains(container.name.as_str());
            if is_sidecar {
                self.sidecar_restarts.count(container);
            }
            let state = container.state.clone().unwrap_or_default();
            if state.terminated.as_ref().is_some_and(is_success) {
                continue;
            }
            if container.started == Some(true) && is_sidecar {
                self.ready += usize::from(container.ready);
                continue;
            }
            let waiting = state.waiting.and_then(|waiting| waiting.reason).unwrap_or_default();
            self.status = match state.terminated {
                Some(end) => format!("Init:{}", termination_reason(&end)),
                None if !waiting.is_empty() && waiting != "PodInitializing" => format!("Init:{waiting}"),
                None => format!("Init:{index}/{count}"),
            };
            return true;
        }
        false
    }

    /// Visits the app containers in reverse, so that the first one with a reason determines the status.
    fn read_apps(&mut self, status: &k8s::PodStatus) {
        // After initialization, only restarts of sidecars and app containers count.
        self.restarts = self.sidecar_restarts.clone();
        let (mut any_running, mut any_failed) = (false, false);
        for container in status.container_statuses.iter().flatten().rev() {
            self.restarts.count(container);
            let state = container.state.clone().unwrap_or_default();
            match (state.waiting.and_then(|w| w.reason).filter(|reason| !reason.is_empty()), state.terminated) {
                (Some(reason), _) => self.status = reason,
                (None, Some(end)) => {
                    // A completed container must not hide the failure of another.
                    let word = termination_reason(&end);
                    if word != "Completed" || !any_failed {
                        self.status = word;
                    }
                    any_failed |= !is_success(&end);
                }
                (None, None) if container.ready && state.running.is_some() => {
                    any_running = true;
                    self.ready += 1;
                }
                (None, None) => {}
            }
        }
        // The pod is not `Completed` while another container is still running.
        if self.status == "Completed" && any_running {
            self.status = if has_true(status, "Ready") { "Running" } else { "NotReady" }.into();
        }
    }
}

/// Returns whether a container finished its work. One that the node interrupted may also exit with 0.
fn is_success(end: &k8s::ContainerStateTerminated) -> bool {
    end.exit_code == 0 && end.reason.as_deref() != Some(husk_core::reasons::TERMINATED)
}

#[derive(Clone, Default)]
struct Restarts {
    count: i32,
    last: Option<Time>,
}

impl Restarts {
    fn count(&mut self, container: &k8s::ContainerStatus) {
        self.count += container.restart_count;
        let end = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
        self.last = self.last.take().max(end.and_then(|end| end.finished_at.clone()));
    }
}

/// Returns the status to display unless a container overrides it.
fn pod_reason(status: &k8s::PodStatus) -> String {
    let mut conditions = status.conditions.iter().flatten();
    if conditions.any(|c| c.type_ == "PodScheduled" && c.reason.as_deref() == Some("SchedulingGated")) {
        return "SchedulingGated".into();
    }
    let reason = status.reason.clone().filter(|reason| !reason.is_empty());
    reason.or_else(|| status.phase.clone()).unwrap_or_default()
}

fn deletion_status(pod: &k8s::Pod, status: &k8s::PodStatus) -> Option<&'static str> {
    pod.metadata.deletion_timestamp.as_ref()?;
    if status.reason.as_deref() == Some("NodeLost") {
        return Some("Unknown");
    }
    let ended = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    (!ended).then_some("Terminating")
}

fn termination_reason(end: &k8s::ContainerStateTerminated) -> String {
    match (end.reason.as_deref().unwrap_or_default(), end.signal.unwrap_or_default()) {
        ("", 0) => format!("ExitCode:{}", end.exit_code),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.into(),
    }
}

fn readiness_gates(spec: &k8s::PodSpec, status: &k8s::PodStatus) -> String {
    match spec.readiness_gates.as_deref().unwrap_or_default() {
        [] => NONE.into(),
        gates => {
            let open = gates.iter().filter(|gate| has_true(status, &gate.condition_type)).count();
            format!("{open}/{}", gates.len())
        }
    }
}

fn has_true(status: &k8s::PodStatus, condition: &str) -> bool {
    status.conditions.iter().flatten().find(|c| c.type_ == condition).is_some_and(|c| c.status == "True")
}

fn is_sidecar(container: &k8s::Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

fn sidecar_names(spec: &k8s::PodSpec) -> BTreeSet<&str> {
    let sidecars = spec.init_containers.iter().flatten().filter(|container| is_sidecar(container));
    sidecars.map(|container| container.name.as_str()).collect()
}
