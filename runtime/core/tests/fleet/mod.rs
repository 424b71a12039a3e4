//! A node with many idle pods and one busy pod. The cost of an event must depend only on the pod it is about, not on
//! the number of other pods.

#![allow(dead_code, reason = "each target uses only part of this module")]

pub(crate) mod large_pod;

use std::time::Duration;

use husk_core::io::{Action, Input, InstanceRef, Outcome, PodUid, ProbeOutcome};
use husk_core::quantity::Quantity;
use husk_core::spec::{ContainerSpec, Handler, PodMeta, PodSpec, Probe, ResourceList, Resources};
use husk_core::status::{Condition, ConditionStatus};
use husk_core::{Instant, Node, NodeConfig};

/// Name of the pod that the events are about.
const BUSY: &str = "busy";

/// Longer than the back-off reset time.
const LONG: Duration = Duration::from_secs(700);

/// A node whose pods all run.
pub(crate) struct Fleet {
    pub(crate) node: Node,
    pub(crate) now: Instant,
    busy: PodUid,
    app: InstanceRef,
    ready: bool,
    /// Number of probes requested so far.
    pub(crate) probes: u64,
    /// The resources of every container.
    resources: Resources,
    /// Buffer for actions. As in a real driver, they are drained before they are answered.
    actions: Vec<Action>,
}

/// An event for the busy pod.
pub(crate) struct Event {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&mut Fleet),
}

/// The events to measure. Each leaves the node in its previous state, so that it can be repeated.
pub(crate) const EVENTS: [Event; 6] = [
    Event { name: "wake-up, probe, success", run: Fleet::probe },
    Event { name: "probe fails once, then succeeds", run: Fleet::probe_fails_once },
    Event { name: "exit and restart", run: Fleet::restart },
    Event { name: "apply, run, delete", run: Fleet::create_and_delete },
    Event { name: "condition set, status changes", run: Fleet::change_status },
    Event { name: "record to bytes", run: Fleet::persist },
];

impl Fleet {
    /// Creates a fleet with `idle` idle pods and the busy pod.
    pub(crate) fn new(idle: usize) -> Self {
        let mut fleet = Self::empty();
        for n in 0..idle {
            fleet.idle_pod(n);
        }
        fleet.apply(BUSY, 10);
        fleet
    }

    /// Creates a fleet of pods that are all probed every ten seconds.
    pub(crate) fn probed(pods: usize) -> Self {
        let mut fleet = Self::empty();
        for n in 0..pods {
            fleet.apply(&format!("pod-{n:05}"), 10);
        }
        fleet
    }

    /// Creates a fleet of idle pods with CPU and memory requests and limits.
    pub(crate) fn sized(pods: usize) -> Self {
        let mut fleet = Self::empty();
        let amounts = |cpu, memory| -> ResourceList {
            [("cpu", cpu), ("memory", memory)]
                .map(|(name, amount)| (name.into(), Quantity::parse(amount).expect("an amount")))
                .into()
        };
        fleet.resources = Resources { requests: amounts("100m", "16Mi"), limits: amounts("200m", "32Mi") };
        for n in 0..pods {
            fleet.idle_pod(n);
        }
        fleet
    }

    fn empty() -> Self {
        Self {
            node: Node::new(NodeConfig::default()),
            now: Instant::from_secs(1),
            busy: PodUid::from(BUSY),
            app: instance(&PodUid::from(BUSY), 0),
            ready: false,
            probes: 0,
            resources: Resources::default(),
            actions: Vec::new(),
        }
    }

    /// Adds an idle pod. Its next probes are due in over a hundred years, so it has a timer but no work.
    pub(crate) fn idle_pod(&mut self, n: usize) {
        self.apply(&format!("pod-{n:05}"), u32::MAX);
    }

    /// Adds a pod with one app container that is probed every `period_seconds`. Returns once it is running and ready.
    fn apply(&mut self, name: &str, period_seconds: u32) {
        let probe = probe(period_seconds);
        let app = ContainerSpec {
            name: "app".into(),
            image: "registry.example/team/app:1.0".into(),
            hash: 1,
            liveness_probe: Some(probe.clone()),
            readiness_probe: Some(probe),
            resources: self.resources.clone(),
            ..ContainerSpec::default()
        };
        let spec = Box::new(PodSpec { containers: vec![app], ..PodSpec::default() });
        let meta = PodMeta {
            namespace: "default".into(),
            name: name.into(),
            uid: name.into(),
            generation: 1,
            labels: [("app".into(), "idle".into())].into(),
            ..PodMeta::default()
        };
        self.node.handle(self.now, Input::Applied { meta, spec });
        self.run_actions();
    }

    /// Responds to actions until none is left.
    fn run_actions(&mut self) {
        loop {
            self.actions.extend(std::iter::from_fn(|| self.node.poll_action()));
            if self.actions.is_empty() {
                break;
            }
            let mut actions = std::mem::take(&mut self.actions);
            for action in actions.drain(..) {
                match &action {
                    Action::Start { instance } if instance.pod == self.busy => self.app = instance.clone(),
                    Action::RunProbe { .. } => self.probes += 1,
                    _ => {}
                }
                if let Some(response) = successful_response_to(action) {
                    self.node.handle(self.now, response);
                }
            }
            self.actions = actions;
        }
    }

    /// Runs the next due probes, which succeed.
    pub(crate) fn probe(&mut self) {
        self.wake();
        self.run_actions();
    }

    /// Advances time to the next timer.
    fn wake(&mut self) {
        self.now = self.node.next_wake().unwrap_or(self.now);
        self.node.advance(self.now);
    }

    fn probe_fails_once(&mut self) {
        self.wake();
        while let Some(action) = self.node.poll_action() {
            if let Some(Input::ProbeResult { instance, kind, run, .. }) = successful_response_to(action) {
                let (result, message) = (ProbeOutcome::Failure, String::from("refused"));
                self.node.handle(self.now, Input::ProbeResult { instance, kind, run, result, message });
            }
        }
        self.probe();
    }

    /// Restarts the app container after a run that is long enough to avoid back-off.
    fn restart(&mut self) {
        self.now = self.now + LONG;
        let (instance, outcome) = (self.app.clone(), Outcome::Code(1));
        self.node.handle(self.now, Input::Exited { instance, outcome, message: String::new() });
        self.run_actions();
    }

    fn create_and_delete(&mut self) {
        self.apply("guest", 10);
        self.node.handle(self.now, Input::DeleteRequested { pod: "guest".into(), grace_seconds: None });
        self.run_actions();
    }

    fn change_status(&mut self) {
        self.ready = !self.ready;
        let condition = Condition {
            kind: "example.com/ready".into(),
            status: ConditionStatus::from(self.ready),
            reason: "".into(),
            message: String::new(),
            last_transition_time: None,
            observed_generation: 0,
        };
        self.node.handle(self.now, Input::ConditionSet { pod: self.busy.clone(), condition });
        self.run_actions();
    }

    fn persist(&mut self) {
        let bytes = self.node.record(&self.busy).map(|record| record.to_bytes());
        std::hint::black_box(bytes);
    }
}

fn probe(period_seconds: u32) -> Probe {
    Probe {
        handler: Handler::HttpGet,
        initial_delay_seconds: 0,
        period_seconds,
        timeout_seconds: 1,
        success_threshold: 1,
        failure_threshold: 3,
        termination_grace_period_seconds: None,
    }
}

fn instance(pod: &PodUid, attempt: u32) -> InstanceRef {
    InstanceRef { pod: pod.clone(), container: "app".into(), attempt }
}

/// Returns the successful response to an action, if it has one.
fn successful_response_to(action: Action) -> Option<Input> {
    Some(match action {
        Action::SetUp { pod, attempt } => Input::SandboxReady { pod, attempt, ips: vec!["127.1.2.3".into()] },
        Action::PullImage { instance } => Input::ImageReady { instance, image_id: "sha256:1".into(), pulled: None },
        Action::Start { instance } => {
            let id = format!("husk://{}-{}", instance.container, instance.attempt);
            Input::Started { instance, id }
        }
        Action::Signal { instance, .. } => {
            Input::Exited { instance, outcome: Outcome::Signal(15), message: String::new() }
        }
        Action::RunProbe { instance, kind, run, .. } => {
            let (result, message) = (ProbeOutcome::Success, String::new());
            Input::ProbeResult { instance, kind, run, result, message }
        }
        Action::Teardown { pod, attempt } => Input::TornDown { pod, attempt },
        _ => return None,
    })
}
