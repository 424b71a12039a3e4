//! Presents an observation to the judge.

use std::time::Duration;

use husk_release::{Container, Finding, Run, STEP_TIME, Stage, judge};

use super::{Activity, ContainerState, Observation, Pod, Run as Seen};
use crate::trial;

impl Observation {
    /// Returns the states of the duties of the observed pod, which belongs to the object `subject`.
    pub fn judge(&self, pod: Pod<'_>, subject: &str) -> Vec<Finding> {
        let stage = stage(pod, self);
        let cause = match &self.failing_probe {
            Some(probe) if self.activity == Activity::Ready => probe.to_string(),
            Some(probe) if self.activity == Activity::Exited => format!("{}; {probe}", self.cause),
            _ if stage == Stage::Creating => "it is starting".into(),
            _ => self.cause.clone(),
        };

        // Ephemeral containers come last, and have no duties.
        let containers = self.containers.iter().take(pod.spec.init_containers().len() + pod.spec.containers().len());
        let containers = containers.map(|state| container(state, pod)).collect();
        let name = format!("{}/{}", pod.meta.namespace(), pod.meta.name());
        let judged = husk_release::Pod { name, uid: pod.meta.uid(), stage, cause: &cause, containers };

        let mut findings = Vec::new();
        judge(subject, &judged, &mut findings);
        findings
    }
}

fn is_service(pod: Pod<'_>) -> bool {
    matches!(pod.spec.restart_policy(), "" | "Always")
}

fn stage(pod: Pod<'_>, seen: &Observation) -> Stage {
    let has_deadline = pod.meta.annotations().contains_key(trial::DEADLINE);
    let delays = pod.spec.all_containers().filter_map(|it| it.readiness_probe().initial_delay_seconds());
    let delay = Duration::from_secs(delays.max().unwrap_or(0).unsigned_abs());

    match seen.activity {
        Activity::Failed => Stage::Failed,
        _ if pod.status.phase() == "Failed" && !is_service(pod) => Stage::Failed,
        Activity::Blocked | Activity::PullFailed => Stage::Blocked,
        Activity::Starting => Stage::Creating,
        // Some of its containers may have finished their work.
        Activity::Exited if !is_service(pod) => Stage::Unprobed,
        Activity::Exited => Stage::Unready,
        Activity::Unready if has_deadline => Stage::Unready,
        Activity::Unready if seen.is_starting_up && seen.startup_ms > 0 => {
            Stage::StartingUp(Duration::from_millis(seen.startup_ms))
        }
        Activity::Unready if pod.status.phase() == "Pending" => Stage::Initializing(STEP_TIME),
        Activity::Unready if !delay.is_zero() && !seen.containers.iter().any(ContainerState::is_idle) => {
            Stage::Initializing(delay)
        }
        Activity::Unready => Stage::Unready,
        Activity::Ready if seen.fails_liveness => Stage::Unready,
        Activity::Ready if !seen.has_passed_probes() => Stage::Unprobed,
        Activity::Ready => Stage::Ready,
    }
}

fn container<'a>(state: &'a ContainerState, pod: Pod<'_>) -> Container<'a> {
    let run = match (state.run, state.exit_code) {
        (Seen::Completed, _) => Run::Completed,
        (Seen::Ready | Seen::Unready, _) => Run::Running,
        (Seen::Stopped, Some(0)) if !is_service(pod) => Run::Completed,
        (Seen::Stopped, Some(_)) => Run::Exited,
        (Seen::Stopped, None) => Run::Waiting,
    };
    Container { name: &state.name, run, restarts: state.restarts, report: state.report.as_ref() }
}
