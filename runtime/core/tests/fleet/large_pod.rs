//! The life of one pod with many containers.

use husk_core::io::{Action, Input};
use husk_core::spec::{ContainerSpec, PodMeta, PodSpec, RestartPolicy};
use husk_core::status::PodStatus;
use husk_core::{Instant, Node};

use super::{probe, successful_response_to};

/// How the pending responses reach the node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    Single,
    Batched,
}

/// The observations from a pod's creation to its removal.
#[derive(Default)]
pub(crate) struct Life {
    pub(crate) inputs: u64,
    pub(crate) statuses: u64,
    pub(crate) records: u64,
    /// The actions other than those for statuses and records.
    pub(crate) actions: Vec<Action>,
    /// The status just before the deletion.
    pub(crate) running: PodStatus,
}

/// Returns a spec with this many init containers, sidecars and app containers, none of them in the order of their names.
pub(crate) fn spec([init, sidecars, apps]: [usize; 3]) -> PodSpec {
    let plain = |prefix, number| ContainerSpec { name: format!("{prefix}{number}"), ..ContainerSpec::default() };
    let probed = |prefix, number| ContainerSpec { readiness_probe: Some(probe(10)), ..plain(prefix, number) };
    let sidecar = |number| ContainerSpec { restart_policy: Some(RestartPolicy::Always), ..probed("sidecar", number) };

    let init = (0..init).rev().map(|number| plain("init", number));
    PodSpec {
        init_containers: init.chain((0..sidecars).rev().map(sidecar)).collect(),
        containers: (0..apps).rev().map(|number| probed("app", number)).collect(),
        ..PodSpec::default()
    }
}

/// Starts a pod, and deletes it once it is ready.
pub(crate) fn live(spec: PodSpec, delivery: Delivery) -> Life {
    let mut node = Node::default();
    let mut life = Life::default();
    let meta = PodMeta { name: "large".into(), uid: "large".into(), ..PodMeta::default() };

    life.settle(&mut node, Input::Applied { meta, spec: Box::new(spec) }, delivery);
    life.running = node.status(&"large".into()).expect("a status").clone();
    assert!(life.running.container_statuses.iter().all(|status| status.ready));

    life.settle(&mut node, Input::DeleteRequested { pod: "large".into(), grace_seconds: None }, delivery);
    assert_eq!(node.pods().count(), 0);
    life
}

impl Life {
    /// Passes an input to the node, and responds to its actions until none is left.
    fn settle(&mut self, node: &mut Node, input: Input, delivery: Delivery) {
        let mut pending = vec![input];
        for _ in 0..10_000 {
            if delivery == Delivery::Batched && pending.len() > 1 {
                node.begin_batch(Instant::ZERO);
            }
            for input in pending.drain(..) {
                self.inputs += 1;
                node.handle(Instant::ZERO, input);
            }
            node.end_batch();

            while let Some(action) = node.poll_action() {
                self.respond(action, &mut pending);
            }
            if pending.is_empty() {
                return;
            }
        }
        panic!("the pod does not settle");
    }

    fn respond(&mut self, action: Action, pending: &mut Vec<Input>) {
        match &action {
            Action::StatusChanged { .. } => self.statuses += 1,
            Action::Persist { .. } => self.records += 1,
            _ => self.actions.push(action.clone()),
        }

        pending.push(match action {
            Action::Start { instance } if instance.container.starts_with("init") => {
                Input::Exited { instance, outcome: husk_core::io::Outcome::Code(0), message: String::new() }
            }
            action => match successful_response_to(action) {
                Some(response) => response,
                None => return,
            },
        });
    }
}
