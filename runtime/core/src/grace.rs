//! Termination grace periods (TERM-05, PROBE-04).

use crate::runtime::StopReason;
use crate::spec::{ContainerSpec, PodSpec, ProbeKind};

/// Default of `terminationGracePeriodSeconds`.
pub const DEFAULT_GRACE_SECONDS: i64 = 30;
/// Minimum grace period of a container, so that a stop does not turn into an immediate kill.
pub const MINIMUM_CONTAINER_GRACE_SECONDS: i64 = 2;
/// Minimum grace period of a pod.
pub(crate) const MINIMUM_POD_GRACE_SECONDS: i64 = 1;

/// Returns a container's grace period in seconds, including the time for its `preStop` hook.
///
/// A deletion's grace period applies to every container. Otherwise a container stopped by its liveness or startup probe
/// uses that probe's grace period, if both the probe and the pod specify one. An override (such as an eviction's) takes
/// precedence over both.
pub fn container_grace_seconds(
    pod: &PodSpec,
    container: &ContainerSpec,
    deletion_grace_seconds: Option<i64>,
    reason: Option<StopReason>,
    override_seconds: Option<i64>,
) -> i64 {
    let from_spec = || {
        let probe = match reason {
            Some(StopReason::LivenessProbe) => container.probe(ProbeKind::Liveness),
            Some(StopReason::StartupProbe) => container.probe(ProbeKind::Startup),
            _ => None,
        };
        let pod_grace = pod.termination_grace_period_seconds?;
        Some(probe.and_then(|probe| probe.termination_grace_period_seconds).unwrap_or(pod_grace))
    };
    override_seconds.or(deletion_grace_seconds).or_else(from_spec).unwrap_or(MINIMUM_CONTAINER_GRACE_SECONDS)
}

/// Returns the seconds between the stop signal and KILL: the grace period left after hooks and waiting, but at least
/// the minimum.
pub fn stop_timeout_seconds(grace_left: i64) -> i64 {
    grace_left.max(MINIMUM_CONTAINER_GRACE_SECONDS)
}

/// The grace period of a terminating pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodGrace {
    /// Length of the grace period, in seconds from now.
    pub seconds: i64,
    /// Whether this replaces a different grace period that was in effect.
    pub shortened: bool,
}

/// Returns the grace period of a terminating pod from the current one and any shorter ones requested. It can only
/// shrink.
pub fn pod_grace(current: Option<i64>, deletion: Option<i64>, requested: Option<i64>, spec: Option<i64>) -> PodGrace {
    // As upstream, zero means that no grace period is in effect.
    let in_force = current.unwrap_or(0);
    let (mut seconds, mut is_overridden) = (in_force, in_force != 0);
    for asked in [deletion, requested].into_iter().flatten() {
        seconds = if seconds == 0 { asked } else { seconds.min(asked) };
        is_overridden = true;
    }
    if !is_overridden {
        seconds = spec.unwrap_or(0);
    }
    let seconds = seconds.max(MINIMUM_POD_GRACE_SECONDS);
    PodGrace { seconds, shortened: in_force != 0 && in_force != seconds }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{Handler, Probe};

    fn pod(grace: Option<i64>) -> PodSpec {
        PodSpec { termination_grace_period_seconds: grace, ..PodSpec::default() }
    }

    fn container(liveness_grace: Option<i64>) -> ContainerSpec {
        let probe = Probe {
            handler: Handler::Exec,
            initial_delay_seconds: 0,
            period_seconds: 10,
            timeout_seconds: 1,
            success_threshold: 1,
            failure_threshold: 3,
            termination_grace_period_seconds: liveness_grace,
        };
        ContainerSpec { liveness_probe: Some(probe), ..ContainerSpec::default() }
    }

    #[test]
    fn probe_grace_applies_only_to_its_own_kill() {
        let (pod, container) = (pod(Some(30)), container(Some(5)));
        let grace = |reason| container_grace_seconds(&pod, &container, None, reason, None);
        assert_eq!(grace(Some(StopReason::LivenessProbe)), 5);
        assert_eq!(grace(Some(StopReason::StartupProbe)), 30);
        assert_eq!(grace(None), 30);
    }

    #[test]
    fn override_beats_deletion_which_beats_probe() {
        let (pod, container, reason) = (pod(Some(30)), container(Some(5)), Some(StopReason::LivenessProbe));
        assert_eq!(container_grace_seconds(&pod, &container, Some(60), reason, None), 60);
        assert_eq!(container_grace_seconds(&pod, &container, Some(60), reason, Some(7)), 7);
    }

    #[test]
    fn pod_grace_never_grows() {
        let first = pod_grace(None, Some(30), None, Some(60));
        assert_eq!(first, PodGrace { seconds: 30, shortened: false });
        assert_eq!(pod_grace(Some(30), Some(45), None, Some(60)), PodGrace { seconds: 30, shortened: false });
        assert_eq!(pod_grace(Some(30), Some(5), None, Some(60)), PodGrace { seconds: 5, shortened: true });
        assert_eq!(pod_grace(Some(30), Some(30), Some(0), None).seconds, 1, "at least a second");
    }
}
