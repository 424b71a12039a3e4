//! The messages that the driver receives from the kubelet's owner and from its own tasks.

use std::sync::Arc;

use husk_core::Input;
use husk_core::eviction::EvictionConfig;
use husk_core::io::{Hook, InstanceRef, Outcome, PodUid};
use husk_core::shortage::MemoryLimit;
use husk_engine::{Container, LoadedCode, StartError};
use husk_images::ResolvedImage;
use k8s_openapi::api::core::v1::LinuxContainerUser;
use tokio::sync::oneshot;

use super::pressure;
use crate::container::instance::ExecFailure;
use crate::hooks::HookOutcome;
use crate::pod::LocalPod;
use crate::pod::sandbox::Sandbox;
use crate::pod::variables::Variables;
use crate::updates::pod_state::PodState;
use crate::volumes::VolumeHistory;

/// A request from the kubelet's owner to the driver.
pub(crate) enum Command {
    /// Create or update a pod.
    Apply(Box<LocalPod>),
    /// Update a pod, unless the node has already forgotten it.
    Update(Box<LocalPod>),
    /// Set the disruption budgets.
    SetBudgets(Vec<husk_core::disruption::BudgetAllowance>),
    /// Delete a pod.
    Delete {
        /// The pod's UID.
        pod: PodUid,
        /// Grace period in seconds. Defaults to the pod's own.
        grace_seconds: Option<i64>,
    },
    /// Pass an input to the core.
    Send(Box<Input>),
    /// Run image garbage collection.
    CollectImages,
    /// Set the eviction thresholds.
    SetEvictions(EvictionConfig),
    /// Drop the deferred records of static pods that no manifest has claimed.
    ForgetUnclaimed,
    /// Keep a record until its pod is applied.
    DeferRecord(Box<husk_core::record::PodRecord>),
    /// Reply immediately, to show that the driver is responsive.
    Ping(oneshot::Sender<()>),
    /// Reply with the states of all pods.
    ListPods(oneshot::Sender<Vec<PodState>>),
    /// Reply with the state of one pod.
    GetPod(PodUid, oneshot::Sender<Option<PodState>>),
    /// Stop, as if the command channel had closed.
    End,
}

/// The result of a task that the driver spawned.
pub(super) enum TaskResult {
    /// An input for the core.
    Input(Input),
    /// An instance's image is available.
    Image { instance: InstanceRef, found: ResolvedImage, code: LoadedCode },
    /// The result of setting up a pod's sandbox. `version` is that of the referenced ConfigMaps and Secrets when the
    /// setup began, so that a change made meanwhile is not missed.
    SetUp {
        pod: PodUid,
        attempt: u32,
        version: u64,
        result: Result<Arc<Sandbox>, (&'static str, String)>,
        history: VolumeHistory,
    },
    /// A setup has waited long for a volume.
    SetUpDelayed(PodUid),
    /// A setup has ended after the teardown of its pod.
    SetUpLate(PodUid),
    /// A volume of a pod has failed.
    VolumeFailed { pod: PodUid, message: String },
    /// The result of running a hook.
    Hook { instance: InstanceRef, hook: Hook, result: Result<HookOutcome, ExecFailure> },
    /// The result of creating an instance. It runs only after the core knows of it, so that a stop request can
    /// terminate it gracefully.
    Created { instance: InstanceRef, version: u64, result: Result<Created, StartError> },
    /// An instance has exited. `limit` is the one that it has exceeded, if it ran out of memory.
    Exited { instance: InstanceRef, outcome: Outcome, message: String, limit: MemoryLimit },
    /// A guest of this pod has changed its report of its duties.
    Reported(PodUid),
    /// The objects in the variables of these instances have been read again.
    VariablesRead(Vec<(InstanceRef, Variables)>),
    /// The volumes of running pods are up to date.
    Updated,
    /// A measurement of the disk.
    DiskMeasured(pressure::DiskCheck),
    /// Image garbage collection finished, with the reason and message of a warning event if it had a problem.
    Collected(Option<(&'static str, String)>),
}

/// An instance that exists, but does not run yet.
pub(super) struct Created {
    pub(super) container: Container,
    pub(super) user: LinuxContainerUser,
    pub(super) variables: Variables,
}
