//! Invariants, checked at every step against the core's inputs and actions.
//!
//! Each action is checked only against the pod that it concerns, so the cost of a step does not depend on the number of
//! pods. [`InvariantChecker::check_all`] checks every pod and runs periodically.

mod actions;
mod interruption;
mod model;
mod post_start;
mod status;

use std::collections::{BTreeSet, HashMap};

use husk_core::eviction::Pressure;
use husk_core::io::PodUid;
use husk_core::record::Interruption;
use husk_core::spec::{ResourceList, RestartPolicy};
use husk_core::{Input, Instant, Node};

pub(crate) use self::actions::check_record;
use self::model::{ContainerModel, PodModel, Role, Sandbox};
use crate::broken::{Violation, rule};
use crate::scenario::Subject;

/// Tracks the expected state of the node and checks the invariants.
#[derive(Default)]
pub(crate) struct InvariantChecker {
    pods: Vec<PodModel>,
    by_uid: HashMap<PodUid, usize>,
    /// The node's allocatable resources.
    allocatable: Option<ResourceList>,
    /// Resources allocated as of the previous step.
    used: ResourceList,
    shutting_down: bool,
    /// The shutdown suspends pods instead of terminating them.
    suspending: bool,
    pressures: BTreeSet<Pressure>,
    /// Number of pods created so far.
    accepted: u64,
}

impl InvariantChecker {
    /// Creates a checker for the given pods.
    pub(crate) fn new(subjects: &[Subject]) -> Self {
        let pods: Vec<_> = subjects.iter().map(PodModel::new).collect();
        let by_uid = pods.iter().enumerate().map(|(n, pod)| (pod.uid.clone(), n)).collect();
        Self { pods, by_uid, ..Self::default() }
    }

    /// Records an input before the core receives it.
    pub(crate) fn input(&mut self, input: &Input) {
        match input {
            Input::NodeChanged { state } => {
                // Admitted pods stay, even if they exceed the new capacity.
                self.allocatable.clone_from(&state.allocatable);
                return;
            }
            Input::Pressure { resource, shortage } => {
                if shortage.is_some() {
                    self.pressures.insert(*resource);
                } else {
                    self.pressures.remove(resource);
                }
                return;
            }
            Input::Shutdown { grace, .. } => {
                self.suspending |= !self.shutting_down && grace.is_zero();
                self.shutting_down = true;
                return;
            }
            _ => {}
        }
        let Some(pod) = input.pod().and_then(|uid| self.by_uid.get(&uid)).map(|index| &mut self.pods[*index]) else {
            return;
        };
        if matches!(input, Input::Applied { .. }) && !pod.known {
            self.accepted += 1;
            pod.accepted = self.accepted;
        }
        pod.input(input);
    }

    /// Records that the agent has stopped, along with all instances.
    pub(crate) fn interrupted(&mut self, interruption: Interruption) {
        (self.shutting_down, self.suspending) = (false, false);
        self.pressures.clear();
        self.allocatable = None;
        self.used.clear();
        for pod in &mut self.pods {
            pod.interrupted(interruption);
        }
    }

    /// Extends the deletion deadlines after the node was suspended for `by`.
    pub(crate) fn extend_deadlines(&mut self, by: std::time::Duration) {
        for pod in &mut self.pods {
            pod.limit = pod.limit.map(|limit| limit + by);
        }
    }

    /// Checks the node's allocation after all actions of a step have been drained.
    pub(crate) fn settled(&mut self, now: Instant, node: &Node) -> Result<(), Violation> {
        if *node.used() == self.used {
            return Ok(());
        }
        for (resource, used) in node.used() {
            let capacity = |has| husk_core::admission::capacity(has, resource);
            let Some(has) = self.allocatable.as_ref().and_then(capacity) else { continue };
            let grew = self.used.get(resource).is_none_or(|before| used > before);
            rule!(*used <= has || !grew, now, "allocation does not exceed capacity", "{resource}: {used} of {has}");
        }
        self.used.clone_from(node.used());
        Ok(())
    }

    /// Checks every pod.
    pub(crate) fn check_all(&self, now: Instant, node: &Node) -> Result<(), Violation> {
        let mut oldest_by_name = HashMap::<(&str, &str), u64>::new();
        for pod in self.pods.iter().filter(|pod| pod.exists()) {
            let first = oldest_by_name.entry((&pod.namespace, &pod.name)).or_insert(pod.accepted);
            *first = pod.accepted.min(*first);
        }
        for pod in &self.pods {
            let blocked =
                oldest_by_name.get(&(&*pod.namespace, &*pod.name)).is_some_and(|first| *first != pod.accepted);
            pod.check_limit(now)?;
            if pod.exists() && !pod.gone && !blocked && !self.suspending {
                pod.check_progress(now, node)?;
            }
        }
        self.check_sum(now, node)
    }

    /// Checks that the node's pod count equals the number of admitted pods.
    fn check_sum(&self, now: Instant, node: &Node) -> Result<(), Violation> {
        let admitted = self.pods.iter().filter(|pod| pod.holds_allocation()).count();
        let counted = node.used().get("pods").map_or(0, |pods| pods.value());
        rule!(
            i64::try_from(admitted) == Ok(counted),
            now,
            "the node counts admitted pods",
            "counted {counted}, admitted {admitted}"
        );
        Ok(())
    }

    /// Checks the final state, when nothing is pending.
    pub(crate) fn check_end(&self, now: Instant, node: &Node) -> Result<(), Violation> {
        let left: Vec<_> =
            self.pods.iter().filter(|pod| pod.exists() && pod.deletion_requested).map(|pod| &pod.uid).collect();
        rule!(left.is_empty(), now, "deleted pods are removed", "{left:?} still exist and nothing is pending");
        for pod in &self.pods {
            let alive: Vec<_> = pod.containers.iter().filter(|c| c.alive.is_some()).map(|c| &c.name).collect();
            rule!(
                pod.exists() || alive.is_empty(),
                now,
                "no container outlives its pod",
                "{alive:?} of {} still run",
                pod.uid
            );
        }
        self.check_all(now, node)
    }

    /// Returns whether the node is under pressure or shutting down.
    pub(crate) fn is_under_pressure(&self) -> bool {
        self.shutting_down || !self.pressures.is_empty()
    }

    fn pod_mut(&mut self, uid: &PodUid) -> Option<&mut PodModel> {
        self.by_uid.get(uid).map(|index| &mut self.pods[*index])
    }
}

impl PodModel {
    /// Checks that the pod is making progress: an operation is in flight or a retry is scheduled.
    fn check_progress(&self, now: Instant, node: &Node) -> Result<(), Violation> {
        // A static pod that ended need not have a terminal phase.
        let over = self.phase.is_terminal() || self.torn_down || self.is_static && self.terminated_by_node;
        if !self.scheduled || (over && !self.deletion_requested) {
            return Ok(());
        }
        let busy = |container: &ContainerModel| self.is_busy(container, node);
        let sandbox = matches!(self.sandbox, Sandbox::Ordered | Sandbox::Ending | Sandbox::Failed);
        rule!(
            sandbox || self.containers.iter().any(busy),
            now,
            "no pod is stuck",
            "no progress in {}, phase {}",
            self.uid,
            self.phase.as_str()
        );
        let is_initializing = sandbox || self.restart_all || !self.initialized(node) || self.misses_sidecars(node);
        if self.deletion_requested || self.terminated_by_node || is_initializing {
            return Ok(());
        }
        for container in self.containers.iter().filter(|c| c.role == Role::App && c.rule_count == 0) {
            let policy = container.policy.unwrap_or(self.policy);
            let is_progressing =
                busy(container) || policy != RestartPolicy::Always || self.may_wait_for_post_start(container, node);
            rule!(
                is_progressing,
                now,
                "containers with policy Always are retried",
                "{} of {} is not running and has no retry scheduled",
                container.name,
                self.uid
            );
        }
        Ok(())
    }
}
