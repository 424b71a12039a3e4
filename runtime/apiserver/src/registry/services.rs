//! Writing Services: allocation of cluster IPs and node ports, and the Service `default/kubernetes`.
//!
//! The stored Services are the only record of what is allocated. A lock covers the time from reading them to storing
//! the new one.

use husk_api::{
    DEFAULT_NAMESPACE, DEFAULT_SERVICE_RANGE, KUBERNETES_SERVICE, ServiceAllocator, kubernetes_service, view,
};
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};
use tokio::sync::OwnedMutexGuard;

use crate::metadata::set_identity;
use crate::objects::reservations::{Reservations, decode};
use crate::registry::Registry;
use crate::registry::admission::quotas::Charge;
use crate::resource::Resource;
use crate::resources::SERVICES;
use crate::status::{ApiError, api_error};
use crate::storage::{Expected, Key, Object, StorageError, revision_of};

/// Maximum number of attempts to write `default/kubernetes` when it is modified concurrently.
const ATTEMPTS: usize = 8;

/// Settings of the Services of a node.
#[derive(Clone, Debug)]
pub struct ServiceConfig {
    /// Range of cluster IPs. Its first address belongs to the Service `default/kubernetes`.
    pub range: Ipv4Net,
    /// TLS port of the API server on the node's address. Without it, `default/kubernetes` has no endpoints.
    pub secure_port: Option<u16>,
}

impl Default for ServiceConfig {
    fn default() -> Self {
        Self { range: DEFAULT_SERVICE_RANGE, secure_port: None }
    }
}

/// The locks that keep other writes from taking the addresses or the quota of an object until it is stored.
#[derive(Default)]
pub(super) struct Allocation {
    addresses: Option<OwnedMutexGuard<Option<Reservations>>>,
    quota: Option<Charge>,
}

impl Allocation {
    pub(super) fn with_charge(self, charge: Charge) -> Self {
        Self { quota: Some(charge), ..self }
    }

    /// Stores the object and releases the locks.
    pub(super) async fn put(
        self,
        registry: &Registry,
        key: &Key,
        expected: Expected,
        object: Value,
    ) -> Result<Object, StorageError> {
        let (objects, key) = (registry.objects().clone(), key.clone());
        // A write can complete after its request was cancelled, so a separate task holds the lock until then.
        let write = tokio::spawn(async move {
            let written = objects.storage(&key.resource).write(&key, expected, object).await;
            drop(self.addresses);
            if let Some(charge) = self.quota.filter(|_| written.is_ok()) {
                charge.publish(&objects).await;
            }
            written
        });
        write.await.map_err(|error| StorageError::Failed(error.to_string()))?
    }
}

/// Allocates the cluster IP and the node ports of a valid Service. `old` is the stored object that it replaces.
///
/// Returns `None` if the object is not a Service or its spec is unchanged. Otherwise the caller must store the Service
/// with [`Allocation::put`], or drop the allocation for a dry run.
pub(super) async fn allocate(
    registry: &Registry,
    resource: &Resource,
    object: &mut Value,
    old: Option<&Value>,
) -> Result<Option<Allocation>, ApiError> {
    if resource.kind != SERVICES.kind || old.is_some_and(|old| old["spec"] == object["spec"]) {
        return Ok(None);
    }
    let mut service = decode(object)?;
    let (allocator, allocation) = lock_allocator(registry, old.is_some().then_some(&service)).await?;
    allocator.allocate(&mut service, old.map(decode).transpose()?.as_ref()).map_err(|error| {
        match error.field_error() {
            Some(invalid) => ApiError::invalid(resource, service.metadata.name.as_deref().unwrap_or(""), &[invalid]),
            None => ApiError::internal(error.cause()),
        }
    })?;
    *object = json!(service);
    Ok(Some(allocation))
}

/// Takes the lock and returns an allocator in which all stored Services except `replaced` are reserved.
async fn lock_allocator(
    registry: &Registry,
    replaced: Option<&Service>,
) -> Result<(ServiceAllocator, Allocation), ApiError> {
    let objects = registry.objects();
    let mut lock = objects.service_allocation.clone().lock_owned().await;

    // It is read first, so that a concurrent deletion, which takes no lock, cannot leave its values reserved.
    let mut stored = None;
    if let Some(Service { metadata, .. }) = replaced {
        let [namespace, name] = [&metadata.namespace, &metadata.name].map(|text| text.as_deref().unwrap_or_default());
        stored =
            objects.read(&SERVICES.key(namespace, name)).await.map_err(|error| api_error(error, &SERVICES, name))?;
    }

    let reservations = Reservations::read(objects, registry.service_config().range, lock.take()).await?;
    let mut allocator = lock.insert(reservations).allocator.clone();
    if let Some(stored) = stored {
        allocator.release(&decode(&stored.without_managed_fields())?);
    }
    Ok((allocator, Allocation { addresses: Some(lock), quota: None }))
}

impl Registry {
    /// Creates the Service `default/kubernetes`, or adapts it to a changed [`ServiceConfig`]. Nothing is written if it
    /// is up to date. The namespace need not exist.
    pub async fn create_kubernetes_service(&self) -> Result<(), ApiError> {
        let key = SERVICES.key(DEFAULT_NAMESPACE, KUBERNETES_SERVICE);
        let failed = |error| api_error(error, &SERVICES, KUBERNETES_SERVICE);
        for _ in 0..ATTEMPTS {
            let mut service = kubernetes_service(self.service_config().secure_port);
            let (allocator, allocation) = lock_allocator(self, Some(&service)).await?;
            allocator.allocate(&mut service, None).map_err(|error| ApiError::internal(error.to_string()))?;
            let mut desired = json!(service);
            let (expected, object) = match self.objects().get(&key).await.map_err(failed)? {
                None => {
                    set_identity(&mut desired);
                    desired["status"] = json!({"loadBalancer": {}});
                    (Expected::Absent, desired)
                }
                Some(current) => {
                    let has_first_address = desired["spec"]["clusterIP"] == allocator.kubernetes_address().to_string();
                    let Some(adapted) = adapt(&current, &desired, has_first_address) else { return Ok(()) };
                    (Expected::Revision(revision_of(&current)), adapted)
                }
            };
            match allocation.put(self, &key, expected, object).await {
                Err(StorageError::Conflict) => {}
                written => return written.map(drop).map_err(failed),
            }
        }
        Err(ApiError::outdated(&SERVICES, KUBERNETES_SERVICE))
    }
}

/// Returns the stored `default/kubernetes` with the address and the ports of `desired`, or `None` if nothing changes.
///
/// The address stays if another Service has the first address of the range. A Service whose type a client has changed
/// stays as it is.
fn adapt(current: &Value, desired: &Value, has_first_address: bool) -> Option<Value> {
    let mut adapted = current.clone();
    let fields: &[&str] = if has_first_address { &["ports", "clusterIP", "clusterIPs"] } else { &["ports"] };
    for field in fields {
        adapted["spec"][field] = desired["spec"][field].clone();
    }
    (view::Service::new(current).spec().type_() == "ClusterIP" && adapted != *current).then_some(adapted)
}
