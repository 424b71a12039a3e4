//! Collects the inputs of a controller and calls it.

use husk_api::{DecodeError, from_json};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::index::{Entry, Index};
use crate::json::{self, items};
use crate::kinds::{
    self, CLAIM, CRON_JOB, DAEMON_SET, DEPLOYMENT, JOB, NODE, POD, REPLICA_SET, REVISION, STATEFUL_SET,
};
use crate::{Context, Kind, Plan, Target, cron_job, daemon_set, deployment, job, replica_set, stateful_set};

/// Returns the objects that the controller of an object reads. Pods are read from the index instead.
pub(super) fn reads(index: &Index, uid: &str, entry: &Entry) -> Vec<Target> {
    let children = index.children(uid).filter(|(_, child)| kinds::children(entry.kind).contains(&child.kind));
    let others = children.chain(index.wanted(entry)).filter(|(_, other)| other.kind != POD);
    others.map(|(uid, other)| other.target(uid)).chain([entry.target(uid)]).collect()
}

/// Calls the controller of an object.
pub(super) fn reconcile(
    index: &Index,
    context: Context<'_>,
    (kind, object): (Kind, &Value),
    loaded: &[&Value],
    is_clock_set: bool,
) -> Result<Plan, DecodeError> {
    let uid = json::uid(object);
    let pods = index.pods(uid);
    let all = |kind: Kind| loaded.iter().copied().filter(move |found| found["kind"] == kind.name);
    let is_controller = |owner: &Value| owner["controller"] == true && owner["uid"] == uid;
    let owned = |kind| all(kind).filter(|child| items(&child["metadata"]["ownerReferences"]).iter().any(is_controller));
    let revisions = || owned(REVISION).map(from_json).collect::<Result<Vec<_>, _>>();
    Ok(match kind {
        DEPLOYMENT => {
            let sets = owned(REPLICA_SET).map(|set| deployment::Set::new(context, set, index.pods(json::uid(set))));
            deployment::reconcile(context, object, sets.collect(), is_clock_set)
        }
        JOB => job::reconcile(context, &from_json(object)?, &pods),
        CRON_JOB => {
            let jobs: Vec<_> = owned(JOB).map(from_json).collect::<Result<_, _>>()?;
            cron_job::reconcile(context, &from_json(object)?, &jobs)
        }
        DAEMON_SET => {
            let node: Option<Node> = all(NODE).next().map(from_json).transpose()?;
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
