//! Assigns pods to workloads, and counts the units of a pool that each workload holds.

use std::collections::HashMap;

use husk_api::view;
use husk_core::shortage::Holder;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use crate::job::cron_job_name;

/// The workload of a Pod or a Job. All runs of a CronJob are one workload.
pub(crate) struct Workload {
    key: String,
    /// For a Job or Pod without an owner, the key that it shares with the others in its namespace.
    namespace: Option<String>,
}

/// The number of units that each [`Holder`] has.
#[derive(Debug, Default)]
pub(crate) struct Tally(HashMap<String, u64>);

impl Workload {
    pub(crate) fn from_meta(meta: &ObjectMeta) -> Self {
        let owner = meta.owner_references.iter().flatten().next();
        let (kind, name) = owner.map_or(("", ""), |owner| (&owner.kind, &owner.name));
        Self::new(meta.namespace.as_deref().unwrap_or_default(), kind, name)
    }

    pub(crate) fn from_object(object: &Value) -> Self {
        let meta = view::meta(object);
        let owner = meta.owner_references().first();
        Self::new(meta.namespace(), owner.kind(), owner.name())
    }

    fn new(namespace: &str, owner_kind: &str, owner: &str) -> Self {
        let controller = if owner_kind == "Job" { cron_job_name(owner).unwrap_or_default() } else { owner };
        let key = format!("{namespace}/{controller}");
        match controller {
            "" => Self { key: format!("{key}/{owner}"), namespace: Some(key) },
            _ => Self { key, namespace: None },
        }
    }

    /// Returns whether the workload is a Job without an owner, or the Pods without one.
    pub(crate) fn is_standalone(&self) -> bool {
        self.namespace.is_some()
    }

    /// Returns the key of the widest [`Holder`] to which the workload belongs.
    pub(crate) fn into_group(self) -> String {
        self.namespace.unwrap_or(self.key)
    }
}

impl Tally {
    /// Counts one more unit for a workload.
    pub(crate) fn add(&mut self, workload: &Workload) {
        *self.0.entry(workload.key.clone()).or_default() += 1;
        if let Some(namespace) = &workload.namespace {
            *self.0.entry(namespace.clone()).or_default() += 1;
        }
    }

    /// Returns whether a workload may take one of the `left` units.
    pub(crate) fn admits(&self, workload: &Workload, left: u64) -> bool {
        let held = |key: &String| self.0.get(key).copied().unwrap_or(0);
        Holder::Workload.may_take(held(&workload.key), left)
            && Holder::Namespace.may_take(workload.namespace.as_ref().map_or(0, held), left)
    }
}
