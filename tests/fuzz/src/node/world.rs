//! The fixture of the node fuzz target: a `Node`, Husk's pod lifecycle state machine, and a simulated driver that
//! completes the node's actions on demand. Invariants are checked after every step.

use std::collections::BTreeMap;
use std::time::Duration;

use husk_core::admission::NodeState;
use husk_core::disruption::Disruption;
use husk_core::eviction::{PodUsage, Pressure, Shortage};
use husk_core::group::{Group, GroupKind, GroupName};
use husk_core::io::{Action, Input, InstanceRef, Outcome, PodUid, Trap};
use husk_core::node::{Node, NodeConfig};
use husk_core::quantity::Quantity;
use husk_core::record::{Interruption, PodRecord};
use husk_core::scheduling::Taint;
use husk_core::spec::{PodMeta, PodSpec, ResourceList};
use husk_core::status::{Condition, ConditionStatus, CowStr};
use husk_core::time::Instant;

use super::check::TrackedPod;
use crate::answer::respond;
use crate::life::{NodeShape, Operation};
use crate::shape::MAX_GRACE_SECONDS;

/// Number of distinct pod names, `p0` to `p3`. The last one is a static pod.
const PODS: u8 = 4;
/// Number of actions at one instant above which the node is assumed to loop forever.
const MAX_ACTIONS: usize = 20_000;
/// Maximum number of wake-ups while waiting for all pods to be removed.
const MAX_WAKES: usize = 5_000;

/// The node under test, a simulated clock and the state that the node is checked against.
pub(super) struct World {
    pub(super) node: Node,
    /// A second node, restored from the first one's records, that must behave identically.
    restored: Option<Node>,
    config: NodeConfig,
    /// Whether an existing pod may be given any spec, even one that validation would reject. This disables some checks.
    allows_invalid_updates: bool,
    now: Instant,
    /// Node-level inputs so far, replayed to restored nodes.
    node_inputs: Vec<Input>,
    shutting_down: bool,
    /// Actions that the node has emitted and the simulated driver has not completed yet.
    pending: Vec<Action>,
    pub(super) pods: BTreeMap<PodUid, TrackedPod>,
    /// Pod records as of their last `Persist` action.
    pub(super) stored: BTreeMap<PodUid, Vec<u8>>,
    /// Number of times that each pod name has been reused for a new pod. It is the suffix of the pod's UID.
    recreation_counts: [u32; PODS as usize],
}

impl World {
    pub(super) fn new(allows_invalid_updates: bool, low_gc_threshold: bool) -> Self {
        let terminated_pod_gc_threshold = if low_gc_threshold { 2 } else { 12_500 };
        let config = NodeConfig { terminated_pod_gc_threshold, ..NodeConfig::default() };
        Self {
            node: Node::new(config.clone()),
            restored: None,
            config,
            allows_invalid_updates,
            now: Instant::from_secs(1),
            node_inputs: Vec::new(),
            shutting_down: false,
            pending: Vec::new(),
            pods: BTreeMap::new(),
            stored: BTreeMap::new(),
            recreation_counts: [0; PODS as usize],
        }
    }

    pub(super) fn perform(&mut self, operation: Operation) {
        match operation {
            Operation::Apply { pod, recreate, shape } => {
                let (pod, spec, labels) = (pod % PODS, shape.spec(), shape.labels());
                let existing = self.pods.get(&self.uid(pod));
                if existing.is_some_and(|tracked| tracked.gone || recreate) {
                    self.recreation_counts[usize::from(pod)] += 1;
                } else if existing.is_some() && !self.allows_invalid_updates {
                    return;
                }
                self.apply(pod, labels, spec);
            }
            Operation::Update { pod, change } => {
                let uid = self.uid(pod % PODS);
                if let Some(tracked) = self.pods.get(&uid).filter(|tracked| !tracked.gone) {
                    let (mut spec, labels) = (tracked.spec.clone(), tracked.labels.clone());
                    change.apply(&mut spec);
                    self.apply(pod % PODS, labels, spec);
                }
            }
            Operation::Answer { action, succeeds } => {
                if !self.pending.is_empty() {
                    let action = self.pending.remove(usize::from(action) % self.pending.len());
                    self.complete(action, succeeds);
                }
            }
            Operation::AnswerAll => self.complete_all(|_| true),
            Operation::Stale { action, attempt } => {
                if !self.pending.is_empty() {
                    // An offset of at least 1000 gives an attempt number that the node has never used.
                    let action = self.pending[usize::from(action) % self.pending.len()].clone();
                    self.complete_stale(action, u32::from(attempt) + 1000);
                }
            }
            Operation::Exit { instance, code } => self.exit_one(instance, Outcome::Code(code.into())),
            Operation::OutOfMemory { instance } => self.exit_one(instance, Outcome::Trap(Trap::OutOfMemory)),
            Operation::Wait { millis } => self.wait(Duration::from_millis(millis.into())),
            Operation::Wake => {
                if let Some(wake) = self.node.next_wake() {
                    self.advance(wake);
                }
            }
            Operation::Jump { seconds } => self.advance(self.now + Duration::from_secs(seconds.into())),
            Operation::Delete { pod, grace } => self.delete(self.uid(pod % PODS), grace),
            Operation::Evict { pod, cause, grace } => {
                let causes = [
                    Disruption::EvictionByEvictionApi,
                    Disruption::PreemptionByScheduler,
                    Disruption::DeletionByTaintManager,
                    Disruption::DeletionByPodGc,
                    Disruption::TerminationByKubelet,
                ];
                let disruption = causes[usize::from(cause) % causes.len()];
                let grace_seconds = grace.map(bounded_grace_seconds);
                self.input(Input::Evict { pod: self.uid(pod % PODS), disruption, grace_seconds });
            }
            Operation::LimitExceeded { pod } => {
                self.input(Input::LimitExceeded { pod: self.uid(pod % PODS), message: "too much".into() });
            }
            Operation::Condition { pod, gate, holds } => {
                let condition = Condition {
                    kind: if gate { "example.com/gate".into() } else { "example.com/other".into() },
                    status: if holds { ConditionStatus::True } else { ConditionStatus::False },
                    reason: CowStr::Borrowed("Drawn"),
                    message: String::new(),
                    last_transition_time: None,
                    observed_generation: 0,
                };
                self.input(Input::ConditionSet { pod: self.uid(pod % PODS), condition });
            }
            Operation::NodeChanged(shape) => self.input(Input::NodeChanged { state: Box::new(node_state(shape)) }),
            Operation::Pressure { resource, persists, grace, known: usage_mask } => {
                self.pressure(resource, persists, grace, usage_mask)
            }
            Operation::Shutdown { grace, critical } => {
                self.shutting_down = true;
                self.restored = None;
                let seconds = |byte: u8| Duration::from_secs((byte % MAX_GRACE_SECONDS).into());
                self.input(Input::Shutdown { grace: seconds(grace), critical: seconds(critical) });
            }
            Operation::Group { gang, composite, parent } => {
                let gang = gang.map(|count| usize::from(count % 4));
                let parent = parent.then(|| "all".to_owned());
                self.input(Input::GroupApplied { group: Group { name: group_name(composite), gang, parent } });
            }
            Operation::GroupGone { composite } => self.input(Input::GroupRemoved { name: group_name(composite) }),
            Operation::Interrupt { reboot: false } => self.interrupt(Interruption::AgentRestart),
            Operation::Interrupt { reboot: true } => self.interrupt(Interruption::Reboot),
            Operation::HandOver => self.hand_over(),
        }
    }

    /// Returns the UID of the pod that currently has this name.
    fn uid(&self, pod: u8) -> PodUid {
        PodUid::from(format!("p{pod}-{}", self.recreation_counts[usize::from(pod)]).as_str())
    }

    fn apply(&mut self, pod: u8, labels: BTreeMap<String, String>, spec: PodSpec) {
        let uid = self.uid(pod);
        let tracked = self.pods.entry(uid.clone()).or_default();
        tracked.generation += i64::from(tracked.spec != spec);
        let meta = PodMeta {
            namespace: "d".into(),
            name: format!("p{pod}"),
            uid: uid.to_string(),
            generation: tracked.generation,
            is_static: pod == PODS - 1,
            labels: labels.clone(),
        };
        (tracked.spec, tracked.labels) = (spec.clone(), labels);
        self.input(Input::Applied { meta, spec: Box::new(spec) });
    }

    fn delete(&mut self, pod: PodUid, grace: Option<u8>) {
        self.input(Input::DeleteRequested { pod, grace_seconds: grace.map(bounded_grace_seconds) });
    }

    /// Reports a shortage of one resource, or the end of it. Bit `n` of the mask selects whether the usage of the `n`th
    /// pod is reported. The amounts are arbitrary and only differ between pods.
    fn pressure(&mut self, resource: u8, is_under_pressure: bool, grace: u8, usage_mask: u8) {
        let resources = [Pressure::Memory, Pressure::Disk, Pressure::Pid];
        let usage =
            self.node.pods().enumerate().filter(|(n, _)| usage_mask >> (n % 8) & 1 == 1).map(|(n, pod)| PodUsage {
                pod: pod.clone(),
                total: Quantity::from_milli(n as i64 * 50_000),
                containers: vec![("a0".into(), Quantity::from_milli(n as i64 * 40_000))],
            });
        let shortage = Shortage {
            threshold: Quantity::from_milli(2000),
            available: Quantity::from_milli(1000),
            grace_seconds: Some(bounded_grace_seconds(grace)),
            as_of: self.now,
            usage: usage.collect(),
        };
        let resource = resources[usize::from(resource) % resources.len()];
        self.input(Input::Pressure { resource, shortage: is_under_pressure.then(|| Box::new(shortage)) });
    }

    fn complete(&mut self, action: Action, succeeds: bool) {
        match action {
            Action::Start { ref instance } => {
                if let Some(tracked) = self.pods.get_mut(&instance.pod) {
                    tracked.start_completed(instance, succeeds);
                }
            }
            Action::Signal { instance, .. } if succeeds => return self.exit(instance, Outcome::Signal(15)),
            Action::Kill { instance } => return self.complete_kill(instance),
            _ => {}
        }
        if let Some(input) = respond(action, succeeds) {
            self.input(input);
        }
    }

    fn complete_all(&mut self, which: impl Fn(&Action) -> bool) {
        for _ in 0..MAX_ACTIONS {
            let Some(next) = self.pending.iter().position(&which) else { return };
            let action = self.pending.remove(next);
            self.complete(action, true);
        }
        panic!("endless stream of actions");
    }

    /// Checks that an input for a stale instance or attempt causes no actions. The offset is added to the action's
    /// attempt, run or revision number, and its parity selects success or failure.
    fn complete_stale(&mut self, mut action: Action, offset: u32) {
        match &mut action {
            Action::SetUp { attempt, .. } | Action::Teardown { attempt, .. } => *attempt += offset,
            Action::RunProbe { run, .. } => *run += offset,
            Action::UpdateResources { revision, .. } => *revision += offset,
            Action::PullImage { instance }
            | Action::Start { instance }
            | Action::Signal { instance, .. }
            | Action::Kill { instance }
            | Action::RunHook { instance, .. }
            | Action::CancelHook { instance, .. } => instance.attempt += offset,
            _ => {}
        }
        if let Some(input) = respond(action, offset.is_multiple_of(2)) {
            let actions = self.step(Some(input.clone()));
            assert!(actions.is_empty(), "the stale {input:?} led to {actions:?}");
        }
    }

    /// Completes a `Kill` action. If the instance's `Start` is still pending, that start fails.
    fn complete_kill(&mut self, instance_ref: InstanceRef) {
        let Some(tracked) = self.pods.get(&instance_ref.pod) else { return };
        if tracked.is_running(&instance_ref) {
            self.exit(instance_ref, Outcome::Signal(9));
        } else if tracked.is_alive(&instance_ref) {
            self.pending.retain(|pending| !matches!(pending, Action::Start { instance } if *instance == instance_ref));
            self.complete(Action::Start { instance: instance_ref }, false);
        }
    }

    fn exit_one(&mut self, which: u8, outcome: Outcome) {
        let running: Vec<InstanceRef> =
            self.pods.iter().flat_map(|(uid, tracked)| tracked.running_instances(uid)).collect();
        if !running.is_empty() {
            self.exit(running[usize::from(which) % running.len()].clone(), outcome);
        }
    }

    fn exit(&mut self, instance_ref: InstanceRef, outcome: Outcome) {
        if self.pods.get_mut(&instance_ref.pod).is_some_and(|tracked| tracked.record_exit(&instance_ref, outcome)) {
            self.input(Input::Exited { instance: instance_ref, outcome, message: String::new() });
        }
    }

    /// Advances time and checks that nothing is due before the announced wake-up.
    fn wait(&mut self, time: Duration) {
        let until = self.now + time;
        match self.node.next_wake() {
            Some(wake) if wake <= until => self.advance(wake),
            _ => {
                self.now = until;
                let actions = self.step(None);
                assert!(actions.is_empty(), "{actions:?} were due before the next wake-up");
            }
        }
    }

    fn advance(&mut self, until: Instant) {
        self.now = self.now.max(until);
        self.step(None);
    }

    pub(super) fn input(&mut self, input: Input) {
        if input.pod().is_none() {
            self.node_inputs.push(input.clone());
        }
        self.step(Some(input));
    }

    /// Steps the node and the restored node, if any, and returns the resulting actions.
    fn step(&mut self, input: Option<Input>) -> Vec<Action> {
        for node in std::iter::once(&mut self.node).chain(&mut self.restored) {
            match input.clone() {
                Some(input) => node.handle(self.now, input),
                None => node.advance(self.now),
            }
        }
        let mut actions = Vec::new();
        loop {
            let action = self.node.poll_action();
            if let Some(restored) = &mut self.restored {
                assert_eq!(restored.poll_action(), action, "restored node returned a different action");
            }
            let Some(action) = action else { break };
            self.check(&action, self.now, self.allows_invalid_updates);
            actions.push(action);
            assert!(actions.len() < MAX_ACTIONS, "endless stream of actions");
        }
        if let Some(restored) = &self.restored {
            assert_eq!(restored.next_wake(), self.node.next_wake(), "restored node has a different wake-up");
            assert_eq!(restored.used(), self.node.used(), "restored node has different allocations");
            for uid in self.pods.keys() {
                assert_eq!(restored.status(uid), self.node.status(uid), "restored node reports a different status");
            }
        }
        let wake = self.node.next_wake();
        assert!(wake.is_none_or(|wake| wake > self.now), "at {:?} the next wake-up is {wake:?}", self.now);
        let expects_response = |action: &Action| respond(action.clone(), true).is_some();
        self.pending.extend(actions.iter().filter(|action| expects_response(action)).cloned());
        actions
    }

    /// Restores a second node from the first one's records. If there is a second node already, the new one replaces the
    /// first instead.
    fn hand_over(&mut self) {
        // A node that is shutting down never hands over.
        if self.shutting_down {
            return;
        }
        let mut restored = Node::new(self.config.clone());
        for input in &self.node_inputs {
            restored.handle(self.now, input.clone());
        }
        let records = self.pods.keys().filter_map(|uid| Some(self.node.record(uid)?.to_bytes()));
        restore(&mut restored, self.now, records, Interruption::Handover);
        assert_eq!(restored.poll_action(), None, "a handover caused an action");
        if self.restored.is_some() {
            self.node = restored;
        } else {
            self.restored = Some(restored);
        }
    }

    /// Simulates an agent restart or a reboot: drops the pending actions and restores a new node from the persisted
    /// records.
    fn interrupt(&mut self, interruption: Interruption) {
        self.pending.clear();
        self.restored = None;
        self.shutting_down = false;
        self.node_inputs.retain(|input| !matches!(input, Input::Shutdown { .. }));
        for (uid, tracked) in &mut self.pods {
            tracked.record_interruption(interruption, self.stored.contains_key(uid));
        }
        self.node = Node::new(self.config.clone());
        restore(&mut self.node, self.now, self.stored.clone().into_values(), interruption);
        self.step(None);
        for input in self.node_inputs.clone() {
            self.step(Some(input));
        }
        // A pod that was not persisted when the agent stopped is applied again from its API object.
        let lost: Vec<PodUid> = self
            .pods
            .iter()
            .filter(|(uid, tracked)| !tracked.gone && !self.stored.contains_key(uid))
            .map(|(uid, _)| uid.clone())
            .collect();
        for uid in lost {
            self.pods.remove(&uid);
        }
    }

    /// Deletes all pods and simulates the worst permitted case: guests ignore their stop signal and hooks hang. All
    /// other actions complete at once.
    pub(super) fn finish(&mut self) {
        let uids: Vec<_> = self.pods.iter().filter(|(_, tracked)| !tracked.gone).map(|(uid, _)| uid.clone()).collect();
        for uid in uids {
            self.delete(uid, None);
        }
        // Deadline for termination: the longest grace period, plus 2 s for each container and a margin of 2 s. A
        // generated pod has fewer than 12 containers.
        let max_containers = 12;
        let limit = self.now + Duration::from_secs(u64::from(MAX_GRACE_SECONDS) + 2 * max_containers + 2);
        for _ in 0..MAX_WAKES {
            self.complete_all(|action| !matches!(action, Action::Signal { .. } | Action::RunHook { .. }));
            match self.node.next_wake() {
                Some(wake) => self.advance(wake),
                None => return self.check_final_state(self.allows_invalid_updates || self.now <= limit, self.now),
            }
        }
        panic!("the node never becomes idle");
    }
}

/// Maps a byte to a grace period between 0 and the maximum.
fn bounded_grace_seconds(byte: u8) -> i64 {
    i64::from(byte % (MAX_GRACE_SECONDS + 1))
}

fn node_state(shape: NodeShape) -> NodeState {
    let amount = |milli: i64| Quantity::from_milli(milli);
    let allocatable = ResourceList::from([
        ("cpu".into(), amount(i64::from(shape.cpu) * 20)),
        ("pods".into(), amount(i64::from(shape.pods % 8) * 1000)),
    ]);
    let taint = |no_execute: bool| Taint {
        key: "k".into(),
        value: String::new(),
        effect: if no_execute { "NoExecute" } else { "NoSchedule" }.into(),
    };
    NodeState {
        allocatable: shape.limited.then_some(allocatable),
        labels: if shape.zone { BTreeMap::from([("zone".into(), "z".into())]) } else { BTreeMap::new() },
        taints: shape.taint.map(taint).into_iter().collect(),
        cordoned: shape.cordoned,
        os: String::new(),
    }
}

fn group_name(composite: bool) -> GroupName {
    let (kind, name) = if composite { (GroupKind::Groups, "all") } else { (GroupKind::Pods, "g") };
    GroupName { kind, namespace: "d".into(), name: name.into() }
}

/// Restores pods from their records, in the order in which they were accepted.
fn restore(node: &mut Node, now: Instant, records: impl Iterator<Item = Vec<u8>>, interruption: Interruption) {
    let read = |bytes: Vec<u8>| PodRecord::from_bytes(&bytes).unwrap_or_else(|error| panic!("invalid record: {error}"));
    let mut records: Vec<_> = records.map(read).collect();
    records.sort_by_key(PodRecord::accepted);
    for record in records.into_iter().map(Box::new) {
        node.handle(now, Input::Restored { record, after: interruption });
    }
}
