//! Collects the inputs of a controller and calls it.

use husk_api::{DecodeError, from_json, view};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, NodeSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::index::{Entry, Index};
use crate::kinds::{
    self, CLAIM, CRON_JOB, DAEMON_SET, DEPLOYMENT, JOB, NODE, POD, REPLICA_SET, REVISION, STATEFUL_SET,
};
use crate::{Context, Kind, Plan, Target, cron_job, daemon_set, deployment, job, json, replica_set, stateful_set};

/// Returns the objects that the controller of an object reads. Pods are read from the index instead.
pub(super) fn reads(index: &Index, uid: &str, entry: &Entry) -> Vec<Target> {
    let children = index.children(uid).filter(|(_, child)| kinds::children(entry.kind).contains(&child.kind));
    let others = children.chain(index.wanted(entry)).filter(|(_, other)| other.kind != POD);
    // A Job expires after its CronJob has recorded it.
    let owner = entry.controller().filter(|owner| entry.is_expiring_job && owner.kind == Some(CRON_JOB));
    let owner = owner.and_then(|owner| Some((&owner.uid, index.get(&owner.uid)?)));
    let others = others.chain(owner.filter(|(_, owner)| owner.can_own(entry)));
    others.map(|(uid, other)| other.target(uid)).chain([entry.target(uid)]).collect()
}

/// The events before a reconciliation that no object records.
#[derive(Clone, Copy)]
pub(super) struct Past<'a> {
    /// Whether the wall clock has jumped.
    pub(super) is_clock_set: bool,
    /// The time until which a Job must not replace failed pods.
    pub(super) backoff_end: Option<Timestamp>,
    /// The name that was in use, if that is the cause of [`Context::create_error`].
    pub(super) taken_name: Option<&'a str>,
}

/// Calls the controller of an object.
pub(super) fn reconcile(
    index: &Index,
    context: Context<'_>,
    (kind, object): (Kind, &Value),
    loaded: &[&Value],
    Past { is_clock_set, backoff_end, taken_name }: Past<'_>,
) -> Result<Plan, DecodeError> {
    let uid = json::uid(object);
    let pods = index.pods(uid);
    let all = |kind: Kind| loaded.iter().copied().filter(move |found| view::Object::new(found).kind() == kind.name);
    let owned = |kind| all(kind).filter(|child| view::meta(child).controller().is_some_and(|it| it.uid() == uid));
    let revisions = || owned(REVISION).map(from_json).collect::<Result<Vec<_>, _>>();
    Ok(match kind {
        DEPLOYMENT => {
            let sets = owned(REPLICA_SET).map(|set| deployment::Set::new(context, set, index.pods(json::uid(set))));
            deployment::reconcile(context, object, sets.collect(), is_clock_set, taken_name)
        }
        JOB => {
            let job = from_json(object)?;
            let is_awaited = all(CRON_JOB).filter_map(|it| from_json(it).ok()).any(|it| cron_job::awaits(&it, &job));
            job::reconcile_with(context, &job, &pods, job::Holds { backoff_end, is_awaited })
        }
        CRON_JOB => {
            // The specs are most of the Jobs' size, and the controller does not read them.
            let without_spec = |job: &Value| -> Result<Job, DecodeError> {
                Ok(Job { metadata: from_json(&job["metadata"])?, status: from_json(&job["status"])?, ..Job::default() })
            };
            let jobs: Vec<_> = owned(JOB).map(without_spec).collect::<Result<_, _>>()?;
            cron_job::reconcile(context, &from_json(object)?, &jobs)
        }
        DAEMON_SET => {
            let node = all(NODE).next().map(decode_node).transpose()?;
            daemon_set::reconcile(context, &from_json(object)?, &revisions()?, &pods, node.as_ref())
        }
        STATEFUL_SET => {
            let claims: Vec<ObjectMeta> =
                all(CLAIM).map(|claim| from_json(&claim["metadata"])).collect::<Result<_, _>>()?;
            let claims: Vec<&ObjectMeta> = claims.iter().collect();
            stateful_set::reconcile(context, &from_json(object)?, &revisions()?, &pods, &claims)
        }
        _ => replica_set::reconcile(context, kind, object, &pods),
    })
}

/// Decodes the fields of a Node that a DaemonSet depends on. The decoders of the others are then not linked.
fn decode_node(node: &Value) -> Result<Node, DecodeError> {
    let node = view::Node::new(node);
    let spec = NodeSpec { taints: from_json(&node.spec().taints().json().tree())?, ..NodeSpec::default() };
    Ok(Node { metadata: from_json(&node.meta().json().tree())?, spec: Some(spec), status: None })
}
