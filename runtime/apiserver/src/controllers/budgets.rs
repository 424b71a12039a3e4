//! The disruption controller: keeps the status of every PodDisruptionBudget up to date (DISR-02).

use husk_core::event::EventKind;
use husk_core::selector::Labels;
use husk_util::internal::idle;
use serde_json::Value;

use crate::metadata::labels;
use crate::objects::Objects;
use crate::registry::budgets::{SCALABLE, controller, has_ended, is_ready, key_of, refresh, selector};
use crate::resources::{BUDGETS, PODS};
use crate::storage::changes::Watch;
use crate::storage::{Key, Shared, StorageError};

/// Keeps the statuses of all budgets up to date until the future is dropped.
pub(crate) async fn run_controller(objects: &Objects, node: &str) -> Result<(), StorageError> {
    let budgets = BUDGETS.scope(None);
    let mut pods = objects.watch_from_now(PODS.scope(None))?;
    let mut changes = objects.watch_from_now(budgets.clone())?;
    let [deployments, replica_sets, stateful_sets, replication_controllers] =
        SCALABLE.map(|resource| objects.watch_from_now(resource.scope(None)));
    let mut workloads = [deployments?, replica_sets?, stateful_sets?, replication_controllers?];
    for budget in objects.list(&budgets).await?.items {
        update(objects, node, &key_of(&budget)).await?;
    }
    loop {
        tokio::select! {
            change = idle(changes.next()) => {
                let change = change?;
                if change.after.is_some() {
                    update(objects, node, &change.key).await?;
                }
            }
            namespace = next_scale_change(&mut workloads) => {
                for budget in objects.list(&BUDGETS.scope(Some(&namespace?))).await?.items {
                    update(objects, node, &key_of(&budget)).await?;
                }
            }
            change = pods.next() => {
                let change = change?;
                let touched: Vec<&Shared> = change.before.iter().chain(&change.after).collect();
                if let [before, after] = touched.as_slice()
                    && relevant_state(before) == relevant_state(after)
                {
                    continue;
                }
                let scope = BUDGETS.scope(Some(&change.key.namespace));
                let touched: Vec<Labels> = touched.into_iter().map(|pod| labels(pod)).collect();
                for budget in objects.list(&scope).await?.items {
                    let selector = selector(&budget);
                    if touched.iter().any(|labels| selector.matches(labels)) {
                        update(objects, node, &key_of(&budget)).await?;
                    }
                }
            }
        }
    }
}

/// Updates the status of a budget, and records upstream's event if the new status is that of a budget without pods.
async fn update(objects: &Objects, node: &str, key: &Key) -> Result<(), StorageError> {
    let Some(budget) = refresh(objects, key).await? else { return Ok(()) };
    objects.record_about(BUDGETS.kind, &budget, node, EventKind::Normal, "NoPods", "No matching pods found").await
}

/// Waits until a workload is created, deleted, scaled or given another controller, and returns its namespace.
async fn next_scale_change([a, b, c, d]: &mut [Watch; 4]) -> Result<String, StorageError> {
    fn scale(workload: &Shared) -> (&Value, Option<&Value>) {
        (&workload["spec"]["replicas"], controller(workload))
    }
    loop {
        let change = tokio::select! {
            change = a.next() => change?,
            change = b.next() => change?,
            change = c.next() => change?,
            change = d.next() => change?,
        };
        if change.before.as_ref().map(scale) != change.after.as_ref().map(scale) {
            return Ok(change.key.namespace.clone());
        }
    }
}

/// Returns the properties of a pod that affect a budget.
fn relevant_state(pod: &Value) -> (bool, bool, bool, &Value, Option<&Value>) {
    let metadata = &pod["metadata"];
    (has_ended(pod), is_ready(pod), metadata["deletionTimestamp"].is_null(), &metadata["labels"], controller(pod))
}
