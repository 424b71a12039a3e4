//! CPU scheduling: proportional shares from requests and quotas from limits (RES-02, RES-03, RES-12).
//!
//! The model is that of Linux with the kubelet's cgroups. Pods compete with pods, and containers with the other
//! containers of their pod, each in proportion to its request. A pod or container with a limit is throttled once it has
//! used its quota for the 100 ms period, even if the CPU is otherwise idle. CPU usage never causes termination.
//!
//! This module has no clock. The caller reports usage: thread time on gateways, fuel on microcontrollers.

mod order;
mod queue;
mod quota;

use crate::time::Duration;

pub use queue::{Member, Pod, RunQueue, Turn, Usage};
pub use quota::{PERIOD, QuotaStats};

/// Maximum time slice of a container while others are waiting. It is long enough to make the cost of switching
/// negligible and short enough to keep latency unnoticeable.
pub const QUANTUM: Duration = Duration::from_millis(1);

/// The CPU request and limit of a pod or container, in millicores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuShare {
    /// `requests.cpu`. Zero gives the minimum weight, which still receives all CPU time that others leave unused.
    pub request: u64,
    /// `limits.cpu`, if set.
    pub limit: Option<u64>,
}

impl CpuShare {
    /// Returns the scheduling weight that the kubelet would give the cgroup
    /// (<https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/#how-pods-with-resource-limits-are-run>):
    /// 1024 per CPU, clamped to between 2 and 262,144.
    pub fn weight(self) -> u64 {
        (self.request.saturating_mul(1024) / 1000).clamp(2, 262_144)
    }

    /// Returns the CPU time allowed in each [`PERIOD`]: at least one millisecond, as for a cgroup.
    pub fn quota(self) -> Option<Duration> {
        let millis_per_second = self.limit.filter(|limit| *limit > 0)?;
        let used = u128::from(millis_per_second) * PERIOD.as_nanos() / 1000;
        Some(Duration::from_nanos(u64::try_from(used).unwrap_or(u64::MAX)).max(Duration::from_millis(1)))
    }
}
