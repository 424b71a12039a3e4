//! Pod disruption budgets: the number of pods that may be evicted (DISR-01, DISR-02).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::status::CowStr;
use crate::time::{Duration, Instant};

/// An eviction that has not deleted its pod within this time is disregarded.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(120);

/// A number of pods, or a percentage of the expected pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// An absolute number.
    Count(i32),
    /// A percentage, rounded up.
    Percent(u32),
}

/// The availability that a budget requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Budget {
    /// `minAvailable`.
    MinAvailable(Share),
    /// `maxUnavailable`.
    MaxUnavailable(Share),
}

/// A pod that the budget selects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BudgetedPod {
    /// Name of the pod.
    pub name: String,
    /// The pod's controller, if it has one.
    pub owner: Option<String>,
    /// Whether the pod's Ready condition is True.
    pub ready: bool,
    /// Whether the pod is being deleted.
    pub deleting: bool,
    /// Time at which an eviction of the pod was approved, if any.
    pub evicted_at: Option<Instant>,
}

/// `status` of a budget.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BudgetStatus {
    /// `expectedPods`.
    pub expected_pods: i32,
    /// `desiredHealthy`.
    pub desired_healthy: i32,
    /// `currentHealthy`.
    pub current_healthy: i32,
    /// `disruptionsAllowed`.
    pub disruptions_allowed: i32,
    /// `disruptedPods`: pods that were evicted but still exist.
    pub disrupted_pods: BTreeMap<String, Instant>,
}

/// The reason why a budget cannot be computed. No pod may be evicted in that case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BudgetError {
    /// The value is neither a number nor a percentage.
    NotAShare(String),
    /// These controllers are unknown, so the expected number of pods cannot be determined.
    NoController(Vec<String>),
}

impl Share {
    /// Parses a value such as `30%` or `3`.
    ///
    /// # Errors
    /// Fails if the text is neither a number nor a percentage.
    pub fn parse(text: &str) -> Result<Self, BudgetError> {
        let share = match text.strip_suffix('%') {
            Some(percent) => percent.parse().map(Self::Percent),
            None => text.parse().map(Self::Count),
        };
        share.map_err(|_| BudgetError::NotAShare(text.into()))
    }

    fn resolve(self, total: i32) -> i32 {
        match self {
            Self::Count(count) => count,
            Self::Percent(percent) => {
                let hundredths = i64::from(total) * i64::from(percent);
                i32::try_from(hundredths / 100 + i64::from(hundredths % 100 != 0)).unwrap_or(i32::MAX)
            }
        }
    }
}

/// Computes the status of a budget from the pods it selects. `scale` returns a controller's desired number of replicas.
///
/// With an absolute `minAvailable`, the expected pods are the existing ones. Otherwise they are the controllers'
/// desired replicas, so pods without a controller are not expected, although they do count as healthy.
///
/// # Errors
/// Fails if the scale of a controller is needed and the controller is unknown.
pub fn budget_status(
    budget: Budget,
    pods: &[BudgetedPod],
    scale: impl Fn(&str) -> Option<i32>,
    now: Instant,
) -> Result<BudgetStatus, BudgetError> {
    let (expected_pods, desired_healthy) = match budget {
        Budget::MinAvailable(Share::Count(count)) => (i32::try_from(pods.len()).unwrap_or(i32::MAX), count),
        Budget::MinAvailable(share) => {
            let expected = expected_scale(pods, scale)?;
            (expected, share.resolve(expected))
        }
        Budget::MaxUnavailable(share) => {
            let expected = expected_scale(pods, scale)?;
            (expected, (expected - share.resolve(expected)).max(0))
        }
    };
    let since_eviction = |pod: &BudgetedPod| pod.evicted_at.map(|at| now.saturating_since(at));
    let being_evicted =
        |pod: &&BudgetedPod| !pod.deleting && since_eviction(pod).is_some_and(|since| since <= EVICTION_TIMEOUT);
    // Exactly at the timeout, the pod is still listed as disrupted but counts as healthy again.
    let is_not_disrupted = |pod: &BudgetedPod| since_eviction(pod).is_none_or(|since| since >= EVICTION_TIMEOUT);
    let healthy = pods.iter().filter(|pod| pod.ready && !pod.deleting && is_not_disrupted(pod)).count();
    let current_healthy = i32::try_from(healthy).unwrap_or(i32::MAX);
    let evicted = pods.iter().filter(being_evicted);
    Ok(BudgetStatus {
        expected_pods,
        desired_healthy,
        current_healthy,
        disruptions_allowed: if expected_pods > 0 { (current_healthy - desired_healthy).max(0) } else { 0 },
        disrupted_pods: evicted.filter_map(|pod| Some((pod.name.clone(), pod.evicted_at?))).collect(),
    })
}

/// Returns the reason of the `DisruptionAllowed` condition, which is True only for `SufficientPods`.
pub fn condition_reason(status: &Result<BudgetStatus, BudgetError>) -> CowStr {
    CowStr::Borrowed(match status {
        Ok(status) if status.disruptions_allowed > 0 => "SufficientPods",
        Ok(_) => "InsufficientPods",
        Err(_) => "SyncFailed",
    })
}

fn expected_scale(pods: &[BudgetedPod], scale: impl Fn(&str) -> Option<i32>) -> Result<i32, BudgetError> {
    let owners: BTreeSet<&str> = pods.iter().filter_map(|pod| pod.owner.as_deref()).collect();
    let (mut expected, mut unknown) = (0_i32, Vec::new());
    for owner in owners {
        match scale(owner) {
            Some(replicas) => expected = expected.saturating_add(replicas),
            None => unknown.push(owner.into()),
        }
    }
    if unknown.is_empty() { Ok(expected) } else { Err(BudgetError::NoController(unknown)) }
}

impl fmt::Display for BudgetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match self {
            Self::NotAShare(text) => format!("{text:?} is neither a number nor a percentage such as 30%"),
            Self::NoController(owners) => format!("no such controllers: {}", owners.join(", ")),
        })
    }
}

impl core::error::Error for BudgetError {}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::from_secs(1_000);

    fn pods(ready: usize) -> Vec<BudgetedPod> {
        let pod = |n| BudgetedPod {
            name: format!("p{n}"),
            owner: Some("rs".into()),
            ready: n < ready,
            ..BudgetedPod::default()
        };
        (0..3).map(pod).collect()
    }

    fn allowed(budget: Budget, pods: &[BudgetedPod]) -> i32 {
        budget_status(budget, pods, |_| Some(3), NOW).unwrap().disruptions_allowed
    }

    #[test]
    fn pods_above_budget_may_be_evicted() {
        assert_eq!(allowed(Budget::MinAvailable(Share::Count(2)), &pods(3)), 1);
        assert_eq!(allowed(Budget::MinAvailable(Share::Count(2)), &pods(2)), 0);
        assert_eq!(allowed(Budget::MaxUnavailable(Share::Percent(34)), &pods(3)), 2, "rounded up");
    }

    #[test]
    fn evicted_pod_is_unhealthy_for_two_minutes() {
        let mut pods = pods(3);
        pods[0].evicted_at = Some(Instant::from_secs(900));
        assert_eq!(allowed(Budget::MinAvailable(Share::Count(2)), &pods), 0);
        // Exactly at the timeout the pod counts again, although it is still listed.
        pods[0].evicted_at = Some(Instant::from_secs(880));
        let status = budget_status(Budget::MinAvailable(Share::Count(2)), &pods, |_| Some(3), NOW).unwrap();
        assert_eq!((status.disruptions_allowed, status.disrupted_pods.len()), (1, 1));
        pods[0].evicted_at = Some(Instant::from_secs(800));
        assert_eq!(allowed(Budget::MinAvailable(Share::Count(2)), &pods), 1);
    }

    #[test]
    fn unknown_controller_blocks_all_evictions() {
        let status = budget_status(Budget::MaxUnavailable(Share::Count(1)), &pods(3), |_| None, NOW);
        assert_eq!(status, Err(BudgetError::NoController(alloc::vec!["rs".into()])));
        assert_eq!(condition_reason(&status), "SyncFailed");
    }
}
