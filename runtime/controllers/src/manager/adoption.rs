//! Adoption of orphans that match a controller's selector, and release of children that no longer match it.

use husk_api::view;
use husk_core::selector::{Labels, Selector};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde_json::{Value, json};

use super::find;
use super::garbage::list;
use super::index::{Entry, Index, JOB_TRACKING};
use crate::kinds::{self, CRON_JOB, JOB, POD, REPLICATION_CONTROLLER, STATEFUL_SET};
use crate::template::json_reference;
use crate::{Kind, Write, job, json};

/// Maximum number of objects that one plan adopts or releases.
const MAX_BURST: usize = 32;

/// Returns the writes that adopt and release objects for `owner`. They precede any other work of its controller.
pub(super) fn claim(index: &Index, entry: &Entry, owner: &Value, loaded: &[&Value]) -> Vec<Write> {
    if entry.kind == CRON_JOB || entry.is_finished_job || json::is_deleted(owner) {
        return Vec::new();
    }
    if entry.kind == JOB && !job::is_managed(view::Job::new(owner).spec().managed_by_opt()) {
        return Vec::new();
    }
    let Some(selector) = selector(entry.kind, owner) else { return Vec::new() };
    let owner_uid = json::uid(owner);
    let candidates = index.children(owner_uid).chain(index.wanted(entry));
    let writes =
        candidates.filter(|(_, child)| kinds::children(entry.kind).contains(&child.kind)).filter_map(|(uid, child)| {
            let decoded: ObjectMeta;
            let metadata = match &child.pod {
                Some(pod) => &pod.metadata,
                None => {
                    decoded =
                        child.bare_metadata().or_else(|| husk_api::from_json(&find(loaded, uid)?["metadata"]).ok())?;
                    &decoded
                }
            };
            let is_selected = selector.matches(metadata.labels.as_ref().unwrap_or(&Labels::new()))
                && (entry.kind != STATEFUL_SET || child.kind != POD || is_member(&child.name, &entry.name));
            let references = metadata.owner_references.as_deref().unwrap_or_default();
            let controller = references.iter().find(|reference| reference.controller == Some(true));
            let is_adopted = match controller {
                None if is_selected => true,
                Some(controller) if controller.uid == owner_uid && !is_selected => false,
                _ => return None,
            };
            let mut others: Vec<Value> =
                references.iter().filter(|other| other.uid != owner_uid).map(|other| json!(other)).collect();
            others.extend(is_adopted.then(|| json_reference(entry.kind, owner)));
            let mut patch =
                json!({"resourceVersion": metadata.resource_version, "ownerReferences": list(others.iter())});
            if is_adopted && entry.kind == JOB && !child.is_tracked {
                let finalizers = metadata.finalizers.iter().flatten().map(String::as_str);
                patch["finalizers"] = finalizers.chain([JOB_TRACKING]).collect();
            }
            Some(Write::Patch { target: child.target(uid), patch: json!({"metadata": patch}) })
        });
    writes.take(MAX_BURST).collect()
}

/// Returns the selector of a controller, or `None` if it is missing, empty or invalid. Such a selector neither adopts
/// nor releases anything.
fn selector(kind: Kind, owner: &Value) -> Option<Selector> {
    let selector = if kind == REPLICATION_CONTROLLER {
        let labels = view::ReplicationController::new(owner).spec().selector();
        Selector::of_labels(&labels.iter().map(|(key, value)| (key.into(), value.into())).collect())
    } else {
        let written = view::ReplicaSet::new(owner).spec().selector().json().tree();
        husk_api::label_selector(Some(&husk_api::from_json::<LabelSelector>(&written).ok()?)).ok()?
    };
    (selector != Selector::default()).then_some(selector)
}

/// Returns whether a pod's name is that of a StatefulSet followed by an ordinal.
fn is_member(pod: &str, set: &str) -> bool {
    pod.rsplit_once('-').is_some_and(|(prefix, ordinal)| prefix == set && ordinal.parse::<u32>().is_ok())
}
