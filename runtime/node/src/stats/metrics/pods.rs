//! Pod metrics, derived from the node's updates.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use husk_core::Instant;
use husk_core::event::Event;
use husk_core::eviction::Signal;
use husk_core::io::{InstanceRef, PodUid, ProbeOutcome};
use husk_core::spec::ProbeKind;
use husk_core::status::{ContainerState, ContainerStatus, Phase, PodStatus};
use husk_util::SmallMap;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

use super::restarts::Restarts;
use crate::updates::NodeUpdate;

/// Buckets for pod start durations, in seconds: upstream's, plus smaller ones for Wasm modules.
const START_TIMES: [f64; 29] = [
    0.005, 0.02, 0.1, 0.25, 0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 20.0, 30.0, 45.0, 60.0, 120.0, 180.0, 240.0,
    300.0, 360.0, 480.0, 600.0, 900.0, 1200.0, 1800.0, 2700.0, 3600.0,
];
/// Buckets for probe durations, in seconds: the default of the Prometheus client libraries.
const PROBE_TIMES: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// The waiting reasons that mean that a container could not be started.
const START_ERRORS: [&str; 8] = [
    "CreateContainerConfigError",
    "CreateContainerError",
    "RunContainerError",
    "StartError",
    "ErrImagePull",
    "ErrImageNeverPull",
    "InvalidImageName",
    "PostStartHookError",
];

/// Values of a probe's `result` label.
const SUCCESSFUL: &str = "successful";
const FAILED: &str = "failed";
const UNKNOWN: &str = "unknown";

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct NodeLabels {
    node: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct StateLabels {
    container_state: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct SignalLabels {
    eviction_signal: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct KindLabels {
    container_type: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ErrorLabels {
    container_type: &'static str,
    code: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct ContainerLabels {
    pub(super) container: String,
    pub(super) pod: String,
    pub(super) namespace: String,
}

/// Labels of the probe duration, which upstream reports without the pod's UID.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ProbeLabels {
    probe_type: &'static str,
    container: String,
    pod: String,
    namespace: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ResultLabels {
    probe_type: &'static str,
    result: &'static str,
    container: String,
    pod: String,
    namespace: String,
    pod_uid: String,
}

/// All pod metrics.
pub(super) struct Pods {
    epoch: SystemTime,
    known: HashMap<PodUid, TrackedPod>,
    running_pods: Gauge,
    running_containers: Family<StateLabels, Gauge>,
    started_pods: Counter,
    started_pods_errors: Counter,
    started_pods_with_users: Counter,
    started_pods_with_users_errors: Counter,
    started_containers: Family<KindLabels, Counter>,
    started_containers_errors: Family<ErrorLabels, Counter>,
    start_durations: Histogram,
    start_times: Family<ContainerLabels, Gauge<f64, AtomicU64>>,
    restarts: Restarts,
    http_fallbacks: Counter,
    /// A counter that is registered as a gauge, because upstream's name has no `_total` suffix.
    evictions: Family<SignalLabels, Gauge>,
    probes: Family<ResultLabels, Counter>,
    probe_durations: Family<ProbeLabels, Histogram, fn() -> Histogram>,
}

/// The last observed state of a pod.
#[derive(Default)]
struct TrackedPod {
    namespace: String,
    name: String,
    /// Whether the pod has its own user namespace.
    has_users: bool,
    /// Whether the pod has been pending in every status so far.
    is_starting: bool,
    counts: Counts,
    /// The name and waiting reason of each container that could not be started.
    errors: Vec<(String, String)>,
    /// The start time in the series of each container that has run.
    start_times: SmallMap<String, Instant>,
    probes: Vec<ProbeLabels>,
}

/// A pod's contribution to the node's totals.
#[derive(Clone, Copy, Default)]
struct Counts {
    sandboxes: i64,
    running: i64,
    exited: i64,
}

impl Pods {
    pub(super) fn new(registry: &mut Registry, node_name: &str, epoch: SystemTime) -> Self {
        let node = Family::<NodeLabels, Gauge>::default();
        node.get_or_create(&NodeLabels { node: node_name.to_owned() }).set(1);
        add(registry, "kubelet_node_name", "The node's name. The count is always 1", node);
        // The encoder appends `_total` to the name of a counter.
        Self {
            epoch,
            known: HashMap::new(),
            running_pods: add(
                registry,
                "kubelet_running_pods",
                "Number of pods that have a running pod sandbox",
                Gauge::default(),
            ),
            running_containers: add(
                registry,
                "kubelet_running_containers",
                "Number of containers by their state",
                Family::default(),
            ),
            started_pods: add(
                registry,
                "kubelet_started_pods",
                "Cumulative number of pods started",
                Counter::default(),
            ),
            started_pods_errors: add(
                registry,
                "kubelet_started_pods_errors",
                "Cumulative number of errors when starting pods",
                Counter::default(),
            ),
            started_pods_with_users: add(
                registry,
                "kubelet_started_user_namespaced_pods",
                "Cumulative number of pods with user namespaces started",
                Counter::default(),
            ),
            started_pods_with_users_errors: add(
                registry,
                "kubelet_started_user_namespaced_pods_errors",
                "Cumulative number of errors when starting pods with user namespaces",
                Counter::default(),
            ),
            started_containers: add(
                registry,
                "kubelet_started_containers",
                "Cumulative number of containers started",
                Family::default(),
            ),
            started_containers_errors: add(
                registry,
                "kubelet_started_containers_errors",
                "Cumulative number of errors when starting containers",
                Family::default(),
            ),
            start_durations: add(
                registry,
                "kubelet_pod_start_duration_seconds",
                "Duration in seconds from seeing a pod for the first time to the pod starting to run",
                Histogram::new(START_TIMES),
            ),
            start_times: add(
                registry,
                "container_start_time_seconds",
                "Start time of the container since unix epoch in seconds",
                Family::default(),
            ),
            restarts: Restarts::new(registry),
            http_fallbacks: add(
                registry,
                "kubelet_lifecycle_handler_http_fallbacks",
                "The number of times lifecycle handlers successfully fell back to http from https",
                Counter::default(),
            ),
            evictions: add(
                registry,
                "kubelet_evictions",
                "Cumulative number of pod evictions by eviction signal",
                Family::default(),
            ),
            probes: add(
                registry,
                "prober_probe",
                "Cumulative number of a liveness, readiness or startup probe for a container by result",
                Family::default(),
            ),
            probe_durations: add(
                registry,
                "prober_probe_duration_seconds",
                "Duration in seconds for a probe response",
                Family::new_with_constructor(|| Histogram::new(PROBE_TIMES)),
            ),
        }
    }

    pub(super) fn observe(&mut self, update: &NodeUpdate) {
        match update {
            NodeUpdate::Event { event, .. } => self.count_event(event),
            NodeUpdate::Status { at, pod, status, .. } => self.observe_status(*at, pod, status),
            NodeUpdate::Forgotten { pod, .. } => self.forget(pod),
            _ => {}
        }
    }

    /// Registers a pod.
    pub(super) fn add_pod(&mut self, uid: PodUid, namespace: String, name: String, has_users: bool) {
        let new = || TrackedPod { namespace, name, has_users, is_starting: true, ..TrackedPod::default() };
        self.known.entry(uid).or_insert_with(new);
    }

    pub(super) fn probed(&mut self, instance: &InstanceRef, kind: ProbeKind, outcome: ProbeOutcome, took: Duration) {
        // Ignore results for removed pods, whose series would never be deleted.
        let Some(known) = self.known.get_mut(&instance.pod) else { return };
        let (container, probe_type) = (&*instance.container, kind.as_str());
        let matches_probe = |labels: &ProbeLabels| *labels.container == *container && labels.probe_type == probe_type;
        let index = known.probes.iter().position(matches_probe).unwrap_or_else(|| {
            known.probes.push(ProbeLabels {
                probe_type,
                container: container.to_owned(),
                pod: known.name.clone(),
                namespace: known.namespace.clone(),
            });
            known.probes.len() - 1
        });
        let labels = &known.probes[index];
        let result = match outcome {
            ProbeOutcome::Success | ProbeOutcome::Warning => SUCCESSFUL,
            ProbeOutcome::Failure => FAILED,
            ProbeOutcome::Unknown | ProbeOutcome::Error => UNKNOWN,
        };
        self.probes.get_or_create(&labels.with(result, &instance.pod)).inc();
        self.probe_durations.get_or_create(labels).observe(took.as_secs_f64());
    }

    pub(super) fn evicted(&mut self, signal: Signal) {
        self.evictions.get_or_create(&SignalLabels { eviction_signal: signal.as_str() }).inc();
    }

    fn count_event(&mut self, event: &Event) {
        match &*event.reason {
            "Started" => {
                let container_type = container_type(&event.field_path);
                self.started_containers.get_or_create(&KindLabels { container_type }).inc();
            }
            "FailedCreatePodSandBox" => {
                self.started_pods_errors.inc();
                if self.known.get(&event.pod).is_some_and(|known| known.has_users) {
                    self.started_pods_with_users_errors.inc();
                }
            }
            "LifecycleHTTPFallback" => drop(self.http_fallbacks.inc()),
            _ => {}
        }
    }

    fn observe_status(&mut self, at: Instant, uid: &PodUid, status: &PodStatus) {
        let Some(known) = self.known.get_mut(uid) else { return };
        self.restarts.observe(uid, &known.namespace, &known.name, status);
        let before = known.counts;
        let has_sandbox = !status.pod_ips.is_empty() && !status.phase.is_terminal();
        let mut counts = Counts { sandboxes: i64::from(has_sandbox), ..Counts::default() };
        if counts.sandboxes > before.sandboxes {
            self.started_pods.inc();
            if known.has_users {
                self.started_pods_with_users.inc();
            }
        }
        if status.phase == Phase::Running && known.is_starting {
            let took = status.start_time.map(|since| at.saturating_since(since)).unwrap_or_default();
            self.start_durations.observe(took.as_secs_f64());
        }
        known.is_starting &= status.phase == Phase::Pending;
        let mut errors = Vec::new();
        for (container_type, container) in containers(status) {
            match &container.state {
                ContainerState::Running { started_at } => {
                    counts.running += 1;
                    if known.start_times.get(&container.name) == Some(started_at) {
                        continue;
                    }

                    let time = (self.epoch + started_at.since_epoch()).duration_since(UNIX_EPOCH).unwrap_or_default();
                    self.start_times.get_or_create(&known.labels(&container.name)).set(time.as_secs_f64());
                    known.start_times.insert(container.name.clone(), *started_at);
                }
                ContainerState::Terminated(_) => counts.exited += 1,
                ContainerState::Waiting { reason, .. } => {
                    counts.exited += i64::from(container.last_state.is_some());
                    if START_ERRORS.contains(&&**reason) {
                        let error = (container.name.clone(), reason.to_string());
                        if !known.errors.contains(&error) {
                            let labels = ErrorLabels { container_type, code: error.1.clone() };
                            self.started_containers_errors.get_or_create(&labels).inc();
                        }
                        errors.push(error);
                    }
                }
            }
        }
        known.errors = errors;
        known.counts = counts;
        self.update_totals(before, counts);
    }

    fn forget(&mut self, pod: &PodUid) {
        let Some(known) = self.known.remove(pod) else { return };
        self.restarts.forget(pod, &known.namespace, &known.name);
        // Series without a UID label may now belong to a new pod with the same name.
        let has_successor =
            self.known.values().any(|other| other.name == known.name && other.namespace == known.namespace);
        for labels in &known.probes {
            for result in [SUCCESSFUL, FAILED, UNKNOWN] {
                self.probes.remove(&labels.with(result, pod));
            }
            if !has_successor {
                self.probe_durations.remove(labels);
            }
        }
        for container in known.start_times.keys().filter(|_| !has_successor) {
            self.start_times.remove(&known.labels(container));
        }
        self.update_totals(known.counts, Counts::default());
    }

    fn update_totals(&self, before: Counts, counts: Counts) {
        self.running_pods.inc_by(counts.sandboxes - before.sandboxes);
        for (container_state, change) in
            [("running", counts.running - before.running), ("exited", counts.exited - before.exited)]
        {
            self.running_containers.get_or_create(&StateLabels { container_state }).inc_by(change);
        }
    }
}

impl TrackedPod {
    fn labels(&self, container: &str) -> ContainerLabels {
        ContainerLabels { container: container.into(), pod: self.name.clone(), namespace: self.namespace.clone() }
    }
}

impl ProbeLabels {
    fn with(&self, result: &'static str, pod_uid: &PodUid) -> ResultLabels {
        let Self { probe_type, container, pod, namespace } = self.clone();
        ResultLabels { probe_type, result, container, pod, namespace, pod_uid: pod_uid.to_string() }
    }
}

/// Registers a metric and returns a handle to it.
fn add<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register(name, help, metric.clone());
    metric
}

/// Returns all container statuses, each with upstream's `container_type` label.
fn containers(status: &PodStatus) -> impl Iterator<Item = (&'static str, &ContainerStatus)> {
    let init = status.init_container_statuses.iter().map(|container| ("init_container", container));
    let apps = status.container_statuses.iter().map(|container| ("container", container));
    let ephemeral = status.ephemeral_container_statuses.iter().map(|container| ("ephemeral_container", container));
    init.chain(apps).chain(ephemeral)
}

/// Returns the `container_type` label for an event's field path.
fn container_type(field_path: &str) -> &'static str {
    match field_path.split('{').next() {
        Some("spec.initContainers") => "init_container",
        Some("spec.ephemeralContainers") => "ephemeral_container",
        _ => "container",
    }
}
