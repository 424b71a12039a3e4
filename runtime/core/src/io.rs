//! The inputs that the core receives and the actions that it returns.
//!
//! Every action for an instance carries the instance's attempt number, and the input that answers it repeats the
//! number. An input with any other attempt number is stale and is ignored.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::admission::NodeState;
use crate::disruption::Disruption;
use crate::event::Event;
use crate::eviction::{Pressure, Shortage};
use crate::group::{Group, GroupName};
use crate::record::{Interruption, PodRecord};
use crate::spec::{PodMeta, PodSpec, ProbeKind, Resources};
use crate::status::CowStr;

/// The `metadata.uid` of a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct PodUid(pub alloc::sync::Arc<str>);

impl core::fmt::Display for PodUid {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for PodUid {
    fn from(uid: &str) -> Self {
        Self(uid.into())
    }
}

/// One instance of a container: pod, container name and attempt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceRef {
    /// The pod.
    pub pod: PodUid,
    /// Name of the container.
    pub container: alloc::sync::Arc<str>,
    /// Zero for the first instance of this container in this pod, incremented for each later one.
    pub attempt: u32,
}

/// An event that the driver reports to the core.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A pod was created or its spec changed. The pod must be valid, and a known `meta.uid` means an update. An update
    /// that renames the pod or changes the container names (except to add ephemeral containers) is ignored.
    Applied {
        /// Identity of the pod.
        meta: PodMeta,
        /// Desired state of the pod.
        spec: Box<PodSpec>,
    },
    /// Restores a pod from its record. Ignored if the pod is already known.
    ///
    /// The driver submits records before any other input, in the order of [`PodRecord::accepted`], with times that
    /// continue from [`PodRecord::saved_at`]. Admitted pods stay admitted without another check. Pending pods are
    /// evaluated once [`Input::NodeChanged`] reports the node's resources.
    Restored {
        /// The persisted record.
        record: Box<PodRecord>,
        /// The kind of interruption since the record was saved.
        after: Interruption,
    },
    /// Deletion of the pod was requested (TERM-01, TERM-05).
    DeleteRequested {
        /// The pod.
        pod: PodUid,
        /// Requested grace period in seconds, or `None` for the pod's own. 0 is a forced deletion (TERM-06).
        grace_seconds: Option<i64>,
    },
    /// The pod's address, volumes and peripherals are set up.
    SandboxReady {
        /// The pod.
        pod: PodUid,
        /// The attempt number from the action.
        attempt: u32,
        /// `podIPs`.
        ips: Vec<String>,
    },
    /// The sandbox could not be set up. The core retries.
    SandboxFailed {
        /// The pod.
        pod: PodUid,
        /// The attempt number from the action.
        attempt: u32,
        /// Event reason, such as `FailedCreatePodSandBox` or `FailedMount`.
        reason: CowStr,
        /// Human-readable message.
        message: String,
    },
    /// An object that the pod references has changed. Failed sandbox setup or container configuration is retried
    /// immediately.
    TryAgain {
        /// The pod.
        pod: PodUid,
    },
    /// A pull has started, because the image is absent or may be outdated. The response to [`Action::PullImage`]
    /// follows.
    ImagePulling {
        /// The instance that needs the image.
        instance: InstanceRef,
    },
    /// Response to [`Action::PullImage`]: the image is available.
    ImageReady {
        /// The instance that needs the image.
        instance: InstanceRef,
        /// Digest of the image (`imageID`).
        image_id: String,
        /// Size of the pulled image in bytes (zero if unknown), or `None` if the image was already present.
        pulled: Option<u64>,
    },
    /// Response to [`Action::PullImage`]: the image is unavailable.
    ImageFailed {
        /// The instance that needs the image.
        instance: InstanceRef,
        /// `ErrImagePull`, `InvalidImageName`, `ErrImageNeverPull`, `ImageInspectError` or `ImageRefused`.
        reason: CowStr,
        /// Human-readable message.
        message: String,
    },
    /// Response to [`Action::Start`]: the guest's first instruction is about to run.
    Started {
        /// The instance.
        instance: InstanceRef,
        /// `containerID`.
        id: String,
    },
    /// Response to [`Action::Start`]: the instance could not be started.
    StartFailed {
        /// The instance.
        instance: InstanceRef,
        /// `CreateContainerConfigError`, `CreateContainerError` or `RunContainerError`.
        reason: CowStr,
        /// Human-readable message.
        message: String,
    },
    /// A started instance exited, by itself or after [`Action::Signal`] or [`Action::Kill`].
    Exited {
        /// The instance.
        instance: InstanceRef,
        /// How the instance exited.
        outcome: Outcome,
        /// Termination message, already truncated (STATE-06).
        message: String,
    },
    /// Response to [`Action::RunProbe`].
    ProbeResult {
        /// The instance.
        instance: InstanceRef,
        /// The kind of probe.
        kind: ProbeKind,
        /// The run number from the action.
        run: u32,
        /// The result of the probe.
        result: ProbeOutcome,
        /// The probe's output, for the event.
        message: String,
    },
    /// Response to [`Action::RunHook`].
    HookDone {
        /// The instance.
        instance: InstanceRef,
        /// The hook that ran.
        hook: Hook,
        /// The error message if the hook failed.
        result: Result<(), String>,
    },
    /// An event about an instance, which has no other effect. Its type is Warning, except for the reason
    /// [`COMPILING`](crate::reasons::COMPILING).
    Remark {
        /// The instance.
        instance: InstanceRef,
        /// Event reason.
        reason: CowStr,
        /// Human-readable message.
        message: String,
    },
    /// A client set a custom condition (COND-05).
    ConditionSet {
        /// The pod.
        pod: PodUid,
        /// The condition; its transition time is ignored.
        condition: crate::status::Condition,
    },
    /// Response to [`Action::Teardown`]: all resources of the pod are removed.
    TornDown {
        /// The pod.
        pod: PodUid,
        /// The attempt number from the action.
        attempt: u32,
    },
    /// Response to [`Action::UpdateResources`]: the resources were applied.
    ResourcesUpdated {
        /// The instance.
        instance: InstanceRef,
        /// The revision from the action.
        revision: u32,
    },
    /// Response to [`Action::UpdateResources`]: the resources could not be applied. The core retries.
    ResourcesFailed {
        /// The instance.
        instance: InstanceRef,
        /// The revision from the action.
        revision: u32,
        /// Human-readable message.
        message: String,
    },
    /// The pod is deleted because of a disruption (DISR-04, COND-06).
    Evict {
        /// The pod.
        pod: PodUid,
        /// The cause of the disruption.
        disruption: Disruption,
        /// Requested grace period in seconds, or `None` for the pod's own.
        grace_seconds: Option<i64>,
    },
    /// The pod exceeded a limit, such as a volume's size limit. It is evicted, which does not count as a disruption
    /// (RES-06).
    LimitExceeded {
        /// The pod.
        pod: PodUid,
        /// Human-readable message, with the amounts.
        message: String,
    },
    /// The node's resources or scheduling attributes changed.
    NodeChanged {
        /// The new state.
        state: Box<NodeState>,
    },
    /// A resource is under pressure, or its pressure has ended (RES-09).
    Pressure {
        /// The resource.
        resource: Pressure,
        /// The observed shortage, or `None` once the pressure has ended.
        shortage: Option<Box<Shortage>>,
    },
    /// The node is shutting down. Pods stop in order of priority, critical pods last (TERM-10).
    Shutdown {
        /// `shutdownGracePeriod`. Above zero, pods fail with reason `Terminated` within this time. With zero, only
        /// their containers stop, within [`MAX_SUSPEND_DURATION`](crate::node::MAX_SUSPEND_DURATION), and the pods
        /// resume from their records.
        grace: Duration,
        /// `shutdownGracePeriodCriticalPods`: the part of `grace` that is reserved for critical pods.
        critical: Duration,
    },
    /// A group of pods or of groups was created or changed (META-11).
    GroupApplied {
        /// The group.
        group: Group,
    },
    /// A group was deleted. Its admitted pods stay admitted.
    GroupRemoved {
        /// The name of the group.
        name: GroupName,
    },
}

impl Input {
    /// Returns the uid of the pod that the input is about, or `None` if it is about the node.
    pub fn pod(&self) -> Option<PodUid> {
        let pod = match self {
            Self::NodeChanged { .. }
            | Self::Pressure { .. }
            | Self::Shutdown { .. }
            | Self::GroupApplied { .. }
            | Self::GroupRemoved { .. } => return None,
            Self::Applied { meta, .. } => PodUid::from(meta.uid.as_str()),
            Self::Restored { record, .. } => record.uid().clone(),
            Self::DeleteRequested { pod, .. }
            | Self::SandboxReady { pod, .. }
            | Self::SandboxFailed { pod, .. }
            | Self::ConditionSet { pod, .. }
            | Self::Evict { pod, .. }
            | Self::LimitExceeded { pod, .. }
            | Self::TryAgain { pod }
            | Self::TornDown { pod, .. } => pod.clone(),
            Self::ImagePulling { instance }
            | Self::ImageReady { instance, .. }
            | Self::ImageFailed { instance, .. }
            | Self::Started { instance, .. }
            | Self::StartFailed { instance, .. }
            | Self::Exited { instance, .. }
            | Self::ProbeResult { instance, .. }
            | Self::ResourcesUpdated { instance, .. }
            | Self::ResourcesFailed { instance, .. }
            | Self::Remark { instance, .. }
            | Self::HookDone { instance, .. } => instance.pod.clone(),
        };
        Some(pod)
    }
}

/// How an instance exited (STATE-07).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Outcome {
    /// The guest exited with this code.
    Code(i32),
    /// The guest trapped.
    Trap(Trap),
    /// The guest was terminated by this signal number: KILL, or a signal for which it had no handler.
    Signal(i32),
}

impl Outcome {
    /// Returns the exit code as a POSIX shell would report it.
    pub const fn exit_code(self) -> i32 {
        match self {
            Self::Code(code) => code,
            Self::Trap(Trap::Unreachable) => 134,
            Self::Trap(Trap::Arithmetic) => 136,
            Self::Trap(Trap::Fault) => 139,
            Self::Trap(Trap::OutOfMemory) => 137,
            Self::Trap(Trap::OutOfFuel) => 152,
            Self::Signal(signal) => 128 + signal,
        }
    }

    /// Returns the `reason` of the terminated state (STATE-03).
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Trap(Trap::OutOfMemory) => "OOMKilled",
            Self::Code(0) => "Completed",
            _ => "Error",
        }
    }

    /// Returns the terminating signal, or 0 if there was none.
    pub const fn signal(self) -> i32 {
        match self {
            Self::Signal(signal) => signal,
            _ => 0,
        }
    }
}

/// Why a guest trapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Trap {
    /// `unreachable` or abort: 134.
    Unreachable,
    /// Integer overflow, division by zero, bad conversion: 136.
    Arithmetic,
    /// Memory, table or stack fault: 139.
    Fault,
    /// The memory limit was exceeded: 137, `OOMKilled`.
    OutOfMemory,
    /// The fuel budget is exhausted: 152.
    OutOfFuel,
}

/// The result of one probe run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum ProbeOutcome {
    /// The probe succeeded.
    Success,
    /// The probe succeeded with a warning (event `ProbeWarning`).
    Warning,
    /// The probe failed.
    Failure,
    /// The result is unknown, which counts as a failure.
    Unknown,
    /// The probe could not be run. It is tried up to three times, then the result is discarded.
    Error,
}

/// The two container lifecycle hooks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum Hook {
    /// After start (HOOK-01).
    PostStart,
    /// Before TERM (HOOK-02).
    PreStop,
}

/// An operation for the driver to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Set up the pod's address, volumes and peripherals. Respond with [`Input::SandboxReady`] or
    /// [`Input::SandboxFailed`].
    SetUp {
        /// The pod.
        pod: PodUid,
        /// The attempt number to repeat in the response.
        attempt: u32,
    },
    /// Ensure that the image is present. Respond with [`Input::ImageReady`] or [`Input::ImageFailed`].
    PullImage {
        /// The instance that needs the image.
        instance: InstanceRef,
    },
    /// Create and start the instance. Respond with [`Input::Started`] (later [`Input::Exited`]) or
    /// [`Input::StartFailed`].
    Start {
        /// The instance.
        instance: InstanceRef,
    },
    /// Deliver the stop signal. It terminates a guest that has no handler.
    Signal {
        /// The instance.
        instance: InstanceRef,
        /// Name of the signal, such as `SIGTERM`.
        signal: CowStr,
    },
    /// Kill the instance immediately, even if its start has not been confirmed yet.
    Kill {
        /// The instance.
        instance: InstanceRef,
    },
    /// Run a probe once. Respond with [`Input::ProbeResult`].
    RunProbe {
        /// The instance.
        instance: InstanceRef,
        /// The kind of probe.
        kind: ProbeKind,
        /// The run number to repeat in the response.
        run: u32,
        /// Timeout after which the probe counts as failed.
        timeout: Duration,
    },
    /// Run a hook other than `sleep`. Respond with [`Input::HookDone`].
    RunHook {
        /// The instance.
        instance: InstanceRef,
        /// The hook to run.
        hook: Hook,
    },
    /// Cancel a running hook whose result is no longer needed.
    CancelHook {
        /// The instance.
        instance: InstanceRef,
        /// The hook to cancel.
        hook: Hook,
    },
    /// Resize a running instance without a restart (RES-11). Respond with [`Input::ResourcesUpdated`] or
    /// [`Input::ResourcesFailed`]. An instance starts with the resources that [`crate::Node::allocated`] returns.
    UpdateResources {
        /// The instance.
        instance: InstanceRef,
        /// The revision to repeat in the response.
        revision: u32,
        /// The new resources.
        resources: Resources,
    },
    /// Remove the pod's remaining volumes, address and logs. Respond with [`Input::TornDown`].
    Teardown {
        /// The pod.
        pod: PodUid,
        /// The attempt number to repeat in the response.
        attempt: u32,
    },
    /// The pod's status changed; read it with `Node::status`.
    StatusChanged {
        /// The pod.
        pod: PodUid,
    },
    /// Remove the pod object: its deletion is complete.
    Gone {
        /// The pod.
        pod: PodUid,
    },
    /// The pod's persistent state changed: persist `Node::record`. One write covers any number of these actions.
    Persist {
        /// The pod.
        pod: PodUid,
        /// How soon the record must be written.
        urgency: Urgency,
    },
    /// The pod is fully removed: delete its persisted record.
    Forget {
        /// The pod.
        pod: PodUid,
    },
    /// Publish this event (NODE-02).
    Record {
        /// The event.
        event: Event,
    },
}

/// How soon a pod's record must be written to disk. The more urgent variant sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// State that must not be lost or acted on twice: restarts, exits, completed init containers and external requests.
    Soon,
    /// State that can be rediscovered if lost: readiness and its transition time. It can change with every probe, and
    /// every write wears the flash.
    Calm,
}

impl Action {
    /// Returns the pod that the action is about.
    pub fn pod(&self) -> &PodUid {
        match self {
            Self::SetUp { pod, .. }
            | Self::Teardown { pod, .. }
            | Self::StatusChanged { pod }
            | Self::Gone { pod }
            | Self::Persist { pod, .. }
            | Self::Forget { pod } => pod,
            Self::PullImage { instance }
            | Self::Start { instance }
            | Self::Signal { instance, .. }
            | Self::Kill { instance }
            | Self::RunProbe { instance, .. }
            | Self::RunHook { instance, .. }
            | Self::CancelHook { instance, .. }
            | Self::UpdateResources { instance, .. } => &instance.pod,
            Self::Record { event } => &event.pod,
        }
    }
}
