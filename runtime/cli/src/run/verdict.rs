//! `husk run --healthy-for`: decides whether the pods became ready, stayed healthy and stopped gracefully.
//!
//! This module has no clock. All times are measured from the start of the run.

mod pod;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use husk_api::k8s::Pod;
use husk_core::duration::HumanDuration;
use husk_core::event::Event;
use husk_core::status::PodStatus;
use husk_node::Finding;
use serde::Serialize;

use self::pod::{PodHealth, Progress};
use super::exits::{Ended, Owner};

/// Time for the pods to become ready, unless `--timeout` specifies another.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The pods were healthy for this time.
    Healthy(Duration),
    Unhealthy(Failure),
}

/// The first failure of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The pod as `namespace/name`, unless the run as a whole has failed.
    pub(super) pod: Option<String>,
    pub(super) container: Option<String>,
    pub(super) reason: Reason,
    /// The cause, as the predicate of a sentence about the container, the pod or the run.
    cause: String,
}

/// The kind of a failure. The names appear in the JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) enum Reason {
    TimedOut,
    NotReady,
    Exited,
    #[serde(rename = "OOMKilled")]
    OomKilled,
    /// The node has begun to stop a container, for example for its liveness probe.
    Stopped,
    HookFailed,
    /// The latest run of a probe has failed, or the guest reports a failing duty.
    Failing,
    /// A container did not exit within its grace period.
    Killed,
    PodFailed,
    Interrupted,
}

/// The state of a run with `--healthy-for`.
pub(super) struct HealthCheck {
    duration: Duration,
    timeout: Duration,
    /// The pods, by their index in the run.
    pods: Vec<PodHealth>,
    /// The time at which the last service became ready.
    ready_at: Option<Duration>,
    /// Whether the pods have been healthy for long enough, and only their stop remains.
    has_lasted: bool,
    failure: Option<Failure>,
}

impl HealthCheck {
    pub(super) fn new(duration: Duration, timeout: Option<Duration>) -> Self {
        let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT);
        Self { duration, timeout, pods: Vec::new(), ready_at: None, has_lasted: false, failure: None }
    }

    /// Adds the pod with the next index.
    pub(super) fn add(&mut self, name: &str, pod: &Pod, owner: Owner) {
        self.pods.push(PodHealth::new(name, pod, owner));
    }

    pub(super) fn on_event(&mut self, index: usize, event: &Event) {
        let result = self.pods[index].on_event(event);
        self.record(result);
    }

    pub(super) fn on_status(&mut self, index: usize, status: &PodStatus) {
        let result = self.pods[index].on_status(status);
        self.record(result);
    }

    pub(super) fn on_exit(&mut self, index: usize, ended: &Ended) {
        let result = self.pods[index].on_exit(ended);
        self.record(result);
    }

    /// Replaces the findings about the pods, each of which comes with its pod's index.
    pub(super) fn on_findings<'a>(&mut self, findings: impl Iterator<Item = (usize, &'a Finding)>) {
        let mut by_pod = vec![Vec::new(); self.pods.len()];
        findings.for_each(|(index, finding)| by_pod[index].push(finding));
        self.pods.iter_mut().zip(by_pod).for_each(|(pod, findings)| pod.on_findings(&findings));
    }

    /// Fails the run for a cause outside the pods, such as a signal.
    pub(super) fn interrupt(&mut self, cause: &str) {
        self.record(Err(Failure::of_run(Reason::Interrupted, cause)));
    }

    /// Advances the time. Returns the verdict so far if the pods are to be stopped.
    pub(super) fn advance(&mut self, now: Duration) -> Option<Verdict> {
        if self.failure.is_none() && !self.has_lasted {
            let result = self.check_time(now);
            self.record(result);
        }

        let healthy = self.has_lasted.then_some(Verdict::Healthy(self.duration));
        self.failure.clone().map(Verdict::Unhealthy).or(healthy)
    }

    /// Returns the verdict, once the pods are gone.
    pub(super) fn finish(mut self, now: Duration) -> Verdict {
        let verdict = self.advance(now);
        let stopped = self.pods.iter().try_for_each(PodHealth::check_stopped);

        match (verdict, stopped) {
            (Some(Verdict::Healthy(_)), Err(failure)) => Verdict::Unhealthy(failure),
            (Some(verdict), _) => verdict,
            (None, _) => Verdict::Unhealthy(Failure::of_run(Reason::Interrupted, "ended early")),
        }
    }

    fn check_time(&mut self, now: Duration) -> Result<(), Failure> {
        let find = |progress| self.pods.iter().find(|pod| pod.progress == progress);
        if let Some(pod) = find(Progress::Starting) {
            return if now < self.timeout { Ok(()) } else { Err(pod.timed_out("become ready", self.timeout)) };
        }

        let end = self.ready_at.get_or_insert(now).saturating_add(self.duration);
        if let Some(pod) = find(Progress::Completing) {
            let deadline = self.timeout.max(end);
            return if now < deadline { Ok(()) } else { Err(pod.timed_out("complete", deadline)) };
        }
        if find(Progress::Ready).is_none() {
            let cause = "has no service, because all pods have completed; omit --healthy-for for such pods";
            return Err(Failure::of_run(Reason::Exited, cause));
        }

        // A probe takes several periods to end a container or its readiness, which may be longer than the check.
        if let Some(doubt) = self.pods.iter().find_map(|pod| pod.doubt.as_ref()) {
            return if now < end.saturating_add(self.timeout) { Ok(()) } else { Err(doubt.clone()) };
        }

        self.has_lasted = now >= end;
        if self.has_lasted {
            self.pods.iter_mut().for_each(|pod| pod.progress = Progress::Stopping);
        }
        Ok(())
    }

    fn record(&mut self, result: Result<(), Failure>) {
        let Err(new) = result else { return };

        // An exit can overtake the events that explain it.
        let is_explained_by_new = |old: &Failure| {
            (&old.pod, &old.container, old.reason) == (&new.pod, &new.container, new.reason)
                && new.cause.starts_with(&old.cause)
        };
        if self.failure.as_ref().is_none_or(is_explained_by_new) {
            self.failure = Some(new);
        }
    }
}

impl Failure {
    fn of_run(reason: Reason, cause: &str) -> Self {
        Self { pod: None, container: None, reason, cause: cause.into() }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Healthy(duration) => {
                write!(f, "healthy: ready for {}, and stopped gracefully", HumanDuration(*duration))
            }
            Self::Unhealthy(Failure { pod, container, cause, .. }) => match (pod, container) {
                (Some(pod), Some(container)) => write!(f, "unhealthy: container {container} of {pod} {cause}"),
                (Some(pod), None) => write!(f, "unhealthy: pod {pod} {cause}"),
                (None, _) => write!(f, "unhealthy: the run {cause}"),
            },
        }
    }
}
