//! The Service controllers: Endpoints, EndpointSlices and their mirroring, load balancer addresses, and the Service
//! `default/kubernetes` (NET-03).
//!
//! This module decides which Services are reconciled. [`plan`] computes the objects that they should have, and
//! [`reconcile`] writes the differences.

mod backends;
mod plan;
mod reconcile;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use husk_api::{DEFAULT_NAMESPACE, KUBERNETES_SERVICE, view};
use husk_util::SmallMap;

use self::reconcile::Pending;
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
    /// All Services, sorted by namespace and name.
    services: Vec<Object>,
    /// The derived EndpointSlices, each as `NAMESPACE/SERVICE/NAME`.
    slices: BTreeSet<String>,
    /// The Services to reconcile, by namespace.
    pending: SmallMap<String, Pending>,
    /// Whether the next reconciliation only starts a [`BATCH_PERIOD`].
    is_idle: bool,
}

impl Services {
    pub(super) fn new(registry: Registry) -> Self {
        Self { registry, services: Vec::new(), slices: BTreeSet::new(), pending: SmallMap::default(), is_idle: false }
    }

    /// Adds `default/kubernetes` and every stored Service.
    fn enqueue_all(&mut self) {
        enqueue(&mut self.pending, DEFAULT_NAMESPACE, KUBERNETES_SERVICE);
        for service in &self.services {
            enqueue(&mut self.pending, service.namespace(), service.name());
        }
    }

    /// Adds the Services that select either version of a pod.
    fn enqueue_selecting(&mut self, Update { key, before, after, .. }: &Update) {
        let (Ok(first) | Err(first)) = self.position(&key.namespace, "");

        for service in self.services[first..].iter().take_while(|service| service.namespace() == key.namespace) {
            if before.iter().chain(after).any(|pod| backends::is_selected(service.spec().view(), pod)) {
                enqueue(&mut self.pending, &key.namespace, service.name());
            }
        }
    }

    fn position(&self, namespace: &str, name: &str) -> Result<usize, usize> {
        self.services.binary_search_by(|service| (service.namespace(), service.name()).cmp(&(namespace, name)))
    }

    fn record_service(&mut self, Update { key, after, .. }: &Update) {
        let pending = enqueue(&mut self.pending, &key.namespace, &key.name);
        pending.deleted.extend(after.is_none().then(|| key.name.clone()));

        let position = self.position(&key.namespace, &key.name);
        if let Ok(index) = position {
            self.services.remove(index);
        }
        if let Some(after) = after {
            self.services.insert(position.unwrap_or_else(|index| index), after.clone());
        }
    }

    /// Replaces a version of an EndpointSlice, and adds the Services that either version names.
    fn record_slice(&mut self, before: Option<&Object>, after: Option<&Object>) {
        let entry = |slice: &Object| format!("{}/{}/{}", slice.namespace(), plan::service_name(slice), slice.name());
        if let Some(before) = before {
            self.slices.remove(&entry(before));
        }
        self.slices.extend(after.filter(|slice| plan::is_derived(&ENDPOINT_SLICES, slice.labels())).map(entry));

        for slice in before.into_iter().chain(after) {
            enqueue(&mut self.pending, slice.namespace(), plan::service_name(slice));
        }
    }
}

/// Adds a Service, which need not exist, and returns the entry of its namespace.
fn enqueue<'a>(pending: &'a mut SmallMap<String, Pending>, namespace: &str, name: &str) -> &'a mut Pending {
    let pending = pending.get_or_insert_with(namespace.to_owned(), Pending::default);
    pending.services.insert(name.to_owned());
    pending
}

#[async_trait]
impl Controller for Services {
    async fn start(&mut self, watches: &mut Watches) -> Result<(), StorageError> {
        self.services = watches.list(&SERVICES).await?.into_vec()?;
        self.slices.clear();
        self.is_idle = false;
        self.enqueue_all();

        for endpoints in watches.list(&ENDPOINTS).await? {
            let endpoints = endpoints?;
            enqueue(&mut self.pending, endpoints.namespace(), endpoints.name());
        }
        for slice in watches.list(&ENDPOINT_SLICES).await? {
            self.record_slice(None, Some(&slice?));
        }

        watches.add(&PODS)?;
        watches.add(&NODES)
    }

    fn observe(&mut self, resource: &'static Resource, update: &Update) -> bool {
        if !is_relevant(resource, update) {
            return false;
        }

        match resource.kind {
            "Node" => self.enqueue_all(),
            "Pod" => self.enqueue_selecting(update),
            "Service" => self.record_service(update),
            "EndpointSlice" => self.record_slice(update.before.as_ref(), update.after.as_ref()),
            _ => _ = enqueue(&mut self.pending, &update.key.namespace, &update.key.name),
        }
        self.is_idle && !self.pending.is_empty()
    }

    async fn reconcile(&mut self, _: &mut Watches) -> Result<Next, StorageError> {
        if std::mem::take(&mut self.is_idle) {
            return Ok(Next::Wait(Some(BATCH_PERIOD)));
        }

        // A failure in one namespace must not keep the others from being reconciled.
        let mut result = Ok(());
        for (namespace, pending) in std::mem::take(&mut self.pending) {
            result = result.and(reconcile::namespace(&self.registry, &namespace, &pending, &self.slices).await);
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
        "EndpointSlice" if is_derived() => {
            differs("endpoints") || differs("ports") || plan::service_name(before) != plan::service_name(after)
        }
        _ => true,
    }
}
