//! The DaemonSet controller for a cluster of one node.

mod placement;

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::Node;
use serde_json::json;

use self::placement::Fit;
use crate::sets::amount;
use crate::sets::revisions::{History, REVISION_LABEL};
use crate::status_draft::StatusDraft;
use crate::timing::{created_at, is_available};
use crate::unscheduled::Contention;
use crate::{Context, Kind, Plan, PodInfo, Target, order};

/// Type of the condition that reports a blocked rollout.
const PROGRESSING: &str = "Progressing";
/// Reason of the condition that reports a blocked rollout.
const SURGE_BLOCKED: &str = "SurgeBlocked";

/// The order in which an outdated pod and its replacement are stopped and started.
#[derive(Clone, Copy, PartialEq)]
enum Update {
    /// The outdated pod runs until someone deletes it.
    OnDelete,
    /// The outdated pod is removed first. On one node, every valid `maxUnavailable` without a surge permits that.
    StopFirst,
    /// The replacement becomes available first.
    Surge,
}

/// The input of one reconciliation.
struct Input<'a> {
    context: Context<'a>,
    set: &'a DaemonSet,
    pods: &'a [&'a PodInfo],
    node: &'a Node,
    fit: Fit,
    /// Hash of the latest revision.
    hash: &'a str,
}

/// Reconciles a DaemonSet. Nothing is planned until the node is known.
pub fn reconcile(
    context: Context<'_>,
    set: &DaemonSet,
    revisions: &[ControllerRevision],
    pods: &[&PodInfo],
    node: Option<&Node>,
) -> Plan {
    let mut plan = Plan::default();
    let Some(node) = node else { return plan };
    let kind = Kind::of::<DaemonSet>();
    let mut status = StatusDraft::new(Target::new(kind, &set.metadata), json!(set.status), context.now);
    let history = History { kind, owner: &set.metadata, revisions, hash_label: REVISION_LABEL };
    let collisions = set.status.as_ref().and_then(|status| status.collision_count).unwrap_or(0);
    let latest = history.update(context, &set.spec.template, collisions, &mut plan);
    if latest.collisions != collisions {
        status.set("collisionCount", latest.collisions.into());
    }
    let input = Input { context, set, pods, node, fit: placement::fit(set, node), hash: &latest.hash };
    status.report_create_error(context);
    if latest.is_usable {
        input.manage(&mut status, &mut plan);
        let hashes = pods.iter().filter_map(|pod| pod.label(REVISION_LABEL));
        history.prune(set.spec.revision_history_limit, &hashes.chain([input.hash]).collect::<Vec<_>>(), &mut plan);
    }
    input.report_mismatch(&mut plan);
    input.report(&mut status, &mut plan);
    status.write(&mut plan);
    plan
}

impl Input<'_> {
    fn is_updated(&self, pod: &PodInfo) -> bool {
        pod.label(REVISION_LABEL) == Some(self.hash)
    }

    fn is_available(&self, pod: &PodInfo, plan: &mut Plan) -> bool {
        is_available(pod, self.set.spec.min_ready_seconds, self.context.now, plan)
    }

    fn update(&self) -> Update {
        let strategy = self.set.spec.update_strategy.as_ref();
        let surge = strategy.and_then(|strategy| strategy.rolling_update.as_ref()?.max_surge.as_ref());
        // A pod on a node that accepts no new one is kept, because it could not be replaced.
        if self.fit != Fit::Run || strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete") {
            Update::OnDelete
        } else if surge.is_some_and(|surge| amount(surge).0 > 0) {
            Update::Surge
        } else {
            Update::StopFirst
        }
    }

    /// Creates and deletes pods.
    fn manage(&self, status: &mut StatusDraft, plan: &mut Plan) {
        let update = self.update();
        let mut active: Vec<&PodInfo> = self.pods.iter().copied().filter(|pod| pod.is_active()).collect();
        order::sort_by_key(&mut active, |pod| (!pod.is_ready(), created_at(pod), pod.name()));
        let best = |updated| active.iter().copied().find(|pod| self.is_updated(pod) == updated);
        let (old, new) = match update {
            _ if self.fit == Fit::Remove => (None, None),
            Update::OnDelete => (active.first().copied(), None),
            Update::StopFirst => (None, best(true)),
            Update::Surge => {
                let is_needed =
                    |old: &&PodInfo| best(true).is_none_or(|new| old.is_ready() && !self.is_available(new, plan));
                (best(false).filter(is_needed), best(true))
            }
        };
        let is_kept = |pod: &PodInfo| [old, new].into_iter().flatten().any(|kept| kept.name() == pod.name());
        plan.writes.extend(active.iter().filter(|pod| !is_kept(pod)).map(|pod| pod.delete()));
        report_blocked_surge(old.and(new), status, plan);

        let finished = || self.pods.iter().filter(|pod| pod.is_finished() && !pod.is_deleted());
        // During a back-off, a finished pod is kept because its status explains the failure.
        for pod in finished().filter(|_| self.fit != Fit::Run || self.context.create_error.is_none()) {
            plan.writes.push(pod.delete());
            self.record_replacement(pod, plan);
        }
        let has_room = match update {
            Update::Surge => new.is_none() && active.len() <= 1,
            _ => active.is_empty(),
        };
        // A terminating pod still holds its ports and peripherals, and counts towards the surge.
        let is_settled = finished().next().is_none() && !self.pods.iter().any(|pod| pod.is_terminating());
        if self.fit == Fit::Run && has_room && is_settled && self.context.create_error.is_none() {
            plan.writes.push(placement::create(self.set, self.node, self.hash));
        }
    }

    fn record_replacement(&self, pod: &PodInfo, plan: &mut Plan) {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let place = format!("{namespace}/{} on node {}", pod.name(), self.node.metadata.name.as_deref().unwrap_or(""));
        if pod.phase == "Failed" {
            plan.warning("FailedDaemonPod", format!("Found failed daemon pod {place}, will try to kill it"));
        } else {
            plan.normal("SucceededDaemonPod", format!("Found succeeded daemon pod {place}, will try to delete it"));
        }
    }

    /// Records an event if the template does not select the node, unless the stored status already reflects that.
    fn report_mismatch(&self, plan: &mut Plan) {
        let is_known = self.set.status.as_ref().is_some_and(|status| {
            status.observed_generation == self.set.metadata.generation && status.desired_number_scheduled == 0
        });
        if !is_known && self.fit == Fit::Remove && !placement::selects(self.set, self.node) {
            let message = format!(
                "No pod runs, because node {} does not match the template's nodeName, nodeSelector or node affinity; \
                 label the node, or change the template",
                self.node.metadata.name.as_deref().unwrap_or_default()
            );
            plan.normal("NoMatchingNode", message);
        }
    }

    /// Sets the counters. During a surge they describe the outdated pod, so the rollout ends when that pod is gone.
    fn report(&self, status: &mut StatusDraft, plan: &mut Plan) {
        let is_desired = self.fit == Fit::Run;
        let present = self.pods.iter().copied().filter(|pod| !(pod.is_deleted() && pod.is_finished()));
        let pod = present.min_by_key(|pod| (self.is_updated(pod), !pod.is_active(), !pod.is_ready()));
        let scheduled = pod.filter(|_| is_desired);
        let mut is_ready = false;
        let mut has_available = false;
        for pod in self.pods.iter().filter(|pod| is_desired && pod.is_active()) {
            is_ready |= pod.is_ready();
            has_available |= self.is_available(pod, plan);
        }
        status.set("observedGeneration", json!(self.set.metadata.generation));
        status.set("desiredNumberScheduled", u8::from(is_desired).into());
        status.set("currentNumberScheduled", u8::from(scheduled.is_some()).into());
        status.set("numberMisscheduled", u8::from(!is_desired && pod.is_some()).into());
        status.set("numberReady", u8::from(is_ready).into());
        status.set_count(
            "updatedNumberScheduled",
            scheduled.is_some_and(|pod| self.is_updated(pod) && !pod.is_restored()).into(),
        );
        status.set_count("numberAvailable", has_available.into());
        status.set_count("numberUnavailable", (is_desired && !has_available).into());
    }
}

/// Reports a surge pod that waits for something that the outdated pod can be holding.
fn report_blocked_surge(surge_pod: Option<&PodInfo>, status: &mut StatusDraft, plan: &mut Plan) {
    let scheduling = surge_pod.and_then(|pod| pod.condition("PodScheduled")).filter(|it| it.status == "False");
    let Some((pod, scheduling)) =
        surge_pod.zip(scheduling.filter(|it| Contention::from_condition(&it.message).is_some()))
    else {
        return status.remove_condition(PROGRESSING, SURGE_BLOCKED);
    };
    let message = format!(
        "Pod {} cannot start: {}. The old pod keeps its host ports, peripherals and other resources until the new pod \
         is available. Set spec.updateStrategy.rollingUpdate to maxSurge: 0 and maxUnavailable: 1, or delete the old pod",
        pod.name(),
        scheduling.message.trim_end_matches('.'),
    );
    if status.set_condition(PROGRESSING, false, SURGE_BLOCKED, &message) {
        plan.warning(SURGE_BLOCKED, message);
    }
}
