//! Invariants, checked at every step against the core's inputs and actions.
//!
//! Each action is checked only against the pod that it concerns, so the cost of a step does not depend on the number of
//! pods. [`Referee::check_all`] checks every pod and runs periodically.

mod order;
mod post_start;
mod seen;
mod status;

use std::collections::{BTreeSet, HashMap};

use husk_core::eviction::Pressure;
use husk_core::io::PodUid;
use husk_core::record::Interruption;
use husk_core::spec::{ResourceList, RestartPolicy};
use husk_core::{Input, Instant, Node};

pub(crate) use self::order::check_record;
use self::seen::{ContainerSeen, PodSeen, Role, Sandbox};
use crate::broken::{Broken, rule};
use crate::scenario::Subject;

/// Tracks the expected state of the node and checks the invariants.
pub(crate) struct Referee {
    pods: Vec<PodSeen>,
    by_uid: HashMap<PodUid, usize>,
    /// The node's allocatable resources.
    allocatable: Option<ResourceList>,
    /// Resources allocated as of the previous step.
    used: ResourceList,
    shutting_down: bool,
    /// The shutdown suspends pods instead of terminating them.
    suspending: bool,
    short_of: BTreeSet<Pressure>,
    accepted: u64,
}

impl Referee {
    /// Creates a checker for the given pods.
    pub(crate) fn new(subjects: &[Subject]) -> Self {
        let pods: Vec<_> = subjects.iter().map(PodSeen::new).collect();
        let by_uid = pods.iter().enumerate().map(|(n, pod)| (pod.uid.clone(), n)).collect();
        Self {
            pods,
            by_uid,
            allocatable: None,
            used: ResourceList::new(),
            shutting_down: false,
            suspending: false,
            short_of: BTreeSet::new(),
            accepted: 0,
        }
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
                    self.short_of.insert(*resource);
                } else {
                    self.short_of.remove(resource);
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
        let Some(pod) = input.pod().and_then(|uid| self.by_uid.get(&uid)).map(|place| &mut self.pods[*place]) else {
            return;
        };
        if matches!(input, Input::Applied { .. }) && !pod.known {
            self.accepted += 1;
            pod.accepted = self.accepted;
        }
        pod.input(input);
    }

    /// Records that the agent has stopped, along with all instances.
    pub(crate) fn interrupted(&mut self, after: Interruption) {
        (self.shutting_down, self.suspending) = (false, false);
        self.short_of.clear();
        self.allocatable = None;
        self.used.clear();
        for pod in &mut self.pods {
            pod.interrupted(after);
        }
    }

    /// Extends the deletion deadlines after the node was suspended for `by`.
    pub(crate) fn overslept(&mut self, by: std::time::Duration) {
        for pod in &mut self.pods {
            pod.limit = pod.limit.map(|limit| limit + by);
        }
    }

    /// Checks the node's allocation after all actions of a step have been drained.
    pub(crate) fn settled(&mut self, now: Instant, node: &Node) -> Result<(), Broken> {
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
    pub(crate) fn check_all(&self, now: Instant, node: &Node) -> Result<(), Broken> {
        let mut firsts = HashMap::<(&str, &str), u64>::new();
        for pod in self.pods.iter().filter(|pod| pod.exists()) {
            let first = firsts.entry((&pod.namespace, &pod.name)).or_insert(pod.accepted);
            *first = pod.accepted.min(*first);
        }
        for pod in &self.pods {
            let blocked = firsts.get(&(&*pod.namespace, &*pod.name)).is_some_and(|first| *first != pod.accepted);
            pod.check_limit(now)?;
            if pod.exists() && !pod.gone && !blocked && !self.suspending {
                pod.check_goes_on(now, node)?;
            }
        }
        self.check_sum(now, node)
    }

    /// Checks that the node's pod count equals the number of admitted pods.
    fn check_sum(&self, now: Instant, node: &Node) -> Result<(), Broken> {
        let seated = self.pods.iter().filter(|pod| pod.holds_place()).count();
        let counted = node.used().get("pods").map_or(0, |pods| pods.value());
        rule!(
            i64::try_from(seated) == Ok(counted),
            now,
            "the node counts admitted pods",
            "counted {counted}, admitted {seated}"
        );
        Ok(())
    }

    /// Checks the final state, when nothing is pending.
    pub(crate) fn check_end(&self, now: Instant, node: &Node) -> Result<(), Broken> {
        let left: Vec<_> = self.pods.iter().filter(|pod| pod.exists() && pod.asked_to_go).map(|pod| &pod.uid).collect();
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
    pub(crate) fn is_pressed(&self) -> bool {
        self.shutting_down || !self.short_of.is_empty()
    }

    fn seen(&mut self, uid: &PodUid) -> Option<&mut PodSeen> {
        self.by_uid.get(uid).map(|place| &mut self.pods[*place])
    }
}

impl PodSeen {
    /// Checks that the pod is making progress: an operation is in flight or a retry is scheduled.
    fn check_goes_on(&self, now: Instant, node: &Node) -> Result<(), Broken> {
        // A static pod that ended need not have a terminal phase.
        let over = self.phase.is_terminal() || self.torn_down || self.is_static && self.verdict;
        if !self.scheduled || (over && !self.asked_to_go) {
            return Ok(());
        }
        let busy = |container: &ContainerSeen| self.is_busy(container, node);
        let sandbox = matches!(self.sandbox, Sandbox::Ordered | Sandbox::Ending | Sandbox::Failed);
        rule!(
            sandbox || self.containers.iter().any(busy),
            now,
            "no pod is stuck",
            "no progress in {}, phase {}",
            self.uid,
            self.phase.as_str()
        );
        let begins = sandbox || self.restart_all || !self.initialized(node) || self.misses_sidecars(node);
        if self.asked_to_go || self.verdict || begins {
            return Ok(());
        }
        for container in self.containers.iter().filter(|c| c.role == Role::App && c.rules == 0) {
            let policy = container.policy.unwrap_or(self.policy);
            let goes_on =
                busy(container) || policy != RestartPolicy::Always || self.may_wait_for_post_start(container, node);
            rule!(
                goes_on,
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
