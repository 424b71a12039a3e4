//! Tells apart the pods that belong to a release. Those are on trial together, and not one workload at a time.

use std::collections::BTreeMap;

use husk_api::bundle::describe;
use husk_api::{trial, view};

/// The fate of the record that a workload of a release may have from its own trials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OwnRecord {
    /// The node may return to a release in which that record decides the workload's version.
    Kept,
    Forgotten,
}

/// The objects of releases, by their [subject](subject_of).
pub(crate) type Governed = BTreeMap<String, OwnRecord>;

/// Returns the object that defines a pod, as its manifest names it.
pub(crate) fn subject_of(pod: view::ObjectMeta<'_>, node_name: &str) -> Option<String> {
    if pod.annotations().contains_key(trial::STATIC_HASH) {
        let name = pod.name().strip_suffix(&node_name.to_lowercase())?.strip_suffix('-')?;
        return Some(describe("Pod", pod.namespace(), name));
    }

    let [kind, name] = trial::owner(pod).filter(|_| !husk_api::replica::has_replica_mark(pod))?;
    Some(describe(kind, pod.namespace(), name))
}
