//! Tags connect a controller to objects that it does not own: orphans that it could adopt, claims and the node.
//!
//! An orphan offers one tag per label, and a controller wants the tag of one label that its selector requires. Neither
//! side therefore has to scan its namespace.

use std::hash::Hasher as _;

use husk_api::view;

use crate::Kind;
use crate::kinds::{
    self, CLAIM, CRON_JOB, DAEMON_SET, NODE, POD, REPLICA_SET, REPLICATION_CONTROLLER, REVISION, STATEFUL_SET,
};

/// A hash that objects are looked up by.
pub(super) type Tag = u64;

pub(super) fn hash(parts: &[&str]) -> Tag {
    let mut hasher = fnv::FnvHasher::default();
    for part in parts {
        hasher.write(part.as_bytes());
        hasher.write_u8(0xff);
    }
    hasher.finish()
}

/// Returns the tags under which controllers find an object. They change whenever those controllers must be notified,
/// except for claims, of which every change matters.
pub(super) fn offers(kind: Kind, meta: view::ObjectMeta<'_>, spec: view::Json<'_>) -> Vec<Tag> {
    let namespace = meta.namespace();
    match kind {
        POD | REPLICA_SET | REVISION if meta.controller().is_none() && !meta.is_terminating() => {
            let labels = meta.labels().iter().chain([("", "")]);
            labels.map(|(key, value)| hash(&[kind.name, namespace, key, value])).collect()
        }
        CLAIM => {
            let prefix = meta.name().rsplit_once('-').filter(|(_, ordinal)| ordinal.parse::<u32>().is_ok());
            prefix.map(|(prefix, _)| hash(&[kind.name, namespace, prefix])).into_iter().collect()
        }
        NODE => {
            let spec: view::NodeSpec = spec.view();
            let [labels, taints] = [meta.labels().json(), spec.taints().json()].map(view::Json::tree);
            let scheduling = format!("{labels}{taints}{}", spec.unschedulable() == Some(true));
            vec![hash(&[NODE.name]), hash(&[&scheduling])]
        }
        _ => Vec::new(),
    }
}

/// Returns the tags of the objects that the controller of an object needs in addition to its own.
pub(super) fn wants(kind: Kind, meta: view::ObjectMeta<'_>, spec: view::Json<'_>) -> Vec<Tag> {
    // A CronJob has no selector.
    if kind == CRON_JOB || kinds::children(kind).is_empty() {
        return Vec::new();
    }
    let namespace = meta.namespace();
    let required = match kind {
        REPLICATION_CONTROLLER => spec.view::<view::ReplicationControllerSpec>().selector(),
        _ => spec.view::<view::ReplicaSetSpec>().selector().match_labels(),
    };
    // Hashes and uids select the fewest objects, and other labels tend to be the more specific the longer they are.
    let specificity = |(key, value): &(&str, &str)| (key.ends_with("-hash") || key.ends_with("-uid"), value.len());
    let (key, value) = required.iter().max_by_key(specificity).unwrap_or_default();
    let mut tags: Vec<Tag> =
        kinds::children(kind).iter().map(|child| hash(&[child.name, namespace, key, value])).collect();
    match kind {
        DAEMON_SET => tags.push(hash(&[NODE.name])),
        STATEFUL_SET => tags.extend(
            spec.view::<view::StatefulSetSpec>()
                .volume_claim_templates()
                .map(|template| hash(&[CLAIM.name, namespace, &format!("{}-{}", template.meta().name(), meta.name())])),
        ),
        _ => {}
    }
    tags
}
