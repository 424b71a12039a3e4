//! The actions of a pod, and the results that it receives. [`crate::io`] exports them.
//!
//! They are apart from [`Input`](crate::Input), which can contain a whole pod.

use core::time::Duration;

use crate::event::Event;
use crate::ids::{InstanceRef, PodUid};
use crate::spec::{ProbeKind, Resources};
use crate::status::CowStr;

/// The interruption between saving a pod's record and restoring it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// No interruption: the instances keep running, and pending actions will get their responses.
    Handover,
    /// The agent exited, in a crash or for an upgrade, and all instances with it. Volumes are unchanged.
    AgentRestart,
    /// The node lost power or rebooted. In addition, in-memory volumes are empty.
    Reboot,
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
    /// Set up the pod's address, volumes and peripherals. Respond with [`Input::SandboxReady`](crate::Input::SandboxReady) or
    /// [`Input::SandboxFailed`](crate::Input::SandboxFailed).
    SetUp {
        /// The pod.
        pod: PodUid,
        /// The attempt number to repeat in the response.
        attempt: u32,
    },
    /// Ensure that the image is present. Respond with [`Input::ImageReady`](crate::Input::ImageReady) or [`Input::ImageFailed`](crate::Input::ImageFailed).
    PullImage {
        /// The instance that needs the image.
        instance: InstanceRef,
    },
    /// Create and start the instance. Respond with [`Input::Started`](crate::Input::Started) (later [`Input::Exited`](crate::Input::Exited)) or
    /// [`Input::StartFailed`](crate::Input::StartFailed).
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
    /// Run a probe once. Respond with [`Input::ProbeResult`](crate::Input::ProbeResult).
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
    /// Run a hook other than `sleep`. Respond with [`Input::HookDone`](crate::Input::HookDone).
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
    /// Resize a running instance without a restart (RES-11). Respond with [`Input::ResourcesUpdated`](crate::Input::ResourcesUpdated) or
    /// [`Input::ResourcesFailed`](crate::Input::ResourcesFailed). An instance starts with the resources that [`crate::Node::allocated`] returns.
    UpdateResources {
        /// The instance.
        instance: InstanceRef,
        /// The revision to repeat in the response.
        revision: u32,
        /// The new resources.
        resources: Resources,
    },
    /// Remove the pod's remaining volumes, address and logs. Respond with [`Input::TornDown`](crate::Input::TornDown).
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
