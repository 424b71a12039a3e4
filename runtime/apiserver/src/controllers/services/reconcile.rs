//! Writes the differences between the stored objects of Services and their [`plan`].
//!
//! The writes bypass admission and validation, so no quota holds them back.

use std::collections::BTreeSet;

use husk_api::{DEFAULT_NAMESPACE, view};
use husk_util::SmallMap;
use serde_json::Value;

use super::plan::{self, Inputs, name};
use crate::metadata::set_identity;
use crate::registry::{DeleteOptions, ObjectRef, Preconditions, Registry};
use crate::resource::Resource;
use crate::resources::{ENDPOINT_SLICES, ENDPOINTS, NAMESPACES, NODES, PODS, SERVICES};
use crate::status::{ApiError, api_error};
use crate::storage::{Key, Object, Shared};

/// The changes in one namespace since the last reconciliation.
#[derive(Default)]
pub(super) struct Pending {
    /// The names of the Services whose derived objects may be outdated. They need not exist.
    pub(super) services: BTreeSet<String>,
    /// The names of those that were deleted.
    pub(super) deleted: BTreeSet<String>,
}

/// Reconciles the pending Services of one namespace. `derived_slices` has entries of the form `NAMESPACE/SERVICE/NAME`.
pub(super) async fn namespace(
    registry: &Registry,
    namespace: &str,
    pending: &Pending,
    derived_slices: &BTreeSet<String>,
) -> Result<(), ApiError> {
    let store = Store { registry, namespace };
    // The namespace controller deletes everything in a terminating namespace, and repairs would work against it.
    let object = store.get(&NAMESPACES, namespace).await?;
    if object.is_some_and(|namespace| namespace.is_terminating()) {
        return Ok(());
    }
    let mut result = Ok(());
    if namespace == DEFAULT_NAMESPACE && store.get(&SERVICES, husk_api::KUBERNETES_SERVICE).await?.is_none() {
        result = registry.create_kubernetes_service().await;
    }
    let mut services = store.read_named(&SERVICES, &pending.services).await?;
    services.retain(|service| !husk_api::replica::is_replica(service));
    let endpoints = store.read_named(&ENDPOINTS, &pending.services).await?;
    let needs_pods = services.iter().any(|service| plan::has_selector(service));
    let pods = if needs_pods { store.read_all(&PODS).await? } else { Vec::new() };
    let node = store.get(&NODES, &registry.node_info().node_name).await?;
    let node_ips = node.as_ref().map(plan::internal_ips).unwrap_or_default();
    let secure_port = registry.service_config().secure_port;
    let plan = plan::plan(&Inputs {
        services: &services,
        pods: &pods,
        endpoints: &endpoints,
        node_ips: &node_ips,
        secure_port,
    });

    let mut slice_names = BTreeSet::new();
    slice_names.extend(plan.slices.iter().map(|slice| name(slice).to_owned()));
    for service in &pending.services {
        let prefix = format!("{namespace}/{service}/");
        let known = derived_slices.range(prefix.clone()..).map_while(|entry| entry.strip_prefix(&prefix));
        slice_names.extend(known.map(str::to_owned));
    }
    let slices = store.read_named(&ENDPOINT_SLICES, &slice_names).await?;

    // As upstream, an Endpoints object that a client wrote is also deleted with its Service.
    let is_orphan =
        |name: &str| pending.deleted.contains(name) && !services.iter().any(|service| plan::name(service) == name);
    result = result.and(store.sync(&ENDPOINTS, &endpoints, plan.endpoints, &is_orphan).await);
    result = result.and(store.sync(&ENDPOINT_SLICES, &slices, plan.slices, &|_| false).await);
    for service in &services {
        result = result.and(store.set_load_balancer_status(service, &node_ips).await);
    }
    result
}

/// Access to the stored objects of one namespace.
struct Store<'a> {
    registry: &'a Registry,
    namespace: &'a str,
}

impl Store<'_> {
    fn key(&self, resource: &Resource, name: &str) -> Key {
        resource.key(self.namespace, name)
    }

    async fn get(&self, resource: &Resource, name: &str) -> Result<Option<Object>, ApiError> {
        self.registry.objects().read(&self.key(resource, name)).await.map_err(|error| api_error(error, resource, name))
    }

    async fn read_all(&self, resource: &Resource) -> Result<Vec<Object>, ApiError> {
        let objects = self.registry.objects().read_all(&resource.scope(Some(self.namespace))).await;
        objects.map_err(|error| api_error(error, resource, ""))
    }

    /// Returns those of the named objects that exist.
    async fn read_named(&self, resource: &Resource, names: &BTreeSet<String>) -> Result<Vec<Shared>, ApiError> {
        let mut objects = Vec::new();
        for name in names {
            objects.extend(self.get(resource, name).await?.map(|object| object.without_managed_fields().into()));
        }
        Ok(objects)
    }

    /// Writes the `desired` objects, and deletes the other `stored` objects that are derived or orphaned.
    async fn sync(
        &self,
        resource: &'static Resource,
        stored: &[Shared],
        desired: Vec<Value>,
        is_orphan: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<(), ApiError> {
        let mut stored: SmallMap<&str, &Shared> = stored.iter().map(|object| (name(object), object)).collect();
        let mut result = Ok(());
        for object in desired {
            let current = stored.remove(name(&object));
            result = result.and(ignore_race(self.write(resource, current, object).await));
        }
        for (name, object) in stored {
            if plan::is_derived(resource, view::meta(object).labels()) || is_orphan(name) {
                result = result.and(ignore_race(self.delete(resource, object).await));
            }
        }
        result
    }

    async fn write(&self, resource: &Resource, current: Option<&Shared>, mut desired: Value) -> Result<(), ApiError> {
        let (key, objects) = (self.key(resource, name(&desired)), self.registry.objects());
        let written = match current {
            Some(current) if plan::updated(current, &desired).is_none() => return Ok(()),
            // A retry cannot help, and an error would delay the endpoints of all other Services.
            _ if crate::size::check(resource, &key.name, &desired, None).is_err() => {
                tracing::warn!(
                    namespace = key.namespace,
                    name = key.name,
                    "endpoints are too large; split the Service"
                );
                return Ok(());
            }
            Some(_) => {
                let mut update =
                    |object: &mut Value| plan::updated(object, &desired).map(|new| *object = new).is_some();
                objects.modify(&key, &mut update).await.map(drop)
            }
            None => {
                set_identity(&mut desired);
                (resource.strategy.prepare_create)(&mut desired);
                objects.insert(&key, desired).await.map(drop)
            }
        };
        written.map_err(|error| api_error(error, resource, &key.name))
    }

    /// Deletes an object unless a client has replaced it. Finalizers are respected.
    async fn delete(&self, resource: &'static Resource, object: &Value) -> Result<(), ApiError> {
        let uid = object["metadata"]["uid"].as_str().map(str::to_owned);
        let preconditions = Some(Preconditions { uid, resource_version: None });
        let options = DeleteOptions { preconditions, ..DeleteOptions::default() };
        self.registry.delete(ObjectRef::new(resource, self.namespace, name(object)), &options).await.map(drop)
    }

    async fn set_load_balancer_status(&self, service: &Value, node_ips: &[&str]) -> Result<(), ApiError> {
        let new_status = |service: &Value| {
            plan::load_balancer_status(service, node_ips).filter(|status| *status != service["status"]["loadBalancer"])
        };
        if new_status(service).is_none() {
            return Ok(());
        }
        let mut update =
            |service: &mut Value| new_status(service).map(|new| service["status"]["loadBalancer"] = new).is_some();
        let written = self.registry.objects().modify(&self.key(&SERVICES, name(service)), &mut update).await;
        written.map(drop).map_err(|error| api_error(error, &SERVICES, name(service)))
    }
}

/// Ignores the error of a write that lost against a client's write. That write triggers another reconciliation.
fn ignore_race(result: Result<(), ApiError>) -> Result<(), ApiError> {
    result.or_else(|error| if matches!(error.code, 404 | 409) { Ok(()) } else { Err(error) })
}
