//! Enforces ResourceQuotas, as upstream's admission plugin `ResourceQuota` does.

use std::collections::BTreeSet;

use husk_api::view;
use husk_core::quantity::Quantity;
use husk_core::spec::ResourceList;
use serde_json::Value;
use tokio::sync::OwnedMutexGuard;

use crate::objects::Objects;
use crate::quota::usage::usage;
use crate::quota::{Quota, count};
use crate::resource::Resource;
use crate::resources::{PERSISTENT_VOLUME_CLAIMS, PODS, SERVICES};
use crate::storage::StorageError;

/// The names that each container must set if a quota limits them, with the field and the resource that they refer to.
const REQUIRED: [(&str, &str, &str); 6] = [
    ("cpu", "requests", "cpu"),
    ("limits.cpu", "limits", "cpu"),
    ("limits.memory", "limits", "memory"),
    ("memory", "requests", "memory"),
    ("requests.cpu", "requests", "cpu"),
    ("requests.memory", "requests", "memory"),
];

/// The result of checking a write against the quotas of its namespace.
pub(super) enum Verdict {
    /// The write increases no limited amount.
    Free,
    Charged(Charge),
    /// The write must be rejected, for this reason.
    Denied(String),
}

/// The permission for a write. No other write is charged until it is dropped, so two cannot take the same remainder.
pub(in crate::registry) struct Charge {
    /// The affected quotas, with their use after the write.
    quotas: Vec<Quota>,
    _lock: OwnedMutexGuard<()>,
}

impl Charge {
    /// Updates the statuses after the write, so that its client reads the new use, as it does upstream.
    pub(in crate::registry) async fn publish(self, objects: &Objects) {
        for quota in &self.quotas {
            if let Err(error) = quota.publish(objects).await {
                tracing::debug!(quota = quota.name(), %error, "the controller will update the quota's status");
            }
        }
    }
}

/// Checks the creation of a valid object, or its update from `old`.
pub(super) async fn charge(
    objects: &Objects,
    resource: &Resource,
    object: &Value,
    old: Option<&Value>,
) -> Result<Verdict, StorageError> {
    let can_grow = [PODS.kind, SERVICES.kind, PERSISTENT_VOLUME_CLAIMS.kind].contains(&resource.kind);
    if !resource.namespaced || old.is_some_and(|old| !can_grow || old["spec"] == object["spec"]) {
        return Ok(Verdict::Free);
    }
    let mut quotas = Quota::list(objects, Some(view::meta(object).namespace())).await?;
    quotas.retain(|quota| quota.names_for(resource).next().is_some() && quota.selects(object));
    if quotas.is_empty() {
        return Ok(Verdict::Free);
    }

    let amounts = usage(resource, object);
    let before = old.map(|old| (old, usage(resource, old)));
    let charged_before = |quota: &Quota| before.as_ref().filter(|(old, _)| quota.selects(old)).map(|(_, list)| list);
    quotas.retain(|quota| charged_before(quota) != Some(&amounts));
    for quota in quotas.iter().filter(|_| resource.kind == PODS.kind) {
        if let Some(missing) = missing_settings(quota, view::Pod::new(object).spec()) {
            return Ok(Verdict::Denied(format!("failed quota: {}: must specify {missing}", quota.name())));
        }
    }

    let lock = objects.quota_accounting.clone().lock_owned().await;
    count(objects, resource, &mut quotas).await?;
    for quota in &mut quotas {
        let increase = increase(&amounts, charged_before(quota));
        if let Some(excess) = excess(quota, &increase) {
            return Ok(Verdict::Denied(format!("exceeded quota: {}, {excess}", quota.name())));
        }
        quota.add(&increase);
    }
    Ok(Verdict::Charged(Charge { quotas, _lock: lock }))
}

/// Lists the requests and limits that a quota requires and containers lack. Pod-level resources replace them.
fn missing_settings(quota: &Quota, spec: view::PodSpec<'_>) -> Option<String> {
    if !spec.resources().requests().is_empty() || !spec.resources().limits().is_empty() {
        return None;
    }

    let mut parts = Vec::new();
    for (name, field, resource) in REQUIRED.into_iter().filter(|(name, ..)| quota.hard.contains_key(*name)) {
        let containers = spec.containers().chain(spec.init_containers());
        let lacking = containers.filter(|container| !container.resources().json().get(field).get(resource).is_set());
        let lacking: BTreeSet<&str> = lacking.map(|container| container.name()).collect();
        if !lacking.is_empty() {
            parts.push(format!("{name} for: {}", Vec::from_iter(lacking).join(",")));
        }
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Returns the positive differences between two lists.
fn increase(amounts: &ResourceList, before: Option<&ResourceList>) -> ResourceList {
    let difference = |(name, amount): (&String, &Quantity)| {
        let difference = amount.checked_sub(before.and_then(|list| list.get(name)).unwrap_or(&Quantity::ZERO))?;
        (difference.signum() > 0).then(|| (name.clone(), difference))
    };
    amounts.iter().filter_map(difference).collect()
}

/// Describes the limits that an increase would exceed, if there are any.
fn excess(quota: &Quota, increase: &ResourceList) -> Option<String> {
    let is_exceeded = |name: &&String| {
        let total = quota.used.get(*name).and_then(|used| used.checked_add(&increase[*name]));
        quota.hard.get(*name).is_some_and(|hard| total.is_none_or(|total| total > *hard))
    };
    let exceeded: Vec<&String> = increase.keys().filter(is_exceeded).collect();
    if exceeded.is_empty() {
        return None;
    }

    let [requested, used, limited] = [increase, &quota.used, &quota.hard].map(|list| {
        let pairs = exceeded.iter().filter_map(|name| Some(format!("{name}={}", list.get(*name)?)));
        pairs.collect::<Vec<_>>().join(",")
    });
    Some(format!("requested: {requested}, used: {used}, limited: {limited}"))
}
