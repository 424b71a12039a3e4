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
use crate::eviction::{PodUsage, Pressure, Shortage, Verdict};
use crate::group::{Group, GroupName};
pub use crate::ids::{InstanceRef, PodUid};
pub use crate::messages::{Action, Hook, Outcome, ProbeOutcome, Trap, Urgency};
use crate::record::{Interruption, PodRecord};
use crate::spec::{PodMeta, PodSpec, ProbeKind};
use crate::status::CowStr;
use crate::time::Instant;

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

impl Verdict {
    /// Converts the verdict to an input for the node, with the pods' usage measured at `as_of`. Without `usage` no pod
    /// is evicted.
    pub fn input(&self, as_of: Instant, usage: Option<Vec<PodUsage>>) -> Input {
        let shortage = match *self {
            Self::Short { signal, threshold, available, grace_seconds } => Some(Box::new(Shortage {
                threshold: signal.quantity(threshold),
                available: signal.quantity(available),
                grace_seconds: grace_seconds.filter(|_| usage.is_some()),
                as_of,
                usage: usage.unwrap_or_default(),
            })),
            Self::Over(_) => None,
        };
        Input::Pressure { resource: self.pressure(), shortage }
    }
}
