//! The StatefulSet controller.

mod claims;
mod identity;
mod replicas;

use std::collections::BTreeMap;
use std::ops::Range;

use k8s_openapi::api::apps::v1::{ControllerRevision, RollingUpdateStatefulSetStrategy, StatefulSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use crate::sets::revisions::{History, REVISION_LABEL};
use crate::status_draft::StatusDraft;
use crate::timing::is_available;
use crate::{Context, Kind, Plan, PodInfo, Target, order, unscheduled};

/// The input of one reconciliation.
struct Input<'a> {
    context: Context<'a>,
    set: &'a StatefulSet,
    history: &'a History<'a>,
    /// The pods by their ordinals.
    pods: BTreeMap<usize, &'a PodInfo>,
    /// The claims by their names.
    claims: BTreeMap<&'a str, &'a ObjectMeta>,
    /// The ordinals that need a pod.
    ordinals: Range<usize>,
    /// Name of the revision of the pods below the partition.
    current: &'a str,
    /// Name of the revision of the present template.
    update: &'a str,
}

/// Reconciles a StatefulSet.
pub fn reconcile(
    context: Context<'_>,
    set: &StatefulSet,
    revisions: &[ControllerRevision],
    pods: &[&PodInfo],
    claims: &[&ObjectMeta],
) -> Plan {
    let mut plan = Plan::default();
    let (kind, stored) = (Kind::of::<StatefulSet>(), set.status.as_ref());
    let mut status = StatusDraft::new(Target::new(kind, &set.metadata), json!(stored), context.now);
    let history = History { kind, owner: &set.metadata, revisions, hash_label: "controller.kubernetes.io/hash" };
    let collisions = stored.and_then(|stored| stored.collision_count).unwrap_or(0);
    let latest = history.update(context, &set.spec.template, collisions, &mut plan);
    status.set("collisionCount", latest.collisions.into());

    let name = set.metadata.name.as_deref().unwrap_or_default();
    let pods: BTreeMap<usize, &PodInfo> =
        order::tree(pods.iter().filter_map(|pod| Some((identity::ordinal(name, pod.name())?, *pod))));
    // If the status was lost, the lowest ordinal has the current revision, because it is updated last.
    let recorded = stored.and_then(|stored| stored.current_revision.as_deref());
    let mut candidates = recorded.into_iter().chain(pods.values().map(|pod| revision(pod)));
    let current = candidates.find(|name| history.find(name).is_some()).unwrap_or(&latest.name);
    let start = count(set.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0));
    let input = Input {
        context,
        set,
        history: &history,
        pods,
        claims: order::tree(claims.iter().map(|claim| (claim.name.as_deref().unwrap_or_default(), *claim))),
        ordinals: start..start + count(set.spec.replicas.unwrap_or(1)),
        current,
        update: &latest.name,
    };
    let mut is_limited = false;
    if latest.is_usable {
        // A claim must name its pod as the owner before the pod is deleted.
        claims::update_owners(&input, &mut plan);
        is_limited = replicas::manage(&input, &mut plan);
    }
    let limit = is_limited.then(|| unscheduled::message("replicas"));
    status.report_create_error(Context { create_error: context.create_error.or(limit.as_deref()), ..context });
    let current = input.report(&mut status, &mut plan);
    status.write(&mut plan);
    if latest.is_usable {
        let in_use: Vec<&str> = input.pods.values().map(|pod| revision(pod)).chain([current, input.update]).collect();
        history.prune(set.spec.revision_history_limit, &in_use, &mut plan);
    }
    plan
}

impl<'a> Input<'a> {
    fn name(&self) -> &'a str {
        self.set.metadata.name.as_deref().unwrap_or_default()
    }

    fn is_rolling(&self) -> bool {
        let kind = self.set.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
        matches!(kind, None | Some("RollingUpdate"))
    }

    fn rolling_update(&self) -> Option<&'a RollingUpdateStatefulSetStrategy> {
        self.set.spec.update_strategy.as_ref()?.rolling_update.as_ref().filter(|_| self.is_rolling())
    }

    /// Returns whether an ordinal is exempt from the update. The partition is relative to the first ordinal.
    fn is_below_partition(&self, ordinal: usize) -> bool {
        ordinal < self.ordinals.start + count(self.rolling_update().and_then(|update| update.partition).unwrap_or(0))
    }

    /// Returns the revision with which the pod of an ordinal is created.
    fn revision_for(&self, ordinal: usize) -> &'a str {
        if self.is_below_partition(ordinal) { self.current } else { self.update }
    }

    fn is_available(&self, pod: &PodInfo, plan: &mut Plan) -> bool {
        is_available(pod, self.set.spec.min_ready_seconds, self.context.now, plan)
    }

    /// Sets the counters and the revisions, and returns the new current revision.
    fn report(&self, status: &mut StatusDraft, plan: &mut Plan) -> &'a str {
        let pods = || self.pods.values().copied();
        let with_revision =
            |name| pods().filter(|pod| !pod.is_deleted() && !pod.is_restored() && revision(pod) == name).count();
        let ready = pods().filter(|pod| pod.is_active() && pod.is_ready()).count();
        let is_healthy = ready == self.ordinals.len() && ready == self.pods.len();
        let current = if is_healthy && with_revision(self.update) == ready { self.update } else { self.current };
        status.set("observedGeneration", json!(self.set.metadata.generation));
        status.set("replicas", self.pods.len().into());
        status.set_count("readyReplicas", ready);
        status.set("availableReplicas", pods().filter(|pod| self.is_available(pod, plan)).count().into());
        status.set_count("currentReplicas", with_revision(current));
        status.set_count("updatedReplicas", with_revision(self.update));
        status.set("currentRevision", current.into());
        status.set("updateRevision", self.update.into());
        current
    }
}

/// Returns the name of a pod's revision.
fn revision(pod: &PodInfo) -> &str {
    pod.label(REVISION_LABEL).unwrap_or_default()
}

fn count(number: i32) -> usize {
    number.try_into().unwrap_or(0)
}
