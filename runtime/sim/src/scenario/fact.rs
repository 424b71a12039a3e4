//! Timed scenario events for pods and the node: the `facts` list.

use std::collections::BTreeMap;

use husk_core::disruption::Disruption;
use husk_core::duration::HumanDuration;
use husk_core::eviction::Pressure;
use husk_core::io::Outcome;
use husk_core::quantity::{Quantity, QuantityError};
use husk_core::record::Interruption;
use husk_core::spec::ResourceList;
use serde::{Deserialize, Serialize};

use super::is_default;
use super::script::TrapName;

/// An event and its time. Pods are identified by `metadata.name`; the second pod with the same name is `NAME#2`.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Fact {
    /// Time of the event, measured from the start of the simulation.
    pub at: HumanDuration,
    /// The event.
    pub what: What,
}

/// A scenario event.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum What {
    /// A client deletes a pod.
    Delete {
        /// Name of the pod.
        pod: String,
        /// Requested grace period. Defaults to the pod's.
        #[serde(default, skip_serializing_if = "is_default")]
        grace_period_seconds: Option<i64>,
    },
    /// A pod is evicted.
    Evict {
        /// Name of the pod.
        pod: String,
        /// Source of the eviction.
        by: Disruption,
        /// Requested grace period. Defaults to the pod's.
        #[serde(default, skip_serializing_if = "is_default")]
        grace_period_seconds: Option<i64>,
    },
    /// A pod exceeds a resource limit.
    LimitExceeded {
        /// Name of the pod.
        pod: String,
    },
    /// A client sets a condition of a pod.
    SetCondition {
        /// Name of the pod.
        pod: String,
        /// `type` of the condition.
        condition: String,
        /// Status of the condition.
        status: bool,
    },
    /// The spec of a pod changes.
    Update {
        /// Name of the pod.
        pod: String,
        /// The change to apply.
        change: Change,
    },
    /// A container's instance exits by itself, if it is running.
    Exit {
        /// Name of the pod.
        pod: String,
        /// Name of the container.
        container: String,
        /// Exit code.
        #[serde(default, skip_serializing_if = "is_default")]
        exit: i32,
        /// Trap that ends the instance instead of an exit code.
        #[serde(default, skip_serializing_if = "is_default")]
        trap: Option<TrapName>,
    },
    /// The node's capacity, taints or schedulability change.
    Node(NodeScript),
    /// The node comes under resource pressure.
    Pressure {
        /// The resource that is scarce.
        resource: Pressure,
        /// Maximum grace period for evicted pods.
        #[serde(default, skip_serializing_if = "is_default")]
        grace_seconds: i64,
        /// Usage of the resource by pod name, in bytes.
        #[serde(default, skip_serializing_if = "is_default")]
        usage: BTreeMap<String, i64>,
    },
    /// Resource pressure ends.
    Relief {
        /// The resource that was scarce.
        resource: Pressure,
    },
    /// The node shuts down.
    ShutDown {
        /// `shutdownGracePeriod`. With zero the containers stop and the pods are kept.
        grace: HumanDuration,
        /// The part of the grace period that is reserved for critical pods.
        critical: HumanDuration,
    },
    /// A `PodGroup` is created or updated.
    Group {
        /// Name of the group.
        name: String,
        /// Minimum number of pods that must be scheduled together.
        #[serde(default, skip_serializing_if = "is_default")]
        gang: Option<usize>,
    },
    /// A PodGroup is deleted.
    NoGroup {
        /// Name of the group.
        name: String,
    },
    /// The agent restarts.
    Restart {
        /// Whether only the agent restarts or the node reboots.
        after: Cause,
        /// Duration of the outage.
        takes: HumanDuration,
    },
    /// The node is suspended, so that time passes while nothing runs.
    Sleep {
        /// Duration of the suspension.
        takes: HumanDuration,
    },
}

/// A change of a pod's spec.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum Change {
    /// Changes a container's image.
    Image {
        /// Name of the container.
        container: String,
        /// The new image.
        image: String,
    },
    /// Changes a container's resources.
    Resources {
        /// Name of the container.
        container: String,
        /// `resources.requests`.
        #[serde(default, skip_serializing_if = "is_default")]
        requests: Amounts,
        /// `resources.limits`.
        #[serde(default, skip_serializing_if = "is_default")]
        limits: Amounts,
    },
    /// `activeDeadlineSeconds`.
    ActiveDeadline {
        /// The new value.
        seconds: i64,
    },
    /// All `schedulingGates` are removed.
    Ungate {},
    /// An ephemeral container is added.
    Debug {
        /// Name of the container.
        container: String,
    },
}

/// The node's capacity, taints and schedulability.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NodeScript {
    /// `allocatable`. Unlimited if omitted.
    #[serde(skip_serializing_if = "is_default")]
    pub allocatable: Option<Amounts>,
    /// Keys of taints of effect `NoExecute`.
    #[serde(skip_serializing_if = "is_default")]
    pub taints: Vec<String>,
    /// `spec.unschedulable`.
    #[serde(skip_serializing_if = "is_default")]
    pub cordoned: bool,
}

/// Unparsed quantities by resource name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(transparent)]
pub struct Amounts(pub BTreeMap<String, String>);

impl Amounts {
    /// Parses the quantities.
    ///
    /// # Errors
    /// Fails if a value is not a valid quantity.
    pub fn parse(&self) -> Result<ResourceList, QuantityError> {
        self.0.iter().map(|(name, amount)| Ok((name.clone(), Quantity::parse(amount)?))).collect()
    }
}

/// Cause of an agent restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Cause {
    /// The agent crashed or was upgraded.
    AgentRestart,
    /// The node lost power.
    Reboot,
}

impl From<Cause> for Interruption {
    fn from(cause: Cause) -> Self {
        match cause {
            Cause::AgentRestart => Self::AgentRestart,
            Cause::Reboot => Self::Reboot,
        }
    }
}

impl What {
    /// Returns the pod that the event concerns, if any.
    pub fn pod(&self) -> Option<&str> {
        match self {
            Self::Delete { pod, .. }
            | Self::Evict { pod, .. }
            | Self::LimitExceeded { pod }
            | Self::SetCondition { pod, .. }
            | Self::Update { pod, .. }
            | Self::Exit { pod, .. } => Some(pod),
            Self::Node(_)
            | Self::Pressure { .. }
            | Self::Relief { .. }
            | Self::ShutDown { .. }
            | Self::Group { .. }
            | Self::NoGroup { .. }
            | Self::Restart { .. }
            | Self::Sleep { .. } => None,
        }
    }

    /// Returns the existing container that the event concerns, if any.
    pub fn container(&self) -> Option<&str> {
        match self {
            Self::Exit { container, .. }
            | Self::Update { change: Change::Image { container, .. } | Change::Resources { container, .. }, .. } => {
                Some(container)
            }
            _ => None,
        }
    }
}

/// Returns the outcome for an exit code or a trap.
pub(crate) fn outcome(exit: i32, trap: Option<TrapName>) -> Outcome {
    trap.map_or(Outcome::Code(exit), |trap| Outcome::Trap(trap.into()))
}
