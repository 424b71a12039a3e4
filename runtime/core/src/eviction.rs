//! Node-pressure eviction: thresholds and the ranking of pods (RES-09).

mod manager;
mod storage;
mod thresholds;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::{Ordering, Reverse};
use core::fmt::Write as _;

use serde::{Deserialize, Serialize};

pub use self::manager::{EvictionManager, Observation, Observations, Verdict};
pub use self::storage::StorageLimits;
pub use self::thresholds::{Amount, EvictionConfig, Signal, Threshold};
use crate::ids::PodUid;
use crate::quantity::Quantity;
use crate::spec::PodSpec;
use crate::time::Instant;

/// A resource that can come under pressure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Pressure {
    /// Memory.
    Memory,
    /// Disk space, used by container file systems, logs and `emptyDir` volumes together.
    Disk,
    /// Process ids, which pods cannot request.
    Pid,
    /// Inodes, which pods cannot request.
    Inodes,
}

impl Pressure {
    /// Returns the resource name used in messages.
    pub const fn resource(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "ephemeral-storage",
            Self::Pid => "pids",
            Self::Inodes => "inodes",
        }
    }

    /// Returns the type of the corresponding node condition.
    pub const fn condition(self) -> &'static str {
        match self {
            Self::Memory => "MemoryPressure",
            Self::Disk | Self::Inodes => "DiskPressure",
            Self::Pid => "PIDPressure",
        }
    }

    /// Returns the key of the corresponding `NoSchedule` taint.
    pub const fn taint(self) -> &'static str {
        match self {
            Self::Memory => "node.kubernetes.io/memory-pressure",
            Self::Disk | Self::Inodes => "node.kubernetes.io/disk-pressure",
            Self::Pid => "node.kubernetes.io/pid-pressure",
        }
    }
}

/// An observed resource shortage. The driver reports it repeatedly while it lasts. Each report evicts one more pod,
/// once the previously evicted pod is gone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Shortage {
    /// The amount that must remain available.
    pub threshold: Quantity,
    /// The amount that is available.
    pub available: Quantity,
    /// Maximum grace period of an evicted pod, in seconds: 0 for a hard threshold. `None` if no pod is to be evicted
    /// yet, because a soft threshold is within its grace period or other resources are reclaimed first.
    pub grace_seconds: Option<i64>,
    /// Time of the measurement.
    pub as_of: Instant,
    /// Usage of the resource per pod. It should include every admitted pod.
    pub usage: Vec<PodUsage>,
}

/// A pod's usage of the resource under pressure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PodUsage {
    /// The pod.
    pub pod: PodUid,
    /// Total usage, including volumes.
    pub total: Quantity,
    /// Usage per container, by name.
    pub containers: Vec<(String, Quantity)>,
}

/// Returns upstream's eviction message, with the threshold and the usage.
pub fn message(pressure: Pressure, shortage: &Shortage, spec: &PodSpec, usage: Option<&PodUsage>) -> String {
    let resource = pressure.resource();
    let Shortage { threshold, available, .. } = shortage;
    let mut message =
        format!("The node was low on resource: {resource}. Threshold quantity: {threshold}, available: {available}. ");
    for (name, used) in usage.into_iter().flat_map(|usage| &usage.containers) {
        let request = spec.container(name).and_then(|(_, container)| container.resources.requests.get(resource));
        let request = request.cloned().unwrap_or_default();
        if *used > request {
            let _ = write!(
                message,
                "Container {name} was using {used}, request is {request}, has larger consumption of {resource}. "
            );
        }
    }
    message
}

/// A candidate for eviction.
#[derive(Clone, Debug, PartialEq)]
pub struct Candidate<T> {
    /// The caller's identifier for the pod.
    pub pod: T,
    /// `priority`, 0 if none.
    pub priority: i32,
    /// Usage of the resource under pressure, or `None` if unknown.
    pub usage: Option<Quantity>,
    /// The pod's request for that resource.
    pub request: Quantity,
}

/// Sorts candidates into eviction order. The sort is stable.
///
/// Pods without usage metrics come first, because they may be causing the pressure. The remaining criteria are, in
/// order: usage exceeds the request, lower priority, and larger usage above the request. Process ids have no request to
/// exceed.
pub fn rank<T>(candidates: &mut [Candidate<T>], pressure: Pressure) {
    candidates.sort_by(|a, b| compare(a, b, pressure));
}

/// Ranks candidates like `rank`, and groups those of equal rank.
pub fn rank_in_groups<T>(mut candidates: Vec<Candidate<T>>, pressure: Pressure) -> Vec<Vec<Candidate<T>>> {
    rank(&mut candidates, pressure);
    let mut groups: Vec<Vec<Candidate<T>>> = Vec::new();
    for candidate in candidates {
        match groups.last_mut() {
            Some(group) if compare(&group[0], &candidate, pressure).is_eq() => group.push(candidate),
            _ => groups.push(alloc::vec![candidate]),
        }
    }
    groups
}

pub(crate) fn compare<T>(a: &Candidate<T>, b: &Candidate<T>, pressure: Pressure) -> Ordering {
    let key = |candidate: &Candidate<T>| {
        let excess = candidate.usage.as_ref().map(|usage| match pressure {
            Pressure::Memory | Pressure::Disk | Pressure::Inodes => {
                usage.checked_sub(&candidate.request).unwrap_or_default()
            }
            Pressure::Pid => usage.clone(),
        });
        let exceeds = pressure != Pressure::Pid && excess.as_ref().is_none_or(|e| !e.is_zero() && !e.is_negative());
        let unknown = pressure != Pressure::Pid && excess.is_none();
        (Reverse(unknown), Reverse(exceeds), candidate.priority, Reverse(excess.is_none()), Reverse(excess))
    };
    key(a).cmp(&key(b))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quantity::Notation;

    fn candidate(pod: &'static str, priority: i32, usage: Option<i64>, request: i64) -> Candidate<&'static str> {
        let bytes = |bytes| Quantity::new(bytes, Notation::Binary);
        Candidate { pod, priority, usage: usage.map(bytes), request: bytes(request) }
    }

    #[test]
    fn ranks_by_overuse_then_priority_then_amount() {
        let mut pods = [
            candidate("modest", -5, Some(10), 20),
            candidate("important", 100, Some(90), 10),
            candidate("glutton", 0, Some(80), 10),
            candidate("nibbler", 0, Some(30), 10),
            candidate("unknown", 1000, None, 10),
        ];
        rank(&mut pods, Pressure::Memory);
        assert_eq!(pods.map(|c| c.pod), ["unknown", "glutton", "nibbler", "important", "modest"]);
    }
}
