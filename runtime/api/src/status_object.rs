//! Conversion of the core's pod status to the API's `PodStatus`.

use std::collections::BTreeMap;

use husk_core::Instant;
use husk_core::spec::ResourceList;
use husk_core::status as core_status;
use jiff::Timestamp;
use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The wall-clock time of [`Instant::ZERO`]. The driver adds it to the core's monotonic time to obtain timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallClockEpoch(pub Timestamp);

impl WallClockEpoch {
    /// Returns the wall-clock time of an instant, truncated to whole seconds like all API times.
    pub fn time(&self, instant: Instant) -> Time {
        Time(self.timestamp(instant))
    }

    /// Returns the wall-clock time of an instant as a plain timestamp, truncated to whole seconds.
    pub fn timestamp(&self, instant: Instant) -> Timestamp {
        let exact = self.0.saturating_add(instant.since_epoch()).unwrap_or(Timestamp::MAX);
        Timestamp::from_second(exact.as_second()).unwrap_or(exact)
    }
}

/// Converts the core's pod status to the API's `PodStatus`.
pub fn status_object(status: &core_status::PodStatus, epoch: &WallClockEpoch) -> k8s::PodStatus {
    let containers = |statuses: &[core_status::ContainerStatus]| {
        let statuses: Vec<_> = statuses.iter().map(|status| container(status, epoch)).collect();
        (!statuses.is_empty()).then_some(statuses)
    };
    let pod_ips: Vec<_> = status.pod_ips.iter().map(|ip| k8s::PodIP { ip: ip.clone() }).collect();
    k8s::PodStatus {
        observed_generation: non_zero(status.observed_generation),
        phase: Some(status.phase.as_str().into()),
        conditions: Some(status.conditions.iter().map(|status| condition(status, epoch)).collect()),
        message: non_empty(&status.message),
        reason: non_empty(&status.reason),
        pod_ip: status.pod_ips.first().cloned(),
        pod_ips: (!pod_ips.is_empty()).then_some(pod_ips),
        start_time: status.start_time.map(|at| epoch.time(at)),
        init_container_statuses: containers(&status.init_container_statuses),
        container_statuses: containers(&status.container_statuses),
        ephemeral_container_statuses: containers(&status.ephemeral_container_statuses),
        qos_class: status.qos_class.map(|class| class.as_str().into()),
        ..k8s::PodStatus::default()
    }
}

fn condition(condition: &core_status::Condition, epoch: &WallClockEpoch) -> k8s::PodCondition {
    let status = match condition.status {
        core_status::ConditionStatus::True => "True",
        core_status::ConditionStatus::False => "False",
        core_status::ConditionStatus::Unknown => "Unknown",
    };
    k8s::PodCondition {
        type_: condition.kind.to_string(),
        status: status.into(),
        reason: non_empty(&condition.reason),
        message: non_empty(&condition.message),
        last_transition_time: condition.last_transition_time.map(|at| epoch.time(at)),
        observed_generation: non_zero(condition.observed_generation),
        ..k8s::PodCondition::default()
    }
}

fn container(status: &core_status::ContainerStatus, epoch: &WallClockEpoch) -> k8s::ContainerStatus {
    // Upstream's field cannot be absent, so its clients do not check for that.
    let last_state = Some(k8s::ContainerState {
        terminated: status.last_state.as_ref().map(|last| terminated(last, epoch)),
        ..k8s::ContainerState::default()
    });
    k8s::ContainerStatus {
        name: status.name.clone(),
        state: Some(state(&status.state, epoch)),
        last_state,
        ready: status.ready,
        started: Some(status.started),
        restart_count: i32::try_from(status.restart_count).unwrap_or(i32::MAX),
        image: status.image.clone(),
        image_id: status.image_id.clone(),
        container_id: non_empty(&status.container_id),
        resources: status.resources.as_ref().map(|resources| k8s::ResourceRequirements {
            requests: amounts(&resources.requests),
            limits: amounts(&resources.limits),
            ..k8s::ResourceRequirements::default()
        }),
        allocated_resources: amounts(&status.allocated_resources),
        ..k8s::ContainerStatus::default()
    }
}

fn state(state: &core_status::ContainerState, epoch: &WallClockEpoch) -> k8s::ContainerState {
    let mut object = k8s::ContainerState::default();
    match state {
        core_status::ContainerState::Waiting { reason, message } => {
            let waiting = k8s::ContainerStateWaiting { reason: non_empty(reason), message: non_empty(message) };
            object.waiting = Some(waiting);
        }
        core_status::ContainerState::Running { started_at } => {
            object.running = Some(k8s::ContainerStateRunning { started_at: Some(epoch.time(*started_at)) });
        }
        core_status::ContainerState::Terminated(ended) => object.terminated = Some(terminated(ended, epoch)),
    }
    object
}

fn terminated(ended: &core_status::Terminated, epoch: &WallClockEpoch) -> k8s::ContainerStateTerminated {
    k8s::ContainerStateTerminated {
        exit_code: ended.exit_code,
        signal: (ended.signal != 0).then_some(ended.signal),
        reason: non_empty(&ended.reason),
        message: non_empty(&ended.message),
        started_at: ended.started_at.map(|at| epoch.time(at)),
        finished_at: ended.finished_at.map(|at| epoch.time(at)),
        container_id: non_empty(&ended.container_id),
    }
}

fn amounts(list: &ResourceList) -> Option<BTreeMap<String, Quantity>> {
    let written = list.iter().map(|(name, amount)| (name.clone(), Quantity(amount.to_string())));
    (!list.is_empty()).then(|| written.collect())
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.into())
}

fn non_zero(number: i64) -> Option<i64> {
    (number != 0).then_some(number)
}
