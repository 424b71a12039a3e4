//! The Deployment controller.
//!
//! Unlike upstream's, it counts pods itself instead of reading the statuses of its ReplicaSets. Those lag behind the
//! pods and are lost in a restart, so decisions based on them could exceed `maxSurge` or `maxUnavailable`.

mod blocked;
mod conditions;
mod revisions;
mod scaling;
mod status;

use husk_api::{RolloutLimits, view};
use serde_json::Value;

use self::conditions::Conditions;
use crate::replica_set::{self, PodCounts};
use crate::{Context, Plan, PodInfo, json, order};

const REVISION: &str = "deployment.kubernetes.io/revision";
const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";

/// A ReplicaSet of the Deployment, with its pods.
pub(crate) struct Set<'a> {
    object: &'a Value,
    pods: Vec<&'a PodInfo>,
    counts: PodCounts,
    /// `spec.replicas`, including the planned change.
    replicas: i64,
}

impl<'a> Set<'a> {
    pub(crate) fn new(context: Context<'_>, object: &'a Value, pods: Vec<&'a PodInfo>) -> Self {
        let counts = PodCounts::new(object, &pods, context.now);
        Self { object, pods, counts, replicas: replica_set::spec(object).replicas().unwrap_or(0) }
    }

    fn spec(&self) -> view::ReplicaSetSpec<'a> {
        replica_set::spec(self.object)
    }

    fn name(&self) -> &'a str {
        json::name(self.object)
    }

    /// Returns the value of a numeric annotation.
    fn annotation(&self, key: &str) -> Option<i64> {
        view::meta(self.object).annotations().get(key)?.parse().ok()
    }

    fn revision(&self) -> i64 {
        self.annotation(REVISION).unwrap_or(0)
    }

    /// Returns the number of available pods that remain when the set has reached its size.
    fn available(&self) -> i64 {
        self.counts.available.min(self.replicas)
    }

    fn has_running_pods(&self) -> bool {
        self.counts.active + self.counts.terminating > 0
    }
}

/// The state of one reconciliation.
struct Rollout<'a> {
    context: Context<'a>,
    deployment: &'a Value,
    spec: view::DeploymentSpec<'a>,
    /// The name of the ReplicaSet that could not be created because another object has it.
    taken_name: Option<&'a str>,
    /// The ReplicaSets, oldest first.
    sets: Vec<Set<'a>>,
    /// Index of the ReplicaSet that has the Deployment's template.
    new: Option<usize>,
    replicas: i64,
    is_rolling: bool,
    max_surge: i64,
    max_unavailable: i64,
    collision_count: Option<i64>,
    conditions: Conditions,
    plan: Plan,
}

/// Reconciles a Deployment. `is_clock_set` restarts the progress deadline after a jump of the wall clock.
pub(crate) fn reconcile(
    context: Context<'_>,
    deployment: &Value,
    sets: Vec<Set<'_>>,
    is_clock_set: bool,
    taken_name: Option<&str>,
) -> Plan {
    let mut rollout = Rollout::new(context, deployment, sets, taken_name);
    let is_paused = rollout.spec.paused() == Some(true);
    if json::is_deleted(deployment) {
        return rollout.finish();
    }
    rollout.report_pause(is_paused);
    rollout.update_revision(is_paused);
    if is_paused || rollout.is_resized() {
        rollout.conditions.remove(blocked::CONDITION);
        rollout.resize();
    } else {
        let old_replicas = rollout.old_replicas();
        if rollout.is_rolling {
            rollout.roll()
        } else {
            rollout.recreate()
        }
        rollout.report_blockage();
        rollout.report_progress(rollout.old_replicas() < old_replicas, is_clock_set);
    }
    if is_paused || rollout.is_complete() {
        rollout.trim_history();
    }
    rollout.finish()
}

impl<'a> Rollout<'a> {
    fn new(context: Context<'a>, deployment: &'a Value, mut sets: Vec<Set<'a>>, taken_name: Option<&'a str>) -> Self {
        // Revisions order the sets even if the clock was wrong when they were created.
        order::sort_by_key(&mut sets, |set| (set.revision(), view::meta(set.object).creation_timestamp(), set.name()));

        let spec = view::Deployment::new(deployment).spec();
        let replicas = spec.replicas().unwrap_or(1);
        let is_rolling = spec.strategy().type_() != "Recreate";
        let RolloutLimits { max_surge, max_unavailable } = RolloutLimits::new(spec);
        let mut rollout = Self {
            context,
            deployment,
            spec,
            taken_name,
            sets,
            new: None,
            replicas,
            is_rolling,
            max_surge,
            max_unavailable,
            collision_count: view::Deployment::new(deployment).status().collision_count(),
            conditions: Conditions::new(&deployment["status"], context.now),
            plan: Plan::default(),
        };
        rollout.new = rollout.find_new_set();
        rollout
    }

    fn new_set(&self) -> Option<&Set<'a>> {
        self.sets.get(self.new?)
    }

    /// Returns the indexes of the sets with other templates, oldest first.
    fn old_indexes(&self) -> impl Iterator<Item = usize> + use<> {
        let new = self.new;
        (0..self.sets.len()).filter(move |index| Some(*index) != new)
    }

    fn old_sets(&self) -> impl Iterator<Item = &Set<'a>> {
        self.old_indexes().map(|index| &self.sets[index])
    }

    fn old_replicas(&self) -> i64 {
        self.old_sets().map(|set| set.replicas).sum()
    }

    /// Returns the sum of a number over all sets.
    fn total(&self, number: fn(&Set<'a>) -> i64) -> i64 {
        self.sets.iter().map(number).sum()
    }
}
