//! Tags connect a controller to objects that it does not own: orphans that it could adopt, claims and the node.
//!
//! An orphan offers one tag per label, and a controller wants the tag of one label that its selector requires. Neither
//! side therefore has to scan its namespace.

use std::hash::Hasher as _;

use serde_json::Value;

use crate::Kind;
use crate::json::{self, items, pairs, text};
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
pub(super) fn offers(kind: Kind, object: &Value) -> Vec<Tag> {
    let (metadata, spec) = (&object["metadata"], &object["spec"]);
    let namespace = text(&metadata["namespace"]);
    let has_controller = items(&metadata["ownerReferences"]).iter().any(|owner| owner["controller"] == true);
    match kind {
        POD | REPLICA_SET | REVISION if !has_controller && !json::is_deleted(object) => {
            let labels = pairs(&metadata["labels"]).chain([("", "")]);
            labels.map(|(key, value)| hash(&[kind.name, namespace, key, value])).collect()
        }
        CLAIM => {
            let prefix = json::name(object).rsplit_once('-').filter(|(_, ordinal)| ordinal.parse::<u32>().is_ok());
            prefix.map(|(prefix, _)| hash(&[kind.name, namespace, prefix])).into_iter().collect()
        }
        NODE => {
            let scheduling = format!("{}{}{}", metadata["labels"], spec["taints"], spec["unschedulable"]);
            vec![hash(&[NODE.name]), hash(&[&scheduling])]
        }
        _ => Vec::new(),
    }
}

/// Returns the tags of the objects that the controller of an object needs in addition to its own.
pub(super) fn wants(kind: Kind, object: &Value) -> Vec<Tag> {
    // A CronJob has no selector.
    if kind == CRON_JOB || kinds::children(kind).is_empty() {
        return Vec::new();
    }
    let (namespace, spec) = (text(&object["metadata"]["namespace"]), &object["spec"]);
    let required = if kind == REPLICATION_CONTROLLER { &spec["selector"] } else { &spec["selector"]["matchLabels"] };
    // Hashes and uids select the fewest objects, and other labels tend to be the more specific the longer they are.
    let specificity = |(key, value): &(&str, &str)| (key.ends_with("-hash") || key.ends_with("-uid"), value.len());
    let (key, value) = pairs(required).max_by_key(specificity).unwrap_or_default();
    let mut tags: Vec<Tag> =
        kinds::children(kind).iter().map(|child| hash(&[child.name, namespace, key, value])).collect();
    match kind {
        DAEMON_SET => tags.push(hash(&[NODE.name])),
        STATEFUL_SET => tags.extend(items(&spec["volumeClaimTemplates"]).iter().map(|template| {
            hash(&[CLAIM.name, namespace, &format!("{}-{}", json::name(template), json::name(object))])
        })),
        _ => {}
    }
    tags
}
