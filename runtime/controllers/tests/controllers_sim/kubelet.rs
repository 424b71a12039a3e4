//! The lifecycle core as a kubelet. The image of a container selects its behaviour:
//!
//! | Image | Behaviour |
//! |---|---|
//! | `missing` | The pull fails until the node is repaired. |
//! | `greedy` | The pod is evicted right after its start, until the node is repaired. |
//! | `task` | The container exits with 0 after three seconds. |
//! | `flaky` | Like `task`, but one run in three exits with 1. |
//! | any other | The container runs until it is stopped. |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use husk_api::{WallClockEpoch, core_meta, core_spec, k8s, status_object};
use husk_controllers::{Target, Write};
use husk_core::admission::NodeState;
use husk_core::host_ports::HostPort;
use husk_core::io::{InstanceRef, Outcome, PodUid};
use husk_core::quantity::Quantity;
use husk_core::record::Interruption;
use husk_core::{Action, Input, Instant, Node};
use serde_json::{Value, json};

use crate::controllers_sim::api::{Api, items, target, text};

/// A peripheral of which the node has one.
pub(crate) const RELAY: &str = "gpio.husk.dev/relay";

#[derive(Default)]
pub(crate) struct Kubelet {
    node: Node,
    pods: BTreeMap<PodUid, Target>,
    /// The pods whose deletion the core has received.
    deleted: BTreeSet<PodUid>,
    /// Results of actions, by due time and sequence number.
    due: BTreeMap<(Instant, u64), Input>,
    sequence: u64,
    /// Number of API changes that have been handled.
    cursor: usize,
    pub(crate) is_repaired: bool,
}

impl Kubelet {
    /// Starts the node, and restores the pods of its previous run.
    pub(crate) fn boot(&mut self, api: &mut Api, now: Instant, epoch: WallClockEpoch) {
        let before = std::mem::take(&mut self.node);
        let mut records: Vec<_> = before.pods().filter_map(|uid| before.record(uid)).collect();
        records.sort_by_key(|record| record.accepted());
        self.due.clear();
        for record in records {
            if let Some(pod) = api.get(&self.pods[record.uid()]) {
                self.node.set_host_ports(record.uid(), host_ports(&pod));
            }
            self.node.handle(now, Input::Restored { record: Box::new(record), after: Interruption::Reboot });
        }
        let amounts = [("pods", "110"), (RELAY, "1")];
        let allocatable = Some(amounts.map(|(name, amount)| (name.into(), Quantity::parse(amount).unwrap())).into());
        self.node
            .handle(now, Input::NodeChanged { state: Box::new(NodeState { allocatable, ..NodeState::default() }) });
        self.step(api, now, epoch);
    }

    pub(crate) fn next_wake(&self) -> Option<Instant> {
        self.due.keys().next().map(|key| key.0).into_iter().chain(self.node.next_wake()).min()
    }

    pub(crate) fn has_work(&self, api: &Api, now: Instant) -> bool {
        self.cursor < api.changes.len() || self.next_wake().is_some_and(|due| due <= now)
    }

    /// Evicts a pod as for a shortage of disk space.
    pub(crate) fn evict(&mut self, now: Instant, uid: &str) {
        self.schedule(now, 0, Input::LimitExceeded { pod: uid.into(), message: "too much storage".into() });
    }

    /// Handles all changes of pods and all results that are due.
    pub(crate) fn step(&mut self, api: &mut Api, now: Instant, epoch: WallClockEpoch) {
        while let Some((object, is_removed)) = api.changes.get(self.cursor) {
            self.cursor += 1;
            if object["kind"] == "Pod" && object["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_null() {
                self.apply(object, *is_removed, now);
            }
        }
        self.node.advance(now);
        while let Some(entry) = self.due.first_entry().filter(|entry| entry.key().0 <= now) {
            self.node.handle(now, entry.remove());
        }
        while let Some(action) = self.node.poll_action() {
            self.perform(api, action, now, epoch);
        }
    }

    fn apply(&mut self, object: &Value, is_removed: bool, now: Instant) {
        let uid = PodUid::from(text(&object["metadata"]["uid"]));
        if self.pods.insert(uid.clone(), target(object)).is_none() {
            let pod: k8s::Pod = husk_api::from_json(object).unwrap();
            self.node.set_host_ports(&uid, host_ports(object));
            self.node.handle(now, Input::Applied { meta: core_meta(&pod), spec: Box::new(core_spec(&pod)) });
        }
        let grace_seconds = object["metadata"]["deletionGracePeriodSeconds"].as_i64();
        if grace_seconds.is_some() && (self.deleted.insert(uid.clone()) || is_removed) {
            self.node.handle(now, Input::DeleteRequested { pod: uid, grace_seconds });
        }
    }

    fn schedule(&mut self, now: Instant, millis: u64, input: Input) {
        self.sequence += 1;
        self.due.insert((now + Duration::from_millis(millis), self.sequence), input);
    }

    fn image(&self, instance: &InstanceRef) -> String {
        self.node.spec(&instance.pod).map(|spec| spec.containers[0].image.clone()).unwrap_or_default()
    }

    fn perform(&mut self, api: &mut Api, action: Action, now: Instant, epoch: WallClockEpoch) {
        let exit = |instance, outcome| Input::Exited { instance, outcome, message: String::new() };
        match action {
            Action::SetUp { pod, attempt } => {
                self.schedule(now, 10, Input::SandboxReady { pod, attempt, ips: vec!["10.0.0.2".into()] })
            }
            Action::PullImage { instance } if self.image(&instance) == "missing" && !self.is_repaired => {
                self.schedule(
                    now,
                    100,
                    Input::ImageFailed { instance, reason: "ErrImagePull".into(), message: "not found".into() },
                );
            }
            Action::PullImage { instance } => {
                let millis = self.sequence % 4 * 400;
                self.schedule(now, millis, Input::ImageReady { instance, image_id: "sha256:0".into(), pulled: None });
            }
            Action::Start { instance } => {
                self.schedule(now, 10, Input::Started { instance: instance.clone(), id: "husk://0".into() });
                match self.image(&instance).as_str() {
                    "task" => self.schedule(now, 3000, exit(instance, Outcome::Code(0))),
                    "flaky" => {
                        self.schedule(now, 3000, exit(instance, Outcome::Code(self.sequence.is_multiple_of(3).into())))
                    }
                    "greedy" if !self.is_repaired => self.evict(now + Duration::from_millis(20), &instance.pod.0),
                    _ => {}
                }
            }
            Action::Signal { instance, .. } => self.schedule(now, 1000, exit(instance, Outcome::Signal(15))),
            Action::Kill { instance } => self.schedule(now, 1, exit(instance, Outcome::Signal(9))),
            Action::Teardown { pod, attempt } => self.schedule(now, 10, Input::TornDown { pod, attempt }),
            // The object of a pod can be gone already.
            Action::StatusChanged { pod } => {
                if let Some(status) = self.node.status(&pod) {
                    let status = json!(status_object(status, &epoch));
                    let _ = api.perform(&Write::Status { target: self.pods[&pod].clone(), status });
                }
            }
            Action::Gone { pod } => {
                let _ = api.patch(&self.pods[&pod], &json!({"metadata": {"deletionGracePeriodSeconds": 0}}));
            }
            _ => {}
        }
    }
}

fn host_ports(pod: &Value) -> Vec<HostPort> {
    let ports = items(&pod["spec"]["containers"][0]["ports"]).iter().filter_map(|port| port["hostPort"].as_u64());
    ports.map(|port| HostPort { protocol: "TCP".into(), ip: None, port: port.try_into().unwrap() }).collect()
}
