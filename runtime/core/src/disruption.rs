//! Reasons of the `DisruptionTarget` condition, which marks a pod that is terminated externally (COND-06).

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::selector::Selector;

/// The number of disruptions that a PodDisruptionBudget currently allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BudgetAllowance {
    /// `metadata.namespace`.
    pub namespace: String,
    /// `spec.selector`.
    pub selector: Selector,
    /// `status.disruptionsAllowed`.
    pub disruptions_allowed: i64,
}

/// Reason of the condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Disruption {
    /// The pod is preempted by a pod with higher priority.
    PreemptionByScheduler,
    /// The pod does not tolerate a `NoExecute` taint of the node.
    DeletionByTaintManager,
    /// The pod is evicted through the Eviction API.
    EvictionByEvictionApi,
    /// The pod is orphaned and is garbage-collected.
    DeletionByPodGc,
    /// The node is reclaiming resources or shutting down.
    TerminationByKubelet,
}

impl Disruption {
    /// Returns the reason as written in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::PreemptionByScheduler => "PreemptionByScheduler",
            Self::DeletionByTaintManager => "DeletionByTaintManager",
            Self::EvictionByEvictionApi => "EvictionByEvictionAPI",
            Self::DeletionByPodGc => "DeletionByPodGC",
            Self::TerminationByKubelet => "TerminationByKubelet",
        }
    }

    /// Returns the human-readable message of the condition.
    pub const fn message(self) -> &'static str {
        match self {
            Self::PreemptionByScheduler => "default-scheduler: preempting to accommodate a higher priority pod",
            Self::DeletionByTaintManager => "Taint manager: deleting due to NoExecute taint",
            Self::EvictionByEvictionApi => "Eviction API: evicting",
            Self::DeletionByPodGc => "PodGC: node no longer exists",
            Self::TerminationByKubelet => "Pod was terminated by the node",
        }
    }
}
