//! The observed state of a pod: the part of the Kubernetes `PodStatus` that the core owns (STATE-01, COND-01).

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::qos::QosClass;
use crate::spec::{ResourceList, Resources};
use crate::time::Instant;

/// A short identifier that is usually a constant, such as a reason or a condition type.
pub type CowStr = Cow<'static, str>;

/// `status` of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodStatus {
    /// `observedGeneration`; 0 means not set.
    pub observed_generation: i64,
    /// `phase`.
    pub phase: Phase,
    /// `conditions`, in order.
    pub conditions: Vec<Condition>,
    /// `message`.
    pub message: String,
    /// `reason`, such as `Evicted` or `DeadlineExceeded`.
    pub reason: CowStr,
    /// `podIPs`; the first is `podIP`.
    pub pod_ips: Vec<String>,
    /// `startTime`: when the node admitted the pod.
    pub start_time: Option<Instant>,
    /// `initContainerStatuses`, in spec order (INIT-05).
    pub init_container_statuses: Vec<ContainerStatus>,
    /// `containerStatuses`, sorted by name as upstream does.
    pub container_statuses: Vec<ContainerStatus>,
    /// `ephemeralContainerStatuses`.
    pub ephemeral_container_statuses: Vec<ContainerStatus>,
    /// `qosClass`, as it was when the pod was created (RES-07).
    pub qos_class: Option<QosClass>,
}

/// `phase` (PHASE-01).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// The pod is accepted, but not all containers have been created.
    #[default]
    Pending,
    /// All containers have been created, and at least one is running or will restart.
    Running,
    /// All app containers exited with code 0 and none will restart.
    Succeeded,
    /// All app containers exited, at least one failed, and none will restart.
    Failed,
    /// The state of the pod cannot be determined.
    Unknown,
}

impl Phase {
    /// Returns true for Succeeded and Failed, which are final (PHASE-08).
    pub const fn is_terminal(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }

    /// Returns the phase as written in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Running => "Running",
            Self::Succeeded => "Succeeded",
            Self::Failed => "Failed",
            Self::Unknown => "Unknown",
        }
    }
}

/// One of `status.conditions`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// `type`, such as `Ready`.
    pub kind: CowStr,
    /// `status`.
    pub status: ConditionStatus,
    /// `reason`.
    pub reason: CowStr,
    /// `message`.
    pub message: String,
    /// `lastTransitionTime`: when `status` last changed (COND-02).
    pub last_transition_time: Option<Instant>,
    /// `observedGeneration`; 0 means not set.
    pub observed_generation: i64,
}

/// `status` of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConditionStatus {
    /// `True`.
    True,
    /// `False`.
    False,
    /// `Unknown`.
    Unknown,
}

impl From<bool> for ConditionStatus {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

/// Status of one container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerStatus {
    /// `name`.
    pub name: String,
    /// `state`.
    pub state: ContainerState,
    /// `lastState` (only `terminated` is ever used) (STATE-04).
    pub last_state: Option<Terminated>,
    /// `ready`.
    pub ready: bool,
    /// `started`: running, and its startup probe (if any) succeeded.
    pub started: bool,
    /// `restartCount`.
    pub restart_count: u32,
    /// `image`.
    pub image: String,
    /// `imageID`.
    pub image_id: String,
    /// `containerID`.
    pub container_id: String,
    /// `resources`: the resources applied to the running container (RES-11).
    pub resources: Option<Resources>,
    /// `allocatedResources`: the requests that the node has granted.
    pub allocated_resources: ResourceList,
}

/// `state` of a container: exactly one of three (STATE-01).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerState {
    /// Waiting to be started or restarted.
    Waiting {
        /// Reason, such as `CrashLoopBackOff` (STATE-02).
        reason: CowStr,
        /// Human-readable message.
        message: String,
    },
    /// Running.
    Running {
        /// When it started.
        started_at: Instant,
    },
    /// Terminated.
    Terminated(Terminated),
}

impl Default for ContainerState {
    fn default() -> Self {
        Self::Waiting { reason: CowStr::Borrowed(""), message: String::new() }
    }
}

/// The details of a container's termination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terminated {
    /// `exitCode` (STATE-07).
    pub exit_code: i32,
    /// `signal`, 0 if none.
    pub signal: i32,
    /// Reason, such as `Completed`, `Error` or `OOMKilled` (STATE-03).
    pub reason: CowStr,
    /// Termination message.
    pub message: String,
    /// When it started.
    pub started_at: Option<Instant>,
    /// When it exited.
    pub finished_at: Option<Instant>,
    /// `containerID`.
    pub container_id: String,
}

impl Terminated {
    /// Returns true if the container finished its work. One that the node interrupted may also exit with 0.
    pub(crate) fn is_success(&self) -> bool {
        self.exit_code == 0 && self.reason != crate::reasons::TERMINATED
    }
}
