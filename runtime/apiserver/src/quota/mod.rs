//! The use of ResourceQuotas, which admission and the quota controller both compute from the stored objects.
//!
//! Upstream's admission trusts `status.used`, which lags behind deletions. Here the status is only a report.

mod scopes;
pub(crate) mod usage;

use husk_api::replica::is_replica;
use husk_api::view;
use husk_core::quantity::Quantity;
use husk_core::spec::ResourceList;
use serde_json::{Value, json};

use self::usage::{resource_of, usage};
use crate::objects::Objects;
use crate::resource::Resource;
use crate::resources::quantities::{resource_list, to_json};
use crate::resources::{RESOURCE_QUOTAS, put};
use crate::storage::{Shared, StorageError};

/// Number of objects that are evaluated before other tasks get a turn.
const OBJECTS_PER_TURN: usize = 32;

/// A ResourceQuota and its use, as far as that has been counted.
pub(crate) struct Quota {
    object: Shared,
    pub(crate) hard: ResourceList,
    pub(crate) used: ResourceList,
}

impl Quota {
    /// Returns the quotas of a namespace, or of all namespaces, without their use.
    pub(crate) async fn list(objects: &Objects, namespace: Option<&str>) -> Result<Vec<Self>, StorageError> {
        let new =
            |object: Shared| Self { hard: resource_list(&object["spec"]["hard"]), used: ResourceList::new(), object };
        Ok(objects.list(&RESOURCE_QUOTAS.scope(namespace)).await?.items.into_iter().map(new).collect())
    }

    pub(crate) fn name(&self) -> &str {
        view::meta(&self.object).name()
    }

    pub(crate) fn namespace(&self) -> &str {
        view::meta(&self.object).namespace()
    }

    /// Returns the limited names that the objects of a resource use.
    pub(crate) fn names_for(&self, resource: &Resource) -> impl Iterator<Item = &String> {
        self.hard.keys().filter(|name| resource_of(name).is_some_and(|owner| usage::is_same_kind(owner, resource)))
    }

    /// Returns whether an object is within the scopes of the quota.
    pub(crate) fn selects(&self, object: &Value) -> bool {
        scopes::matches(view::ResourceQuota::new(&self.object).spec(), object)
    }

    /// Returns whether the quota selects pods by their PriorityClass.
    pub(crate) fn has_priority_scope(&self) -> bool {
        let spec = view::ResourceQuota::new(&self.object).spec();
        let selected = spec.scope_selector().match_expressions().map(|term| term.scope_name());
        spec.scopes().chain(selected).any(|scope| scope == "PriorityClass")
    }

    /// Adds the limited names of `amounts` to the use.
    pub(crate) fn add(&mut self, amounts: &ResourceList) {
        for (name, amount) in amounts.iter().filter(|(name, _)| self.hard.contains_key(*name)) {
            self.used.entry(name.clone()).or_default().add_saturating(amount);
        }
    }

    /// Writes the limits and the counted use to the status. The use of other names stays as it is.
    pub(crate) async fn publish(&self, objects: &Objects) -> Result<(), StorageError> {
        let key = RESOURCE_QUOTAS.key(self.namespace(), self.name());
        let mut update = |quota: &mut Value| {
            let mut used = resource_list(&quota["status"]["used"]);
            used.retain(|name, _| self.hard.contains_key(name) && resource_of(name).is_some());
            used.extend(self.used.clone());

            let mut status = json!({});
            put(&mut status, "hard", to_json(&self.hard));
            put(&mut status, "used", to_json(&used));
            // After a change of the spec, the controller counts again.
            let needs_write = quota["spec"] == self.object["spec"] && quota["status"] != status;
            quota["status"] = status;
            needs_write
        };
        objects.modify(&key, &mut update).await.map(drop)
    }
}

/// Returns the resources whose objects the quotas limit.
pub(crate) fn limited_resources(quotas: &[Quota]) -> Vec<&'static Resource> {
    let mut resources: Vec<&'static Resource> = Vec::new();
    for resource in quotas.iter().flat_map(|quota| quota.hard.keys()).filter_map(|name| resource_of(name)) {
        if !resources.iter().any(|known| std::ptr::eq(*known, resource)) {
            resources.push(resource);
        }
    }
    resources
}

/// Counts the stored objects of a resource against quotas of one namespace. The objects of a joined cluster are left
/// out, because the cluster's quotas apply to them.
pub(crate) async fn count(objects: &Objects, resource: &Resource, quotas: &mut [Quota]) -> Result<(), StorageError> {
    let Some(first) = quotas.first() else { return Ok(()) };
    let scope = resource.scope(Some(first.namespace()));
    for quota in quotas.iter_mut() {
        let zeros: Vec<_> = quota.names_for(resource).map(|name| (name.clone(), Quantity::ZERO)).collect();
        quota.used.extend(zeros);
    }

    for (index, object) in objects.snapshot(&scope).await?.summaries().enumerate() {
        // Objects without a spec, such as Secrets, are only counted, so their data is not parsed.
        let object = object?;
        let object = if object.spec().is_set() { object } else { object.metadata_only() }.without_managed_fields();
        if !is_replica(&object) {
            let amounts = usage(resource, &object);
            quotas.iter_mut().filter(|quota| quota.selects(&object)).for_each(|quota| quota.add(&amounts));
        }
        if (index + 1).is_multiple_of(OBJECTS_PER_TURN) {
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}
