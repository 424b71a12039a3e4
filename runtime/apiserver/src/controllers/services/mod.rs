//! The Service controllers: Endpoints, EndpointSlices and their mirroring, load balancer addresses, and the Service
//! `default/kubernetes` (NET-03).
//!
//! This module decides when a namespace is reconciled. [`plan`] computes the objects that it should contain, and
//! [`reconcile`] writes the differences.

mod backends;
mod plan;
mod reconcile;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::select_all;
use husk_api::DEFAULT_NAMESPACE;
use husk_util::internal::idle;
use serde_json::Value;

use crate::registry::Registry;
use crate::registry::budgets::{has_ended, is_ready};
use crate::resources::{ENDPOINT_SLICES, ENDPOINTS, NODES, PODS, SERVICES};
use crate::status::{ApiError, api_error};
use crate::storage::changes::{Change, Watch};
use crate::storage::{Shared, StorageError};

/// Time for which changes are collected before a reconciliation, so that a burst causes one write per object. Routing
/// does not depend on the written objects, so it is not delayed.
const BATCH_PERIOD: Duration = Duration::from_millis(100);

/// The namespaces to reconcile, each with the names of the Services that were deleted from it.
type Pending = BTreeMap<String, BTreeSet<String>>;

/// Maintains the objects that derive from Services until the future is dropped or an operation fails.
pub(crate) async fn run_controller(registry: &Registry) -> Result<(), ApiError> {
    let objects = registry.objects();
    let failed = |error| api_error(error, &SERVICES, "");
    let mut watches = Vec::new();
    for resource in [&SERVICES, &ENDPOINTS, &ENDPOINT_SLICES, &PODS, &NODES] {
        watches.push(objects.watch_from_now(resource.scope(None)).map_err(failed)?);
    }
    let mut pending = Pending::new();
    add_all_namespaces(registry, &mut pending).await.map_err(failed)?;
    loop {
        // A failure in one namespace must not keep the others from being reconciled.
        let mut result = Ok(());
        for (namespace, deleted) in std::mem::take(&mut pending) {
            result = result.and(reconcile::namespace(registry, &namespace, &deleted).await);
        }
        result?;
        while pending.is_empty() {
            let change = idle(next_change(&mut watches)).await.map_err(failed)?;
            enqueue(registry, &change, &mut pending).await.map_err(failed)?;
        }
        let mut batch_end = std::pin::pin!(tokio::time::sleep(BATCH_PERIOD));
        loop {
            let change = tokio::select! {
                biased;
                () = &mut batch_end => break,
                change = next_change(&mut watches) => change.map_err(failed)?,
            };
            enqueue(registry, &change, &mut pending).await.map_err(failed)?;
        }
    }
}

/// Waits for a change on any of the watches. This function is cancel-safe.
fn next_change(watches: &mut [Watch]) -> impl Future<Output = Result<Arc<Change>, StorageError>> {
    select_all(watches.iter_mut().map(|watch| watch.next())).map(|(change, ..)| change)
}

/// Adds `default` and every namespace that has Services or endpoints.
async fn add_all_namespaces(registry: &Registry, pending: &mut Pending) -> Result<(), StorageError> {
    pending.entry(DEFAULT_NAMESPACE.into()).or_default();
    for resource in [&SERVICES, &ENDPOINTS, &ENDPOINT_SLICES] {
        for object in registry.objects().list(&resource.scope(None)).await?.items {
            pending.entry(object["metadata"]["namespace"].as_str().unwrap_or_default().into()).or_default();
        }
    }
    Ok(())
}

/// Adds the namespaces that a change affects.
async fn enqueue(registry: &Registry, change: &Change, pending: &mut Pending) -> Result<(), StorageError> {
    if let (Some(before), Some(after)) = (&change.before, &change.after)
        && !is_relevant_update(before, after)
    {
        return Ok(());
    }
    if &*change.key.resource == NODES.plural {
        return add_all_namespaces(registry, pending).await;
    }
    let deleted = pending.entry(change.key.namespace.clone()).or_default();
    if &*change.key.resource == SERVICES.plural && change.after.is_none() {
        deleted.insert(change.key.name.clone());
    }
    Ok(())
}

/// Returns whether an update of a watched object can change the result of a reconciliation.
fn is_relevant_update(before: &Shared, after: &Shared) -> bool {
    let differs = |fields: &[&str]| fields.iter().any(|field| before.pointer(field) != after.pointer(field));
    let state = |pod: &Value| (has_ended(pod), is_ready(pod));
    match after["kind"].as_str().unwrap_or_default() {
        "Node" => differs(&["/status/addresses"]),
        "Pod" => {
            let fields = ["/metadata/labels", "/metadata/deletionTimestamp", "/status/podIP", "/spec/nodeName"];
            state(before) != state(after) || differs(&fields)
        }
        // As upstream, a label that a client adds to a derived object stays until the next reconciliation.
        "Endpoints" if plan::is_derived(before) && plan::is_derived(after) => differs(&["/subsets"]),
        "EndpointSlice" if plan::is_derived(before) && plan::is_derived(after) => differs(&["/endpoints", "/ports"]),
        _ => true,
    }
}
