//! The workloads that get no further pods, because their earlier ones still wait on a node that is short.
//!
//! A pod that waits costs the node memory, since the control plane runs in the same process. Refusing by workload keeps a
//! stuck CronJob from blocking the rollout of a service.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use husk_api::internal::view;
use husk_core::internal::Shared;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use crate::job::cron_job_name;

/// Number of pods that a workload may have waiting on a node that is short.
const MAX_WAITING: usize = 8;

/// The refused workloads. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Backlog(Arc<Mutex<Option<Refused>>>);

#[derive(Debug)]
struct Refused {
    resource: Shared,
    /// The number of waiting pods, by `namespace/workload`.
    waiting: HashMap<String, usize>,
}

impl Backlog {
    /// Returns the reason for which a new Pod or Job is refused, if it is.
    pub fn refusal(&self, object: &Value) -> Option<String> {
        let refused = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Refused { resource, waiting } = refused.as_ref()?;

        let meta = view::meta(object);
        let owner = meta.owner_references().first();
        waiting.contains_key(&key(meta.namespace(), owner.kind(), owner.name())).then(|| {
            format!(
                "the node is low on {} for further pods while earlier ones are pending; see their events, or delete them",
                resource.name()
            )
        })
    }

    /// Derives the refused workloads from the pods that are pending, and from the resource that is `short`.
    pub(crate) fn update(&self, pending: &[&ObjectMeta], max_pending: usize, short: Option<Shared>) {
        let short = (pending.len() >= max_pending).then_some(Shared::Memory).or(short);
        let refused = short.map(|resource| {
            let mut waiting = HashMap::new();
            for meta in pending {
                *waiting.entry(workload_of(meta)).or_default() += 1;
            }

            // A Job that no CronJob owns may be the one that frees the disk.
            let is_exempt = |key: &str| key.ends_with('/') && matches!(resource, Shared::Disk | Shared::Inodes);
            let allowed = if pending.len() < 2 * max_pending { MAX_WAITING } else { 1 };
            waiting.retain(|key, count| *count >= allowed && !is_exempt(key));
            Refused { resource, waiting }
        });

        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = refused;
    }
}

/// Returns the [`key`] of a pod's workload.
pub(crate) fn workload_of(meta: &ObjectMeta) -> String {
    let owner = meta.owner_references.iter().flatten().next();
    let (kind, name) = owner.map_or(("", ""), |owner| (&owner.kind, &owner.name));
    key(meta.namespace.as_deref().unwrap_or_default(), kind, name)
}

/// Returns the key of an object's workload. A namespace's Pods and Jobs without an owner form one workload.
fn key(namespace: &str, owner_kind: &str, owner: &str) -> String {
    let workload = if owner_kind == "Job" { cron_job_name(owner).unwrap_or_default() } else { owner };
    format!("{namespace}/{workload}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn owned_by(namespace: &str, kind: &str, name: &str) -> Value {
        let owner = json!({"apiVersion": "v1", "kind": kind, "name": name, "uid": "1"});
        json!({"metadata": {"namespace": namespace, "ownerReferences": [owner]}})
    }

    fn with_stuck_runs(count: usize, short: Option<Shared>) -> Backlog {
        let run = owned_by("plant", "Job", "report-29000000")["metadata"].take();
        let run: ObjectMeta = serde_json::from_value(run).expect("metadata");

        let backlog = Backlog::default();
        backlog.update(&vec![&run; count], 20, short);
        backlog
    }

    #[test]
    fn only_the_stuck_workload_is_refused() {
        let objects = [
            owned_by("plant", "CronJob", "report"),
            owned_by("plant", "ReplicaSet", "meter-1"),
            owned_by("office", "CronJob", "report"),
        ];

        for (runs, short, expected) in [
            (19, None, [false, false, false]),
            (20, None, [true, false, false]),
            (7, Some(Shared::Disk), [false, false, false]),
            (8, Some(Shared::Disk), [true, false, false]),
            (60, None, [true, false, false]),
        ] {
            let backlog = with_stuck_runs(runs, short);
            assert_eq!(objects.each_ref().map(|object| backlog.refusal(object).is_some()), expected, "{runs}");
        }
    }
}
