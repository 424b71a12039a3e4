//! Random operations on a small node. Allocations never exceed the capacity, no pod that fits stays pending, all
//! resources are released, and a node restored from the records behaves identically.

use std::collections::BTreeSet;
use std::time::Duration;

use husk_core::admission::NodeState;
use husk_core::disruption::Disruption;
use husk_core::eviction::{PodUsage, Pressure, Shortage};
use husk_core::io::{Action, Input, InstanceRef, Outcome, PodUid};
use husk_core::node::{Node, NodeConfig};
use husk_core::quantity::Quantity;
use husk_core::record::{Interruption, PodRecord};
use husk_core::scheduling::Taint;
use husk_core::spec::{PodMeta, PodSpec};
use husk_core::status::ConditionStatus;
use husk_core::time::Instant;
use proptest::prelude::*;

use crate::capacity::support::{amounts, pod_requesting, with_priority};

const PODS: usize = 6;
const CAPACITY_MILLI: i64 = 1000;

#[derive(Clone, Debug)]
enum Operation {
    /// Creates a pod or resizes it.
    Apply {
        pod: usize,
        milli: i64,
        priority: i32,
    },
    Delete {
        pod: usize,
    },
    Evict {
        pod: usize,
    },
    Exit {
        pod: usize,
    },
    Taint {
        no_execute: bool,
    },
    Untaint,
    Cordon,
    Pressure {
        on: bool,
    },
    /// Responds to all pending actions. Resizes fail unless the flag is set.
    Answer {
        succeeds: bool,
    },
    Wait {
        seconds: u64,
    },
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        6 => (0..PODS, 1..12i64, 0..3i32).prop_map(|(pod, step, priority)| {
            Operation::Apply { pod, milli: step * 100, priority: priority * 10 }
        }),
        1 => (0..PODS).prop_map(|pod| Operation::Delete { pod }),
        1 => (0..PODS).prop_map(|pod| Operation::Evict { pod }),
        1 => (0..PODS).prop_map(|pod| Operation::Exit { pod }),
        1 => any::<bool>().prop_map(|no_execute| Operation::Taint { no_execute }),
        1 => Just(Operation::Untaint),
        1 => Just(Operation::Cordon),
        1 => any::<bool>().prop_map(|on| Operation::Pressure { on }),
        6 => any::<bool>().prop_map(|succeeds| Operation::Answer { succeeds }),
        3 => (1..40u64).prop_map(|seconds| Operation::Wait { seconds }),
    ]
}

/// The node under test, with a minimal driver that responds to its actions on request.
struct World {
    node: Node,
    now: Instant,
    /// Node-level inputs, which a restored node receives before its pods.
    node_inputs: Vec<Input>,
    priorities: [Option<i32>; PODS],
    /// Number of times that each pod has been created, which makes its uid unique.
    creation_counts: [u32; PODS],
    pending: Vec<Action>,
    running: BTreeSet<InstanceRef>,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            node: Node::new(NodeConfig::default()),
            now: Instant::from_secs(1),
            node_inputs: Vec::new(),
            priorities: [None; PODS],
            creation_counts: [0; PODS],
            pending: Vec::new(),
            running: BTreeSet::new(),
        };
        world.set_node_state(&[], false);
        world
    }

    fn uid(&self, pod: usize) -> PodUid {
        PodUid::from(format!("u{pod}-{}", self.creation_counts[pod]).as_str())
    }

    fn set_node_state(&mut self, taints: &[Taint], cordoned: bool) {
        let allocatable = Some(amounts(&[("cpu", "1")]));
        let state = NodeState { allocatable, taints: taints.to_vec(), cordoned, ..NodeState::default() };
        self.step(Some(Input::NodeChanged { state: Box::new(state) }));
    }

    fn apply_operation(&mut self, operation: Operation) {
        match operation {
            Operation::Apply { pod, milli, priority } => {
                if self.node.meta(&self.uid(pod)).is_none() {
                    self.creation_counts[pod] += 1;
                    self.priorities[pod] = Some(priority);
                }
                let spec =
                    with_priority(self.priorities[pod].unwrap_or(0), pod_requesting(&[("cpu", &format!("{milli}m"))]));
                let uid = self.uid(pod);
                let name = uid.to_string();
                let meta =
                    PodMeta { namespace: "d".into(), uid: name.clone(), name, generation: 1, ..PodMeta::default() };
                let spec = PodSpec { termination_grace_period_seconds: Some(20), ..spec };
                self.step(Some(Input::Applied { meta, spec: Box::new(spec) }));
            }
            Operation::Delete { pod } => {
                self.step(Some(Input::DeleteRequested { pod: self.uid(pod), grace_seconds: None }));
            }
            Operation::Evict { pod } => {
                let disruption = Disruption::EvictionByEvictionApi;
                self.step(Some(Input::Evict { pod: self.uid(pod), disruption, grace_seconds: None }));
            }
            Operation::Exit { pod } => {
                let uid = self.uid(pod);
                if let Some(instance) = self.running.iter().find(|instance| instance.pod == uid).cloned() {
                    self.exit(instance, Outcome::Code(1));
                }
            }
            Operation::Taint { no_execute } => {
                let effect = if no_execute { "NoExecute" } else { "NoSchedule" };
                self.set_node_state(&[Taint { key: "k".into(), value: String::new(), effect: effect.into() }], false);
            }
            Operation::Untaint => self.set_node_state(&[], false),
            Operation::Cordon => self.set_node_state(&[], true),
            Operation::Pressure { on } => {
                let usage = self.node.pods().cloned().collect::<Vec<_>>().into_iter();
                let usage = usage.map(|pod| PodUsage { pod, total: Quantity::ZERO, containers: Vec::new() }).collect();
                let (threshold, available) = (Quantity::from_milli(2000), Quantity::from_milli(1000));
                let shortage = Shortage { threshold, available, grace_seconds: Some(5), as_of: self.now, usage };
                let shortage = on.then(|| Box::new(shortage));
                self.step(Some(Input::Pressure { resource: Pressure::Memory, shortage }));
            }
            Operation::Answer { succeeds } => {
                for action in core::mem::take(&mut self.pending) {
                    self.respond(action, succeeds);
                }
            }
            Operation::Wait { seconds } => {
                let end = self.now + Duration::from_secs(seconds);
                while let Some(wake) = self.node.next_wake().filter(|wake| *wake <= end) {
                    assert!(wake > self.now, "no timer is overdue");
                    self.now = Instant::from_nanos(wake.as_nanos() - 1);
                    assert!(!self.step(None), "something was due before {wake:?}");
                    self.now = wake;
                    assert!(self.step(None), "woken up at {wake:?} for nothing");
                }
                self.now = end;
            }
        }
    }

    /// Performs one step on the node and on a freshly restored copy, which must emit the same actions. Returns true if
    /// there were any.
    fn step(&mut self, input: Option<Input>) -> bool {
        let mut restored = self.restored_copy();
        for node in [&mut self.node, &mut restored] {
            match input.clone() {
                Some(input) => node.handle(self.now, input),
                None => node.advance(self.now),
            }
        }
        self.node_inputs.extend(input.filter(|input| input.pod().is_none()));
        let mut any = false;
        loop {
            let action = self.node.poll_action();
            assert_eq!(restored.poll_action(), action, "the restored node diverged");
            any |= action.is_some();
            match action {
                None => break,
                Some(Action::Record { .. } | Action::StatusChanged { .. } | Action::Persist { .. }) => {}
                Some(action) => self.pending.push(action),
            }
        }
        assert_eq!((restored.next_wake(), restored.used()), (self.node.next_wake(), self.node.used()));
        assert!(self.node.next_wake().is_none_or(|wake| wake > self.now), "no wake-up is in the past");
        self.check();
        any
    }

    fn restored_copy(&self) -> Node {
        let mut restored = Node::new(NodeConfig::default());
        for input in &self.node_inputs {
            restored.handle(self.now, input.clone());
        }
        let all = (0..PODS).flat_map(|pod| (0..=self.creation_counts[pod]).map(move |name| format!("u{pod}-{name}")));
        let mut records: Vec<PodRecord> = all.filter_map(|uid| self.node.record(&uid.as_str().into())).collect();
        records.sort_by_key(PodRecord::accepted);
        for record in records {
            let record = Box::new(PodRecord::from_bytes(&record.to_bytes()).expect("a valid record"));
            restored.handle(self.now, Input::Restored { record, after: Interruption::Handover });
        }
        restored
    }

    fn exit(&mut self, instance: InstanceRef, outcome: Outcome) {
        if self.running.remove(&instance) {
            self.step(Some(Input::Exited { instance, outcome, message: String::new() }));
        }
    }

    fn respond(&mut self, action: Action, succeeds: bool) {
        let input = match action {
            Action::SetUp { pod, attempt } => Input::SandboxReady { pod, attempt, ips: vec!["127.0.0.2".into()] },
            Action::PullImage { instance } => Input::ImageReady { instance, image_id: "sha256:1".into(), pulled: None },
            Action::Start { instance } => {
                self.running.insert(instance.clone());
                Input::Started { instance, id: "husk://1".into() }
            }
            Action::Kill { instance } => return self.exit(instance, Outcome::Signal(9)),
            Action::Teardown { pod, attempt } => Input::TornDown { pod, attempt },
            Action::UpdateResources { instance, revision, .. } if succeeds => {
                Input::ResourcesUpdated { instance, revision }
            }
            Action::UpdateResources { instance, revision, .. } => {
                Input::ResourcesFailed { instance, revision, message: "not now".into() }
            }
            // Guests ignore their stop signal.
            _ => return,
        };
        self.step(Some(input));
    }

    fn check(&self) {
        let used = self.node.used().get("cpu").map_or(0, Quantity::milli_value);
        assert!(used <= CAPACITY_MILLI, "{used} of {CAPACITY_MILLI} are allocated");
        // The highest-priority pod that waits only for CPU must not fit. Resources may be reserved for it, so the
        // others are not checked.
        let waits = |pod: &&PodUid| {
            let conditions = &self.node.status(pod).expect("the pod exists").conditions;
            let scheduled = conditions.iter().find(|c| c.kind == "PodScheduled").expect("PodScheduled is set");
            scheduled.status == ConditionStatus::False
                && scheduled.message == "0/1 nodes are available: 1 Insufficient cpu."
        };
        let spec = |pod: &PodUid| self.node.spec(pod).expect("the pod exists");
        let max_priority = self.node.pods().filter(waits).map(|pod| spec(pod).priority()).max();
        let first: Vec<&PodUid> =
            self.node.pods().filter(waits).filter(|pod| Some(spec(pod).priority()) == max_priority).collect();
        if let [pod] = first[..] {
            let wants = spec(pod).containers[0].resources.requests["cpu"].milli_value();
            assert!(used + wants > CAPACITY_MILLI, "{pod} waits for {wants} although only {used} are allocated");
        }
    }

    /// Deletes all pods and checks that nothing remains.
    fn assert_clean_after_deleting_all(mut self) {
        for pod in 0..PODS {
            self.apply_operation(Operation::Delete { pod });
        }
        for _ in 0..20 {
            self.apply_operation(Operation::Answer { succeeds: true });
            self.apply_operation(Operation::Wait { seconds: 5 });
        }
        assert_eq!(self.node.pods().count(), 0);
        assert!(self.node.used().is_empty(), "{:?} was not released", self.node.used());
        assert_eq!(self.node.next_wake(), None);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    // spec: RES-08
    #[test]
    fn resources_are_never_overcommitted(operations in proptest::collection::vec(operation(), 1..60)) {
        let mut world = World::new();
        for operation in operations {
            world.apply_operation(operation);
        }
        world.assert_clean_after_deleting_all();
    }
}
