//! The summary of a pod on which the controllers base their decisions. It is a fraction of the size of a `Pod`.

use husk_api::view;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use crate::json::time;
use crate::plan::{Kind, Propagation, Target, Write};

/// Prefixes of the annotations that controllers read.
const KEPT_ANNOTATIONS: [&str; 2] = ["batch.kubernetes.io/", "controller.kubernetes.io/"];

/// The fields of a pod that controllers read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodInfo {
    /// Metadata without `managedFields`, and with only the annotations that controllers read.
    pub metadata: ObjectMeta,
    /// `status.phase`.
    pub phase: String,
    /// `status.reason`, such as `Evicted`.
    pub reason: String,
    /// `status.conditions`.
    pub conditions: Vec<PodCondition>,
    /// Sum of the restart counts of all containers, including init containers.
    pub restarts: i32,
    /// The containers that are terminated, init containers first.
    pub exits: Vec<ContainerExit>,
    /// Reason and message of the first container that is waiting because of an error.
    pub waiting: Option<(String, String)>,
}

/// A condition of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodCondition {
    /// `type`.
    pub kind: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// `reason`.
    pub reason: String,
    /// `message`.
    pub message: String,
    /// `lastTransitionTime`.
    pub since: Option<Timestamp>,
}

/// The termination of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerExit {
    /// Name of the container.
    pub container: String,
    /// Exit code.
    pub code: i32,
    /// Time of the exit.
    pub finished_at: Option<Timestamp>,
}

impl PodInfo {
    /// Summarises a Pod object.
    pub fn from_json(pod: &Value) -> Self {
        let pod = view::Pod::new(pod);
        Self::new(pod.meta(), pod.status())
    }

    pub(crate) fn new(meta: view::ObjectMeta<'_>, status: view::PodStatus<'_>) -> Self {
        let mut fields = Value::Null;
        for (name, value) in meta.json().entries().iter().filter(|(name, _)| *name != "managedFields") {
            fields[name] = value.to_value();
        }
        let mut metadata: ObjectMeta = husk_api::from_json(&fields).unwrap_or_default();
        if let Some(annotations) = &mut metadata.annotations {
            annotations.retain(|key, _| KEPT_ANNOTATIONS.iter().any(|prefix| key.starts_with(prefix)));
        }
        metadata.annotations.take_if(|annotations| annotations.is_empty());

        let condition = |condition: view::PodCondition<'_>| PodCondition {
            kind: condition.type_().into(),
            status: condition.status().into(),
            reason: condition.reason().into(),
            message: condition.message().into(),
            since: time(condition.last_transition_time()),
        };
        let mut pod = Self {
            metadata,
            phase: status.phase().into(),
            reason: status.reason().into(),
            conditions: status.conditions().map(condition).collect(),
            ..Self::default()
        };
        pod.conditions.shrink_to_fit();

        for container in status.init_container_statuses().chain(status.container_statuses()) {
            pod.add_container(container);
        }
        pod
    }

    fn add_container(&mut self, container: view::ContainerStatus<'_>) {
        self.restarts = self.restarts.saturating_add(number(container.restart_count()));

        let terminated = container.state().terminated();
        self.exits.extend(terminated.is_set().then(|| ContainerExit {
            container: container.name().into(),
            code: number(terminated.exit_code()),
            finished_at: time(terminated.finished_at()),
        }));

        let waiting = container.state().waiting();
        if self.waiting.is_none() && !matches!(waiting.reason(), "" | "ContainerCreating" | "PodInitializing") {
            self.waiting = Some((waiting.reason().into(), waiting.message().into()));
        }
    }

    /// Returns the name of the pod.
    pub fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    /// Returns whether the pod runs the last good version in place of its revision, which has failed a trial.
    pub(crate) fn is_restored(&self) -> bool {
        self.label(husk_api::trial::RESTORED).is_some()
    }

    /// Returns the value of a label.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.metadata.labels.as_ref()?.get(key).map(String::as_str)
    }

    /// Returns the condition of the given type.
    pub fn condition(&self, kind: &str) -> Option<&PodCondition> {
        self.conditions.iter().find(|condition| condition.kind == kind)
    }

    /// Returns whether the phase is `Succeeded` or `Failed`.
    pub fn is_finished(&self) -> bool {
        matches!(self.phase.as_str(), "Succeeded" | "Failed")
    }

    /// Returns whether the pod has a deletion timestamp.
    pub fn is_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Returns whether the pod is neither finished nor deleted.
    pub fn is_active(&self) -> bool {
        !self.is_finished() && !self.is_deleted()
    }

    /// Returns whether the pod is deleted and not finished yet.
    pub fn is_terminating(&self) -> bool {
        self.is_deleted() && !self.is_finished()
    }

    /// Returns whether the condition `Ready` is true.
    pub fn is_ready(&self) -> bool {
        self.condition("Ready").is_some_and(|ready| ready.status == "True")
    }

    /// Returns the time at which a ready pod has been ready for `min_ready_seconds`, or `None` if it is not ready.
    pub fn available_at(&self, min_ready_seconds: i32) -> Option<Timestamp> {
        let ready = self.condition("Ready").filter(|ready| ready.status == "True")?;
        if min_ready_seconds <= 0 {
            return Some(Timestamp::MIN);
        }
        ready.since?.checked_add(SignedDuration::from_secs(min_ready_seconds.into())).ok()
    }

    /// Returns the pod as the target of a write.
    pub fn target(&self) -> Target {
        Target::new(Kind::of::<Pod>(), &self.metadata)
    }

    /// Returns the write that deletes the pod.
    pub fn delete(&self) -> Write {
        Write::Delete { target: self.target(), propagation: Propagation::Background }
    }
}

fn number(value: Option<i64>) -> i32 {
    value.and_then(|number| i32::try_from(number).ok()).unwrap_or_default()
}
