//! Records a timeline for each pod of a simulation.
//!
//! A reboot sets the node's clock back. The timelines use the scenario's time, which keeps running.

use std::collections::{BTreeMap, HashMap};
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
    by_uid: HashMap<PodUid, usize>,
    /// The indexes of the pods that have had an input or an action in the current step.
    changed: Vec<usize>,
    /// The time by which the node's clock is behind the scenario's.
    lag: Duration,
    /// The last interruption of the node.
    interruption: Option<(Instant, Interruption)>,
}

/// The history of one pod.
struct Recorded {
    uid: PodUid,
    recorder: Recorder,
    /// Whether the pod is in [`Recorders::changed`].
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
        let pods: Vec<_> = subjects.iter().map(recorded).collect();
        let by_uid = pods.iter().enumerate().map(|(index, pod)| (pod.uid().clone(), index)).collect();
        Self { pods, by_uid, changed: Vec::new(), lag: Duration::ZERO, interruption: None }
    }

    /// Returns the history of a pod, whose status is then recorded at the end of the step.
    fn change(&mut self, uid: &PodUid) -> Option<&mut Recorded> {
        let index = *self.by_uid.get(uid)?;
        let pod = &mut self.pods[index];
        if !std::mem::replace(&mut pod.has_changed, true) {
            self.changed.push(index);
        }
        Some(pod)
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
    /// Returns the pod's uid. Tests count the calls, to check that a step does not visit the other pods.
    fn uid(&self) -> &PodUid {
        #[cfg(test)]
        tests::VISITS.set(tests::VISITS.get() + 1);
        &self.uid
    }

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
        let now = self.scenario_time(now);
        let interruption = self.interruption;
        let Some(pod) = input.pod().and_then(|uid| self.change(&uid)) else { return };

        if matches!(input, Input::Restored { .. }) {
            pod.interruptions.extend(interruption);
            pod.stopped_at = interruption.map(|(at, _)| at);
        }
        pod.recorder.input(now, input);
    }

    fn action(&mut self, now: Instant, action: &Action) {
        let now = self.scenario_time(now);
        if let Some(pod) = self.change(action.pod()) {
            pod.recorder.action(now, action);
        }
    }

    fn settled(&mut self, now: Instant, node: &Node) {
        for index in self.changed.drain(..) {
            let pod = &mut self.pods[index];
            pod.has_changed = false;

            if let Some(status) = node.status(pod.uid()) {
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

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use husk_core::spec::{ContainerSpec, PodMeta, PodSpec};
    use husk_sim::Scenario;

    use super::*;

    thread_local! {
        /// Number of times that a pod was visited on this thread.
        pub(super) static VISITS: Cell<u64> = const { Cell::new(0) };
    }

    fn visits(pods: usize) -> u64 {
        let app = ContainerSpec { name: "app".into(), image: "app".into(), ..ContainerSpec::default() };
        let spec = PodSpec { containers: vec![app], ..PodSpec::default() };
        let pod = |number| (PodMeta { name: format!("pod-{number}"), ..PodMeta::default() }, spec.clone());
        let subjects = Subject::from_pods((0..pods).map(pod));

        VISITS.set(0);
        let mut recorders = Recorders::new(&subjects);
        husk_sim::play(&subjects, &Scenario::default(), Duration::from_secs(60), &mut recorders).expect("no violation");
        VISITS.get()
    }

    #[test]
    fn step_visits_only_its_own_pod() {
        assert_eq!(visits(100), 10 * visits(10));
    }
}
