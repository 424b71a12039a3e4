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

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use husk_api::DEFAULT_NAMESPACE;
use husk_api::internal::view;
use husk_util::internal::SmallMap;

use super::pod_state::PodState;
use super::runner::{Controller, Next, Watches};
use crate::registry::Registry;
use crate::resource::Resource;
use crate::resources::{ENDPOINT_SLICES, ENDPOINTS, NODES, PODS, SERVICES};
use crate::storage::{Object, StorageError, Update};

/// Time for which changes are collected before a reconciliation, so that a burst causes one write per object. Routing
/// does not depend on the written objects, so it is not delayed.
const BATCH_PERIOD: Duration = Duration::from_millis(100);

/// The Service controllers.
pub(super) struct Services {
    registry: Registry,
    /// All Services. A change of a pod that none of them selects needs no reconciliation.
    services: Vec<Object>,
    /// The namespaces to reconcile, each with the names of the Services that were deleted from it.
    pending: SmallMap<String, BTreeSet<String>>,
    /// Whether the next reconciliation only starts a [`BATCH_PERIOD`].
    is_idle: bool,
}

impl Services {
    pub(super) fn new(registry: Registry) -> Self {
        Self { registry, services: Vec::new(), pending: SmallMap::default(), is_idle: false }
    }

    fn enqueue(&mut self, namespace: &str) -> &mut BTreeSet<String> {
        self.pending.get_or_insert_with(namespace.to_owned(), BTreeSet::new)
    }

    /// Adds `default` and every namespace that has Services.
    fn enqueue_all(&mut self) {
        for namespace in self.services.iter().map(Object::namespace).chain([DEFAULT_NAMESPACE]) {
            self.pending.get_or_insert_with(namespace.to_owned(), BTreeSet::new);
        }
    }

    fn is_selected(&self, pod: &Object) -> bool {
        let mut services = self.services.iter().filter(|service| service.namespace() == pod.namespace());
        services.any(|service| backends::is_selected(service.spec().view(), pod))
    }
}

#[async_trait]
impl Controller for Services {
    async fn start(&mut self, watches: &mut Watches) -> Result<(), StorageError> {
        self.services = watches.list(&SERVICES).await?.into_vec()?;
        self.is_idle = false;
        self.enqueue_all();

        for resource in [&ENDPOINTS, &ENDPOINT_SLICES] {
            for object in watches.list(resource).await? {
                self.enqueue(object?.namespace());
            }
        }
        watches.add(&PODS)?;
        watches.add(&NODES)
    }

    fn observe(&mut self, resource: &'static Resource, update: &Update) -> bool {
        let Update { key, before, after, .. } = update;
        let is_unselected = resource.kind == PODS.kind && !before.iter().chain(after).any(|pod| self.is_selected(pod));
        if is_unselected || !is_relevant(resource, update) {
            return false;
        }

        if resource.kind == NODES.kind {
            self.enqueue_all();
        } else if resource.kind == SERVICES.kind {
            self.services.retain(|service| service.name() != key.name || service.namespace() != key.namespace);
            self.services.extend(after.clone());
            self.enqueue(&key.namespace).extend(after.is_none().then(|| key.name.clone()));
        } else {
            self.enqueue(&key.namespace);
        }
        self.is_idle
    }

    async fn reconcile(&mut self, _: &mut Watches) -> Result<Next, StorageError> {
        if std::mem::take(&mut self.is_idle) {
            return Ok(Next::Wait(Some(BATCH_PERIOD)));
        }

        // A failure in one namespace must not keep the others from being reconciled.
        let mut result = Ok(());
        for (namespace, deleted) in std::mem::take(&mut self.pending) {
            result = result.and(reconcile::namespace(&self.registry, &namespace, &deleted).await);
        }
        result.map_err(|error| StorageError::Failed(error.message))?;

        self.is_idle = true;
        Ok(Next::Wait(None))
    }
}

/// Returns whether a change of a watched object can change the result of a reconciliation.
fn is_relevant(resource: &Resource, update: &Update) -> bool {
    let (Some(before), Some(after)) = (&update.before, &update.after) else { return true };
    let differs = |field: &str| before.field(field) != after.field(field);
    let is_derived = || plan::is_derived(resource, before.labels()) && plan::is_derived(resource, after.labels());
    match resource.kind {
        "Node" => {
            let [before, after] = [before, after].map(|node| node.status().view::<view::NodeStatus>());
            before.addresses().json() != after.addresses().json()
        }
        "Pod" => {
            PodState::new(before) != PodState::new(after)
                || before.labels() != after.labels()
                || before.pod_status().pod_ip() != after.pod_status().pod_ip()
                || before.pod_spec().node_name() != after.pod_spec().node_name()
        }
        // As upstream, a label that a client adds to a derived object stays until the next reconciliation.
        "Endpoints" if is_derived() => differs("subsets"),
        "EndpointSlice" if is_derived() => differs("endpoints") || differs("ports"),
        _ => true,
    }
}
