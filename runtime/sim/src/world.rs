//! A simulated runtime that responds to the core's actions as the scenario specifies, in virtual time.

mod facts;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use husk_core::duration::HumanDuration;
use husk_core::group::{Group, GroupName};
use husk_core::io::{Hook, InstanceRef, Outcome, PodUid, ProbeOutcome};
use husk_core::spec::ProbeKind;
use husk_core::{Action, Input, Instant};

use crate::scenario::{Clock, NodeScript, Scenario, Script, SetUp, Subject, TearDown, Window};

pub(crate) use self::facts::Effect;

/// Time from SIGKILL to the exit.
const KILL_DURATION: Duration = Duration::from_millis(1);
/// Default duration of a probe.
const PROBE_DURATION: HumanDuration = HumanDuration::millis(10);

/// The simulated runtime. It responds to each action by scheduling an input.
pub(crate) struct World<'a> {
    scenario: &'a Scenario,
    pods: Vec<Pod<'a>>,
    by_uid: HashMap<PodUid, usize>,
    /// Scheduled events, ordered by time and then by insertion.
    due: BTreeMap<Key, Due>,
    next_sequence: u64,
    pulled: BTreeSet<String>,
    /// Current state of the node.
    node: &'a NodeScript,
    groups: BTreeMap<GroupName, Group>,
}

/// The time of a scheduled event, and a sequence number that breaks ties.
type Key = (Instant, u64);

/// A scheduled event.
pub(crate) enum Due {
    /// The input that results from an action.
    Response(Input),
    /// A full invariant check, just before the last deletion.
    CheckAll,
    /// Creation of the pod with this index.
    Apply(usize),
    /// Deletion of a pod by an entry of the scenario's `delete` list.
    Delete {
        /// Index of the pod.
        index: usize,
        /// Index in the `delete` list.
        number: usize,
    },
    /// The entry with this index in the scenario's `facts` list.
    Fact(usize),
}

struct Pod<'a> {
    /// The pod's latest desired state.
    subject: Subject,
    set_up: &'a SetUp,
    tear_down: &'a TearDown,
    failed_set_ups: u32,
    /// Whether the pod has been created.
    applied: bool,
    /// Whether the pod has been removed, so that it cannot be updated.
    gone: bool,
    containers: Vec<Container>,
}

struct Container {
    name: String,
    image: String,
    script: Script,
    failed: Failed,
    /// The instance that is starting or running.
    live: Option<Live>,
}

/// Number of failures so far, by operation.
#[derive(Default)]
struct Failed {
    pulls: u32,
    starts: u32,
    resizes: u32,
}

#[derive(Default)]
struct Live {
    attempt: u32,
    /// Time at which it started running.
    since: Option<Instant>,
    /// Key of the scheduled input that starts or ends it.
    next: Option<Key>,
    /// Keys of the scheduled results of its probes and hooks.
    probes: [Option<Key>; 3],
    hooks: [Option<Key>; 2],
}

impl<'a> World<'a> {
    /// Creates a runtime for the given pods.
    pub(crate) fn new(scenario: &'a Scenario, subjects: &[Subject]) -> Self {
        let pods: Vec<_> = subjects.iter().map(|subject| Pod::new(scenario, subject)).collect();
        let by_uid = pods.iter().enumerate().map(|(n, pod)| (PodUid::from(pod.subject.id.as_str()), n)).collect();
        let (due, pulled, groups) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
        let mut world = Self { scenario, pods, by_uid, due, next_sequence: 0, pulled, node: &scenario.node, groups };
        if let Some(at) = scenario.last_deletion() {
            world.schedule(Instant::ZERO + at.0, Due::CheckAll);
        }
        for (n, subject) in subjects.iter().enumerate() {
            let applied = scenario.pods.get(&subject.id).map_or(HumanDuration::default(), |pod| pod.applied);
            world.schedule(Instant::ZERO + applied.0, Due::Apply(n));
        }
        world.schedule_deletions();
        for (n, fact) in scenario.facts.iter().enumerate() {
            world.schedule(Instant::ZERO + fact.at.0, Due::Fact(n));
        }
        world
    }

    /// Returns the longest time that the runtime's own operations can add to a pod's removal.
    pub(crate) fn slack(scenario: &Scenario) -> Duration {
        let takes = |pod_script| scenario.set_up(pod_script).takes.0 + scenario.tear_down(pod_script).takes.0;
        scenario.pods.values().map(Some).chain([None]).map(takes).max().unwrap_or_default() + KILL_DURATION * 100
    }

    /// Returns the time of the next scheduled event.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.due.first_key_value().map(|((at, _), _)| *at)
    }

    /// Removes and returns the next event, if it is due.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<Due> {
        let entry = self.due.first_entry().filter(|entry| entry.key().0 <= now)?;
        let due = entry.remove();
        if let Due::Response(input) = &due {
            self.on_delivery(now, input);
        }
        Some(due)
    }

    /// Discards all instances and operations in flight. Scenario events are moved earlier by `behind`, the time that
    /// the node's clock has lost.
    pub(crate) fn drop_in_flight(&mut self, behind: Duration) {
        for container in self.pods.iter_mut().flat_map(|pod| &mut pod.containers) {
            container.live = None;
        }
        let due = std::mem::take(&mut self.due).into_iter().filter(|(_, due)| !matches!(due, Due::Response(_)));
        let earlier = |at: Instant| Instant::ZERO + at.since_epoch().saturating_sub(behind);
        self.due = due.map(|((at, sequence), due)| ((earlier(at), sequence), due)).collect();
    }

    /// Updates an instance's state for an input that is being delivered.
    fn on_delivery(&mut self, now: Instant, input: &Input) {
        match input {
            Input::Started { instance, .. } => {
                let Some(container) = self.container(instance) else { return };
                let run = container.script.run(instance.attempt);
                let end = run.duration.map(|duration| {
                    let (outcome, message) = (run.outcome(), run.message.clone());
                    (now + duration.0, Input::Exited { instance: instance.clone(), outcome, message })
                });
                let next = end.map(|(at, input)| self.schedule(at, Due::Response(input)));
                if let Some(live) = self.live(instance) {
                    (live.since, live.next) = (Some(now), next);
                }
            }
            Input::Exited { instance, .. } | Input::StartFailed { instance, .. } => {
                let Some(container) = self.container(instance) else { return };
                let Some(live) = container.live.take_if(|live| live.attempt == instance.attempt) else { return };
                // Cancel the instance's remaining inputs.
                for key in live.next.into_iter().chain(live.probes.into_iter().chain(live.hooks).flatten()) {
                    self.due.remove(&key);
                }
            }
            _ => {}
        }
    }

    /// Performs an action.
    pub(crate) fn perform(&mut self, now: Instant, action: &Action) {
        match action {
            Action::SetUp { pod, attempt } => self.set_up(now, pod, *attempt),
            Action::PullImage { instance } => self.pull(now, instance),
            Action::Start { instance } => self.start(now, instance),
            Action::Signal { instance, signal } => self.signal(now, instance, signal),
            Action::Kill { instance } => self.schedule_exit(now + KILL_DURATION, instance, Outcome::Signal(9)),
            Action::RunProbe { instance, kind, run, timeout } => self.probe(now, instance, *kind, *run, *timeout),
            Action::RunHook { instance, hook } => self.hook(now, instance, *hook),
            Action::CancelHook { instance, hook } => {
                if let Some(key) = self.live(instance).and_then(|live| live.hooks[*hook as usize].take()) {
                    self.due.remove(&key);
                }
            }
            Action::UpdateResources { instance, revision, .. } => self.resize(now, instance, *revision),
            Action::Teardown { pod, attempt } => {
                let Some(pod_state) = self.pod(pod) else { return };
                let at = now + pod_state.tear_down.takes.0;
                self.schedule(at, Due::Response(Input::TornDown { pod: pod.clone(), attempt: *attempt }));
            }
            Action::Gone { pod } => {
                if let Some(pod) = self.pod(pod) {
                    pod.gone = true;
                }
            }
            Action::StatusChanged { .. } | Action::Persist { .. } | Action::Forget { .. } | Action::Record { .. } => {}
        }
    }

    fn set_up(&mut self, now: Instant, pod: &PodUid, attempt: u32) {
        let Some(index) = self.by_uid.get(pod).copied() else { return };
        let pod_state = &mut self.pods[index];
        let at = now + pod_state.set_up.takes.0;
        let input = if fails(&mut pod_state.failed_set_ups, pod_state.set_up.fails) {
            let message = "the pod's address is not free yet".into();
            Input::SandboxFailed { pod: pod.clone(), attempt, reason: "FailedCreatePodSandBox".into(), message }
        } else {
            // Addresses are assigned sequentially.
            let (high, low) = (1 + index / 250, 1 + index % 250);
            Input::SandboxReady { pod: pod.clone(), attempt, ips: vec![format!("127.{high}.0.{low}")] }
        };
        self.schedule(at, Due::Response(input));
    }

    fn pull(&mut self, now: Instant, instance: &InstanceRef) {
        let Some(container) = self.container(instance) else { return };
        let (image, script) = (container.image.clone(), container.script.image.clone());
        let (instance_ref, image_id) = (instance, format!("sim:{image}"));
        let instance = instance.clone();
        let (delay, input) = if self.pulled.contains(&image) {
            (Duration::ZERO, Input::ImageReady { instance, image_id, pulled: None })
        } else if self.container(instance_ref).is_some_and(|container| fails(&mut container.failed.pulls, script.fails))
        {
            let (reason, message) = (script.reason.into(), script.message);
            (script.takes.0, Input::ImageFailed { instance, reason, message })
        } else {
            self.pulled.insert(image);
            (script.takes.0, Input::ImageReady { instance, image_id, pulled: Some(0) })
        };
        self.schedule(now + delay, Due::Response(input));
    }

    fn start(&mut self, now: Instant, instance: &InstanceRef) {
        let Some(container) = self.container(instance) else { return };
        let script = container.script.start.clone();
        let input = if fails(&mut container.failed.starts, script.fails) {
            let (reason, message) = (script.reason.into(), script.message);
            Input::StartFailed { instance: instance.clone(), reason, message }
        } else {
            let id = format!("husk://{}-{}", instance.container, instance.attempt);
            Input::Started { instance: instance.clone(), id }
        };
        container.live = Some(Live { attempt: instance.attempt, ..Live::default() });
        let next = Some(self.schedule(now + script.takes.0, Due::Response(input)));
        if let Some(live) = self.live(instance) {
            live.next = next;
        }
    }

    fn signal(&mut self, now: Instant, instance: &InstanceRef, signal: &str) {
        let Some(container) = self.container(instance) else { return };
        let script = &container.script.on_stop;
        if script.ignores || container.live.as_ref().is_none_or(|live| live.since.is_none()) {
            return;
        }
        // Validation rejects unknown signals.
        let Some(number) = husk_core::signal::number(signal) else { return };
        let handles = script.takes.is_some() || script.exit.is_some();
        if !handles && !husk_core::signal::ends_by_default(number) {
            return;
        }
        let outcome = if handles { Outcome::Code(script.exit.unwrap_or(0)) } else { Outcome::Signal(number) };
        let at = now + script.takes.map_or(KILL_DURATION, |takes| takes.0);
        // An exit that is already scheduled earlier still happens.
        if self.live(instance).is_some_and(|live| live.next.is_none_or(|(due, _)| due > at)) {
            self.schedule_exit(at, instance, outcome);
        }
    }

    /// Schedules the exit of a starting or running instance, replacing any start or exit that was scheduled.
    fn schedule_exit(&mut self, at: Instant, instance: &InstanceRef, outcome: Outcome) {
        let Some(live) = self.live(instance) else { return };
        if let Some(key) = live.next.take() {
            self.due.remove(&key);
        }
        let input = Input::Exited { instance: instance.clone(), outcome, message: String::new() };
        let next = Some(self.schedule(at, Due::Response(input)));
        if let Some(live) = self.live(instance) {
            live.next = next;
        }
    }

    fn probe(&mut self, now: Instant, instance: &InstanceRef, kind: ProbeKind, run: u32, timeout: Duration) {
        let Some(container) = self.container(instance) else { return };
        let script = container.script.probes.of(kind);
        let started = container.live.as_ref().and_then(|live| live.since).unwrap_or(now);
        let fails = script.fails.iter().find(|window| is_in_window(window, now, started, instance.attempt));
        let takes = script.takes.unwrap_or(PROBE_DURATION).0;
        let message = || script.message.clone().unwrap_or_else(|| "as the scenario says".into());
        let (result, message) = match (takes > timeout, fails) {
            (true, _) => (ProbeOutcome::Failure, format!("timed out after {}", HumanDuration(timeout))),
            (false, Some(window)) => (window.says.unwrap_or(ProbeOutcome::Failure), message()),
            (false, None) => (ProbeOutcome::Success, String::new()),
        };
        let input = Input::ProbeResult { instance: instance.clone(), kind, run, result, message };
        let key = Some(self.schedule(now + takes.min(timeout), Due::Response(input)));
        if let Some(live) = self.live(instance) {
            live.probes[kind as usize] = key;
        }
    }

    fn hook(&mut self, now: Instant, instance: &InstanceRef, hook: Hook) {
        let Some(container) = self.container(instance) else { return };
        let hooks = &container.script.hooks;
        let script = match hook {
            Hook::PostStart => &hooks.post_start,
            Hook::PreStop => &hooks.pre_stop,
        };
        let (takes, result) = (script.takes.0, script.fails.clone().map_or(Ok(()), Err));
        let input = Input::HookDone { instance: instance.clone(), hook, result };
        let key = Some(self.schedule(now + takes, Due::Response(input)));
        if let Some(live) = self.live(instance) {
            live.hooks[hook as usize] = key;
        }
    }

    fn resize(&mut self, now: Instant, instance: &InstanceRef, revision: u32) {
        let Some(container) = self.container(instance) else { return };
        let (takes, times) = (container.script.resize.takes.0, container.script.resize.fails);
        let instance = instance.clone();
        let input = if fails(&mut container.failed.resizes, times) {
            Input::ResourcesFailed { instance, revision, message: "the memory is in use".into() }
        } else {
            Input::ResourcesUpdated { instance, revision }
        };
        self.schedule(now + takes, Due::Response(input));
    }

    fn schedule(&mut self, at: Instant, due: Due) -> Key {
        let key = (at, self.next_sequence);
        self.due.insert(key, due);
        self.next_sequence += 1;
        key
    }

    fn pod(&mut self, uid: &PodUid) -> Option<&mut Pod<'a>> {
        self.by_uid.get(uid).map(|index| &mut self.pods[*index])
    }

    fn container(&mut self, instance: &InstanceRef) -> Option<&mut Container> {
        let containers = &mut self.pod(&instance.pod)?.containers;
        containers.iter_mut().find(|container| *container.name == *instance.container)
    }

    fn live(&mut self, instance: &InstanceRef) -> Option<&mut Live> {
        self.container(instance)?.live.as_mut().filter(|live| live.attempt == instance.attempt)
    }
}

impl<'a> Pod<'a> {
    fn new(scenario: &'a Scenario, subject: &Subject) -> Self {
        let pod_script = scenario.pods.get(&subject.id);
        let containers = subject.spec.all_containers().map(|(_, container)| Container {
            name: container.name.clone(),
            image: container.image.clone(),
            script: scenario.script(subject, &container.name),
            failed: Failed::default(),
            live: None,
        });
        Self {
            set_up: scenario.set_up(pod_script),
            tear_down: scenario.tear_down(pod_script),
            failed_set_ups: 0,
            applied: false,
            gone: false,
            containers: containers.collect(),
            subject: subject.clone(),
        }
    }
}

/// Counts an attempt, and returns `true` for the first `times` of them, which fail.
fn fails(so_far: &mut u32, times: u32) -> bool {
    let fails = *so_far < times;
    *so_far += u32::from(fails);
    fails
}

fn is_in_window(window: &Window, now: Instant, started: Instant, attempt: u32) -> bool {
    let zero = match window.since {
        Clock::Beginning => Instant::ZERO,
        Clock::Start => started,
    };
    let at = now - zero;
    window.attempt.is_none_or(|only| only == attempt) && at >= window.from.0 && window.to.is_none_or(|to| at < to.0)
}
