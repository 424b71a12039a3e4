//! `World`, the test harness: a node with a scripted driver in virtual time, modelled on quinn's `Pair`. It steps from
//! wake-up to wake-up, so a five-minute back-off takes microseconds.
//!
//! The clock starts at 1000 s. Times given as `f64` are seconds since then.

mod records;
mod specs;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use husk_core::event::Event;
use husk_core::io::{Action, Hook, Input, InstanceRef, Outcome, PodUid, ProbeOutcome, Urgency};
use husk_core::node::{Node, NodeConfig};
use husk_core::record::Interruption;
use husk_core::spec::{PodMeta, PodSpec, ProbeKind};
use husk_core::status::{Condition, ContainerState, ContainerStatus, Phase, PodStatus, Terminated};
use husk_core::time::Instant;
pub(crate) use specs::*;

/// How long an instance runs and how it exits.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Life {
    /// Exits by itself after the given time.
    Exit(Duration, Outcome),
    /// Runs until it is stopped.
    Forever,
    /// Fails to start, with this reason and message.
    StartFails(&'static str, &'static str),
}

/// The reaction of an instance to its stop signal.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OnSignal {
    /// Exits after the given time.
    Ends(Duration, Outcome),
    /// Keeps running until KILL.
    Ignores,
}

/// The scripted behaviour of a container.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    /// One per instance; the last one repeats.
    pub(crate) instance_runs: Vec<Life>,
    pub(crate) on_signal: OnSignal,
    /// Probe results as `(kind, from, to, result)`, where the times count from the instance's start. A probe succeeds
    /// outside these windows.
    pub(crate) probes: Vec<(ProbeKind, Duration, Duration, ProbeOutcome)>,
    /// Duration and result of each hook. A hook without an entry never finishes.
    pub(crate) hooks: BTreeMap<Hook, (Duration, Result<(), String>)>,
    /// Number of initial pulls that fail.
    pub(crate) image_failures: u32,
    /// Later pulls, counted from 1, that also fail.
    pub(crate) failing_pulls: Vec<u32>,
    pub(crate) image_reason: &'static str,
    pub(crate) image_present: bool,
    pub(crate) pull_delay: Duration,
    pub(crate) start_delay: Duration,
    /// How long a probe takes.
    pub(crate) probe_delay: Duration,
}

impl Default for Script {
    fn default() -> Self {
        Self {
            instance_runs: vec![Life::Forever],
            on_signal: OnSignal::Ends(Duration::ZERO, Outcome::Signal(15)),
            probes: Vec::new(),
            hooks: BTreeMap::new(),
            image_failures: 0,
            failing_pulls: Vec::new(),
            image_reason: "ErrImagePull",
            image_present: true,
            pull_delay: Duration::ZERO,
            start_delay: Duration::ZERO,
            probe_delay: Duration::ZERO,
        }
    }
}

/// Number of steps that a node restored from the records repeats. More would slow down tests that simulate weeks of
/// probes.
const STEPS_WITH_REPLICA: usize = 400;

/// A node, a driver that responds to its actions as the containers' scripts specify, and a log of all that happened.
pub(crate) struct World {
    pub(crate) node: Node,
    pub(crate) now: Instant,
    /// The pod that methods without a uid argument refer to.
    pub(crate) uid: PodUid,
    /// All actions so far, except events, status changes and persistence.
    pub(crate) actions: Vec<(Instant, Action)>,
    pub(crate) events: Vec<Event>,
    /// Every status that was published.
    pub(crate) statuses: Vec<(Instant, PodStatus)>,
    pub(crate) gone: BTreeSet<PodUid>,
    pub(crate) sandbox_delay: Duration,
    /// Number of sandbox setups that fail.
    pub(crate) sandbox_failures: u32,
    pub(crate) teardown_delay: Duration,
    /// Every response that was delivered so far.
    pub(crate) responses: Vec<Input>,
    /// Time and urgency of each persist action.
    pub(crate) persisted: Vec<(Instant, Urgency)>,
    pub(crate) forgotten: BTreeSet<PodUid>,
    /// The last persisted record of each pod.
    stored: BTreeMap<PodUid, Vec<u8>>,
    config: NodeConfig,
    steps: usize,
    /// Node-level inputs, which a restored node receives before its pods.
    node_inputs: Vec<Input>,
    /// The error message for each container whose resize fails.
    pub(crate) resize_failures: BTreeMap<String, String>,
    applied: Vec<PodUid>,
    scripts: BTreeMap<String, Script>,
    /// Scheduled responses, by delivery time and sequence number.
    due: BTreeMap<(Instant, u64), Input>,
    sequence: u64,
    running: BTreeMap<InstanceRef, Instant>,
    started: BTreeMap<String, usize>,
    pulls: BTreeMap<String, u32>,
}

impl World {
    /// Creates a world with one pod, named `p` in namespace `d`, already applied.
    pub(crate) fn with(spec: PodSpec, scripts: &[(&str, Script)]) -> Self {
        Self::configured(NodeConfig::default(), spec, scripts)
    }

    pub(crate) fn configured(config: NodeConfig, spec: PodSpec, scripts: &[(&str, Script)]) -> Self {
        let mut world = Self::empty(config, scripts);
        world.apply("p", "u1", spec);
        world
    }

    /// Creates a world without pods.
    pub(crate) fn empty(config: NodeConfig, scripts: &[(&str, Script)]) -> Self {
        Self {
            node: Node::new(config.clone()),
            now: Instant::from_secs(1000),
            uid: PodUid::from("u1"),
            actions: Vec::new(),
            events: Vec::new(),
            statuses: Vec::new(),
            gone: BTreeSet::new(),
            sandbox_delay: Duration::ZERO,
            sandbox_failures: 0,
            teardown_delay: Duration::ZERO,
            responses: Vec::new(),
            persisted: Vec::new(),
            forgotten: BTreeSet::new(),
            stored: BTreeMap::new(),
            config,
            steps: 0,
            node_inputs: Vec::new(),
            resize_failures: BTreeMap::new(),
            applied: Vec::new(),
            scripts: scripts.iter().map(|(name, script)| ((*name).to_owned(), script.clone())).collect(),
            due: BTreeMap::new(),
            sequence: 0,
            running: BTreeMap::new(),
            started: BTreeMap::new(),
            pulls: BTreeMap::new(),
        }
    }

    /// Creates or changes a pod in namespace `d`.
    pub(crate) fn apply(&mut self, name: &str, uid: &str, spec: PodSpec) {
        self.apply_as(meta(name, uid), spec);
    }

    pub(crate) fn apply_as(&mut self, meta: PodMeta, spec: PodSpec) {
        let uid = PodUid::from(meta.uid.as_str());
        if !self.applied.contains(&uid) {
            self.applied.push(uid);
        }
        self.input(Input::Applied { meta, spec: Box::new(spec) });
    }

    pub(crate) fn input(&mut self, input: Input) {
        self.step(Some(input));
        self.check_settled(self.now);
    }

    /// Performs one step on the node and on a copy restored from its records, which must emit the same actions. Returns
    /// true if there were any.
    fn step(&mut self, input: Option<Input>) -> bool {
        self.steps += 1;
        let mut replica = (self.steps <= STEPS_WITH_REPLICA).then(|| self.restored(Interruption::Handover));
        self.node_inputs.extend(input.clone().filter(|input| input.pod().is_none()));
        for node in [&mut self.node].into_iter().chain(&mut replica) {
            match &input {
                Some(input) => node.handle(self.now, input.clone()),
                None => node.advance(self.now),
            }
        }
        self.drain_actions(replica.as_mut())
    }

    /// Stops comparing with a restored node. Needed for state that no record holds, such as a shutdown in progress.
    pub(crate) fn without_replica(&mut self) {
        self.steps = STEPS_WITH_REPLICA;
    }

    /// Returns the status of the pod with this uid.
    pub(crate) fn status_of(&self, uid: &str) -> PodStatus {
        self.node.status(&uid.into()).cloned().unwrap_or_else(|| panic!("no pod {uid}"))
    }

    /// Returns a condition of the pod with this uid.
    pub(crate) fn condition_of(&self, uid: &str, kind: &str) -> Option<Condition> {
        self.status_of(uid).conditions.into_iter().find(|condition| condition.kind == kind)
    }

    /// Runs until a matching action is emitted.
    pub(crate) fn run_until_action(&mut self, predicate: impl Fn(&Action) -> bool) {
        let before = self.actions.len();
        while !self.actions[before..].iter().any(|(_, action)| predicate(action)) {
            let next = self.due.pop_first();
            let ((at, _), input) = next.expect("something is to come");
            self.now = self.now.max(at);
            self.step(Some(input));
        }
    }

    /// Checks that nothing is overdue: another sync emits no action, and the next wake-up is in the future.
    fn check_settled(&mut self, now: Instant) {
        for pod in self.applied.clone() {
            self.node.handle(now, Input::TornDown { pod, attempt: u32::MAX });
            assert_eq!(self.node.poll_action(), None, "at {now:?} something was left to be done");
        }
        let wake = self.node.next_wake();
        assert!(wake.is_none_or(|wake| wake > now), "at {now:?} the next wake-up is {wake:?}");
    }

    pub(crate) fn delete(&mut self, grace_seconds: Option<i64>) {
        self.input(Input::DeleteRequested { pod: self.uid.clone(), grace_seconds });
    }

    pub(crate) fn script(&mut self, container: &str, script: Script) {
        self.scripts.insert(container.to_owned(), script);
    }

    /// Runs until `seconds` after the pod was applied.
    pub(crate) fn run_until(&mut self, seconds: f64) {
        let end = Instant::from_secs(1000) + Duration::from_secs_f64(seconds);
        let mut steps = 0;
        loop {
            let next_input = self.due.first_key_value().map(|((at, _), _)| *at);
            let wake = self.node.next_wake();
            let Some(next) = [next_input, wake].into_iter().flatten().min().filter(|at| *at <= end) else { break };
            steps += 1;
            assert!(steps < 1_000_000, "the world does not settle");
            self.check_settled(self.now.max(Instant::from_nanos(next.as_nanos() - 1)));
            self.now = self.now.max(next);
            if next_input.is_some_and(|at| at <= self.now) {
                if let Some((_, input)) = self.due.pop_first() {
                    if let Input::Exited { instance, .. } = &input {
                        // The instance has already exited for another reason.
                        if self.running.remove(instance).is_none() {
                            continue;
                        }
                    }
                    self.responses.push(input.clone());
                    self.step(Some(input));
                }
            } else {
                let shut_down = self.node.is_shut_down();
                let emitted = self.step(None);
                let was_needed = emitted || shut_down != self.node.is_shut_down();
                assert!(was_needed, "at {:?} the node was woken up for nothing", self.now);
            }
            self.check_settled(self.now);
        }
        self.now = self.now.max(end);
        self.node.advance(self.now);
        assert_eq!(self.node.poll_action(), None, "at {:?} something was due and not announced", self.now);
    }

    /// Jumps to `seconds` after the pod was applied, skipping all wake-ups in between.
    pub(crate) fn oversleep(&mut self, seconds: f64) {
        self.now = Instant::from_secs(1000) + Duration::from_secs_f64(seconds);
        self.step(None);
        self.check_settled(self.now);
    }

    /// Runs for `seconds`.
    pub(crate) fn run_for(&mut self, seconds: f64) {
        let since = self.now.saturating_since(Instant::from_secs(1000));
        self.run_until(since.as_secs_f64() + seconds);
    }

    /// Schedules `input` for delivery to the node after a delay.
    fn schedule_response(&mut self, after: Duration, input: Input) {
        self.sequence += 1;
        self.due.insert((self.now + after, self.sequence), input);
    }

    /// Performs all pending actions and checks that the restored node emits the same. Returns true if there were any.
    fn drain_actions(&mut self, mut replica: Option<&mut Node>) -> bool {
        let mut any = false;
        loop {
            let action = self.node.poll_action();
            if let Some(replica) = &mut replica {
                assert_eq!(replica.poll_action(), action, "the restored node diverged");
            }
            let Some(action) = action else { break };
            any = true;
            self.check_not_gone(&action);
            match &action {
                Action::Record { event } => {
                    self.events.push(event.clone());
                    continue;
                }
                Action::StatusChanged { pod } => {
                    if *pod == self.uid
                        && let Some(status) = self.node.status(pod)
                    {
                        self.statuses.push((self.now, status.clone()));
                    }
                    continue;
                }
                Action::Persist { pod, urgency } => {
                    self.persisted.push((self.now, *urgency));
                    let record = self.node.record(pod).expect("a pod that is to be persisted");
                    self.stored.insert(pod.clone(), record.to_bytes());
                    continue;
                }
                Action::Forget { pod } => {
                    self.stored.remove(pod);
                    self.forgotten.insert(pod.clone());
                    continue;
                }
                Action::Gone { pod } => {
                    self.gone.insert(pod.clone());
                }
                other => self.perform(other.clone()),
            }
            self.actions.push((self.now, action));
        }
        if let Some(replica) = replica {
            assert_eq!(replica.next_wake(), self.node.next_wake());
            for pod in &self.applied {
                assert_eq!(replica.status(pod), self.node.status(pod));
            }
        }
        any
    }

    /// Checks that no action starts, probes or reports on a removed pod.
    fn check_not_gone(&self, action: &Action) {
        let pod = match action {
            Action::SetUp { pod, .. } | Action::StatusChanged { pod } | Action::Gone { pod } => pod,
            Action::PullImage { instance }
            | Action::Start { instance }
            | Action::RunProbe { instance, .. }
            | Action::UpdateResources { instance, .. }
            | Action::RunHook { instance, hook: Hook::PostStart } => &instance.pod,
            Action::Kill { .. }
            | Action::Signal { .. }
            | Action::RunHook { hook: Hook::PreStop, .. }
            | Action::CancelHook { .. }
            | Action::Teardown { .. }
            | Action::Persist { .. }
            | Action::Forget { .. }
            | Action::Record { .. } => return,
        };
        assert!(!self.gone.contains(pod), "{action:?} for a pod that is gone");
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::SetUp { pod, attempt } => {
                let answer = if self.sandbox_failures > 0 {
                    self.sandbox_failures -= 1;
                    let (reason, message) = ("FailedCreatePodSandBox".into(), "no address is left".into());
                    Input::SandboxFailed { pod, attempt, reason, message }
                } else {
                    Input::SandboxReady { pod, attempt, ips: vec!["127.1.2.3".into()] }
                };
                self.schedule_response(self.sandbox_delay, answer);
            }
            Action::PullImage { instance } => {
                let script = self.script_of(&instance);
                let pulls = self.pulls.entry(instance.container.to_string()).or_default();
                *pulls += 1;
                let failed = *pulls <= script.image_failures || script.failing_pulls.contains(pulls);
                self.schedule_response(
                    script.pull_delay,
                    if failed {
                        Input::ImageFailed { instance, reason: script.image_reason.into(), message: "not there".into() }
                    } else {
                        let pulled = (!script.image_present).then_some(4096);
                        Input::ImageReady { instance, image_id: "sha256:1".into(), pulled }
                    },
                );
            }
            Action::Start { instance } => self.start(instance),
            Action::Signal { instance, .. } => {
                if let OnSignal::Ends(after, outcome) = self.script_of(&instance).on_signal {
                    self.schedule_response(after, Input::Exited { instance, outcome, message: String::new() });
                }
            }
            Action::Kill { instance } => {
                self.schedule_response(
                    Duration::ZERO,
                    Input::Exited { instance, outcome: Outcome::Signal(9), message: String::new() },
                );
            }
            Action::RunProbe { instance, kind, run, .. } => {
                let since = self.now.saturating_since(self.running.get(&instance).copied().unwrap_or(self.now));
                let script = self.script_of(&instance);
                let found = script.probes.iter().find(|(k, from, to, _)| *k == kind && *from <= since && since < *to);
                let result = found.map_or(ProbeOutcome::Success, |(.., outcome)| *outcome);
                let message = "as scripted".into();
                self.schedule_response(script.probe_delay, Input::ProbeResult { instance, kind, run, result, message });
            }
            Action::RunHook { instance, hook } => {
                if let Some((after, result)) = self.script_of(&instance).hooks.get(&hook).cloned() {
                    self.schedule_response(after, Input::HookDone { instance, hook, result });
                }
            }
            Action::Teardown { pod, attempt } => {
                self.schedule_response(self.teardown_delay, Input::TornDown { pod, attempt })
            }
            Action::UpdateResources { instance, revision, .. } => {
                let response = match self.resize_failures.get(&*instance.container).cloned() {
                    None => Input::ResourcesUpdated { instance, revision },
                    Some(message) => Input::ResourcesFailed { instance, revision, message },
                };
                self.schedule_response(Duration::ZERO, response);
            }
            Action::CancelHook { .. }
            | Action::StatusChanged { .. }
            | Action::Gone { .. }
            | Action::Persist { .. }
            | Action::Forget { .. }
            | Action::Record { .. } => {}
        }
    }

    fn start(&mut self, instance: InstanceRef) {
        let script = self.script_of(&instance);
        let nth = self.started.entry(instance.container.to_string()).or_default();
        let life = script.instance_runs.get(*nth).or(script.instance_runs.last()).copied().unwrap_or(Life::Forever);
        *nth += 1;
        if let Life::StartFails(reason, message) = life {
            let (reason, message) = (reason.into(), message.into());
            return self.schedule_response(script.start_delay, Input::StartFailed { instance, reason, message });
        }
        self.running.insert(instance.clone(), self.now + script.start_delay);
        let id = format!("husk://{}-{}", instance.container, instance.attempt);
        self.schedule_response(script.start_delay, Input::Started { instance: instance.clone(), id });
        if let Life::Exit(after, outcome) = life {
            let message = String::new();
            self.schedule_response(script.start_delay + after, Input::Exited { instance, outcome, message });
        }
    }

    fn script_of(&self, instance: &InstanceRef) -> Script {
        self.scripts.get(&*instance.container).cloned().unwrap_or_default()
    }

    // Accessors for assertions.

    /// Returns the status of the pod, or the last published one if it is gone.
    pub(crate) fn status(&self) -> PodStatus {
        let current = self.node.status(&self.uid).cloned();
        current.or_else(|| self.statuses.last().map(|(_, status)| status.clone())).expect("the pod had a status")
    }

    pub(crate) fn phase(&self) -> Phase {
        self.status().phase
    }

    pub(crate) fn condition(&self, kind: &str) -> Condition {
        let status = self.status();
        let found = status.conditions.iter().find(|c| c.kind == kind).cloned();
        found.unwrap_or_else(|| panic!("no condition {kind} among {:?}", status.conditions))
    }

    pub(crate) fn container(&self, name: &str) -> ContainerStatus {
        let status = self.status();
        let all = status.init_container_statuses.iter().chain(&status.container_statuses);
        let mut all = all.chain(&status.ephemeral_container_statuses);
        all.find(|c| c.name == name).cloned().unwrap_or_else(|| panic!("no status of {name} in {status:?}"))
    }

    pub(crate) fn waiting(&self, name: &str) -> (String, String) {
        match self.container(name).state {
            ContainerState::Waiting { reason, message } => (reason.to_string(), message),
            other => panic!("{name} is {other:?}, not waiting"),
        }
    }

    pub(crate) fn terminated(&self, name: &str) -> Terminated {
        match self.container(name).state {
            ContainerState::Terminated(terminated) => terminated,
            other => panic!("{name} is {other:?}, not terminated"),
        }
    }

    pub(crate) fn is_running(&self, name: &str) -> bool {
        matches!(self.container(name).state, ContainerState::Running { .. })
    }

    /// Converts an instant to seconds after the pod was applied.
    pub(crate) fn seconds(at: Instant) -> f64 {
        at.saturating_since(Instant::from_secs(1000)).as_secs_f64()
    }

    /// Returns the start times of a container, in seconds after the pod was applied.
    pub(crate) fn starts(&self, container: &str) -> Vec<f64> {
        self.times_of_actions(
            |action| matches!(action, Action::Start { instance } if &*instance.container == container),
        )
    }

    pub(crate) fn signals(&self, container: &str) -> Vec<f64> {
        self.times_of_actions(
            |action| matches!(action, Action::Signal { instance, .. } if &*instance.container == container),
        )
    }

    pub(crate) fn kills(&self, container: &str) -> Vec<f64> {
        self.times_of_actions(|action| matches!(action, Action::Kill { instance } if &*instance.container == container))
    }

    pub(crate) fn probes(&self, container: &str, which: ProbeKind) -> Vec<f64> {
        self.times_of_actions(|action| {
            matches!(action, Action::RunProbe { instance, kind, .. } if &*instance.container == container && *kind == which)
        })
    }

    pub(crate) fn hooks(&self, container: &str, which: Hook) -> Vec<f64> {
        self.times_of_actions(|action| {
            matches!(action, Action::RunHook { instance, hook } if &*instance.container == container && *hook == which)
        })
    }

    /// Returns the time of each matching action, in seconds after the pod was applied.
    pub(crate) fn times_of_actions(&self, which: impl Fn(&Action) -> bool) -> Vec<f64> {
        self.actions.iter().filter(|(_, action)| which(action)).map(|(at, _)| Self::seconds(*at)).collect()
    }

    /// Returns the messages of the events with this reason, in order.
    pub(crate) fn events(&self, reason: &str) -> Vec<String> {
        self.events.iter().filter(|e| e.reason == reason).map(|e| e.message.clone()).collect()
    }

    /// Returns the number of running or starting instances of a pod.
    pub(crate) fn running_of(&self, uid: &str) -> usize {
        self.running.keys().filter(|instance| instance.pod == PodUid::from(uid)).count()
    }

    pub(crate) fn is_gone(&self) -> bool {
        self.gone.contains(&self.uid)
    }
}
