//! Records a timeline for each pod of a simulation.
//!
//! A reboot sets the node's clock back. The timelines use the scenario's time, which keeps running.

use std::collections::BTreeMap;
use std::time::Duration;

use husk_core::io::PodUid;
use husk_core::status::{ContainerState, PodStatus};
use husk_core::{Action, Input, Instant, Node};
use husk_sim::play::End;
use husk_sim::scenario::Cause;
use husk_sim::{Subject, Watch};
use husk_timeline::{Interruption, Recorder, Timeline};

/// One recorder per pod.
pub(super) struct Recorders {
    pods: Vec<Recorded>,
    /// The time by which the node's clock is behind the scenario's.
    lag: Duration,
    /// The last interruption of the node.
    interruption: Option<(Instant, Interruption)>,
}

/// The history of one pod.
struct Recorded {
    uid: PodUid,
    recorder: Recorder,
    /// Whether the pod has had an input or an action since its status was recorded.
    has_changed: bool,
    interruptions: Vec<(Instant, Interruption)>,
    /// The time at which the node stopped, until the status of the restored pod has been recorded.
    stopped_at: Option<Instant>,
    /// The scenario's time of each exit, by container ID and the node's time.
    exits: BTreeMap<(String, Instant), Instant>,
}

impl Recorders {
    /// Creates one recorder for each subject, which is a pod of the simulation.
    pub(super) fn new(subjects: &[Subject]) -> Self {
        let recorded = |subject: &Subject| Recorded {
            uid: PodUid::from(subject.id.as_str()),
            recorder: Recorder::new(Instant::ZERO, &subject.meta, &subject.spec),
            interruptions: Vec::new(),
            stopped_at: None,
            has_changed: false,
            exits: BTreeMap::new(),
        };
        Self { pods: subjects.iter().map(recorded).collect(), lag: Duration::ZERO, interruption: None }
    }

    /// Converts a time of the node's clock to the scenario's.
    pub(super) fn scenario_time(&self, at: Instant) -> Instant {
        at + self.lag
    }

    /// Returns the recorded timelines.
    pub(super) fn timelines(self, end: End) -> Vec<Timeline> {
        let timeline = |Recorded { recorder, interruptions, .. }| {
            let mut timeline = match end {
                End::Over(at) => recorder.timeline(at).finished(at),
                End::Cut(at) => recorder.timeline(at).cut(at),
            };
            timeline.interruptions = interruptions;
            timeline
        };
        self.pods.into_iter().map(timeline).collect()
    }
}

impl Recorded {
    /// Returns a status whose exits have the scenario's times.
    fn with_scenario_times(&mut self, status: &PodStatus, lag: Duration) -> PodStatus {
        let stopped_at = self.stopped_at.take();
        let mut status = status.clone();

        let containers = status.init_container_statuses.iter_mut().chain(&mut status.container_statuses);
        for container in containers.chain(&mut status.ephemeral_container_statuses) {
            let exit = match &mut container.state {
                ContainerState::Terminated(exit) => Some(exit),
                _ => container.last_state.as_mut(),
            };
            if let Some(exit) = exit
                && let Some(at) = &mut exit.finished_at
            {
                *at = *self.exits.entry((exit.container_id.clone(), *at)).or_insert(stopped_at.unwrap_or(*at + lag));
            }
        }
        status
    }
}

impl Watch for Recorders {
    fn input(&mut self, now: Instant, input: &Input) {
        let subject_uid = input.pod();
        for pod in self.pods.iter_mut().filter(|pod| subject_uid.as_ref() == Some(&pod.uid)) {
            if matches!(input, Input::Restored { .. }) {
                pod.interruptions.extend(self.interruption);
                pod.stopped_at = self.interruption.map(|(at, _)| at);
            }
            pod.recorder.input(now + self.lag, input);
            pod.has_changed = true;
        }
    }

    fn action(&mut self, now: Instant, action: &Action) {
        for pod in self.pods.iter_mut().filter(|pod| *action.pod() == pod.uid) {
            pod.recorder.action(now + self.lag, action);
            pod.has_changed = true;
        }
    }

    fn settled(&mut self, now: Instant, node: &Node) {
        for pod in &mut self.pods {
            let Some(status) = node.status(&pod.uid) else { continue };
            if std::mem::take(&mut pod.has_changed) {
                let status = pod.with_scenario_times(status, self.lag);
                pod.recorder.settled(now + self.lag, &status);
            }
        }
    }

    fn interrupted(&mut self, now: Instant, cause: Cause, lag: Duration) {
        let interruption = match cause {
            Cause::AgentRestart => Interruption::AgentRestarted,
            Cause::Reboot => Interruption::NodeRebooted,
        };
        self.interruption = Some((self.scenario_time(now), interruption));
        self.lag = lag;
    }
}
