//! The objects that pods refer to: ConfigMaps, Secrets, claims, Services and NetworkPolicies.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, RwLock, RwLockReadGuard};

use husk_api::NetworkObjects;
use husk_api::replica::is_replica_metadata;
use husk_core::selector::Labels;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use tokio::sync::watch;

use crate::service_accounts::ServiceAccounts;
use crate::volumes::{BoundClaim, ClaimError, Claims, bind_standalone};

/// A source of the objects that pods refer to. Its methods are called on the kubelet's main task and must not block.
pub trait References: Send + Sync + 'static {
    /// Returns the named ConfigMap.
    fn config_map(&self, namespace: &str, name: &str) -> Option<Arc<ConfigMap>>;
    /// Returns the named Secret.
    fn secret(&self, namespace: &str, name: &str) -> Option<Arc<Secret>>;
    /// Returns the Services of all namespaces.
    fn services(&self) -> Arc<[Service]>;
    /// Returns a receiver that is notified whenever an object may have changed. The kubelet then updates the volumes of
    /// running pods and retries the pods that are waiting for an object.
    fn changes(&self) -> watch::Receiver<u64>;

    /// Returns a message if an object of `configmaps` or `secrets` that was not returned exists, but could not be read.
    /// Even an optional reference must then wait.
    #[doc(hidden)]
    fn read_error(&self, _resource: &str, _namespace: &str, _name: &str) -> Option<String> {
        None
    }

    /// Returns the Services and NetworkPolicies, and the endpoints that users have listed.
    fn network_objects(&self) -> NetworkObjects {
        let mut objects = NetworkObjects::default();
        objects.services = self.services().to_vec();
        objects
    }

    /// Returns the named PersistentVolumeClaim with its volume.
    fn claim(&self, _namespace: &str, _name: &str) -> Result<BoundClaim, ClaimError> {
        Err(ClaimError::NotFound)
    }

    /// Returns whether a controller creates the claims of `ephemeral` volumes. Otherwise such a volume is a directory
    /// of its pod.
    fn creates_ephemeral_claims(&self) -> bool {
        false
    }

    /// Returns the source of ServiceAccounts, or `None` if there is no API that pods could call.
    fn service_accounts(&self) -> Option<Arc<dyn ServiceAccounts>> {
        None
    }

    /// Returns the labels of the namespaces, by name.
    fn namespace_labels(&self) -> BTreeMap<String, Labels> {
        BTreeMap::new()
    }

    /// Returns a receiver that is notified whenever the network objects or the namespaces may have changed.
    fn network_changes(&self) -> watch::Receiver<u64> {
        self.changes()
    }

    /// Returns the source for the pods of a cluster that the node has joined. Their objects are separate from the
    /// node's own, which may have the same names. The receivers of `self` must be notified of changes to them too.
    fn cluster(&self) -> Option<&dyn References> {
        None
    }
}

/// Returns the source in which a pod's references are resolved.
pub(crate) fn references_for<'a>(pod: &Pod, references: &'a dyn References) -> &'a dyn References {
    references.cluster().filter(|_| is_replica_metadata(&pod.metadata)).unwrap_or(references)
}

/// An in-memory set of objects, initially empty.
pub struct MemoryReferences {
    objects: RwLock<Objects>,
    changes: watch::Sender<u64>,
}

/// Objects by namespace and name.
type ByName<T> = BTreeMap<(String, String), Arc<T>>;

#[derive(Default)]
struct Objects {
    config_maps: ByName<ConfigMap>,
    secrets: ByName<Secret>,
    claims: Claims,
    network: NetworkObjects,
}

impl MemoryReferences {
    /// Adds a ConfigMap, or replaces the one with the same name.
    pub fn put_config_map(&self, object: ConfigMap) {
        self.change(|objects| objects.config_maps.insert(key_of(&object.metadata), Arc::new(object)));
    }

    /// Adds a Secret, or replaces the one with the same name.
    pub fn put_secret(&self, object: Secret) {
        self.change(|objects| objects.secrets.insert(key_of(&object.metadata), Arc::new(object)));
    }

    /// Removes a ConfigMap.
    pub fn remove_config_map(&self, namespace: &str, name: &str) {
        self.change(|objects| objects.config_maps.remove(&(namespace.to_owned(), name.to_owned())));
    }

    /// Removes a Secret.
    pub fn remove_secret(&self, namespace: &str, name: &str) {
        self.change(|objects| objects.secrets.remove(&(namespace.to_owned(), name.to_owned())));
    }

    /// Replaces all PersistentVolumeClaims with those among `objects`, which must be valid. Each is bound to a matching
    /// PersistentVolume among them, or else to the directory `claims/NAMESPACE/NAME` in `data_dir`, which is created
    /// and never removed. Objects of other kinds are ignored.
    pub fn set_claims(&self, objects: &[serde_json::Value], data_dir: &Path) {
        let claims = bind_standalone(objects, data_dir);
        self.change(|objects| objects.claims = claims);
    }

    /// Replaces all Services.
    pub fn set_services(&self, services: Vec<Service>) {
        self.change(|objects| objects.network.services = services);
    }

    /// Replaces all Services, NetworkPolicies and listed endpoints.
    pub fn set_network_objects(&self, network: NetworkObjects) {
        self.change(|objects| objects.network = network);
    }

    fn read(&self) -> RwLockReadGuard<'_, Objects> {
        self.objects.read().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn change<T>(&self, change: impl FnOnce(&mut Objects) -> T) {
        change(&mut self.objects.write().unwrap_or_else(std::sync::PoisonError::into_inner));
        self.changes.send_modify(|version| *version += 1);
    }
}

impl Default for MemoryReferences {
    fn default() -> Self {
        Self { objects: RwLock::default(), changes: watch::channel(0).0 }
    }
}

/// Omits the objects, so that Secrets are never printed.
impl fmt::Debug for MemoryReferences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryReferences").field("version", &*self.changes.borrow()).finish_non_exhaustive()
    }
}

impl References for MemoryReferences {
    fn config_map(&self, namespace: &str, name: &str) -> Option<Arc<ConfigMap>> {
        self.read().config_maps.get(&(namespace.to_owned(), name.to_owned())).cloned()
    }

    fn secret(&self, namespace: &str, name: &str) -> Option<Arc<Secret>> {
        self.read().secrets.get(&(namespace.to_owned(), name.to_owned())).cloned()
    }

    fn services(&self) -> Arc<[Service]> {
        self.read().network.services.as_slice().into()
    }

    fn claim(&self, namespace: &str, name: &str) -> Result<BoundClaim, ClaimError> {
        self.read().claims.get(&(namespace.to_owned(), name.to_owned())).cloned().unwrap_or(Err(ClaimError::NotFound))
    }

    fn network_objects(&self) -> NetworkObjects {
        self.read().network.clone()
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}

fn key_of(metadata: &ObjectMeta) -> (String, String) {
    let namespace = metadata.namespace.clone().filter(|namespace| !namespace.is_empty());
    let namespace = namespace.unwrap_or_else(|| husk_api::DEFAULT_NAMESPACE.into());
    (namespace, metadata.name.clone().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_namespaced_and_changes_notify() {
        let known = MemoryReferences::default();
        let mut changes = known.changes();
        let metadata = ObjectMeta { name: Some("m".into()), ..ObjectMeta::default() };
        known.put_config_map(ConfigMap { metadata: metadata.clone(), ..ConfigMap::default() });
        assert!(changes.has_changed().expect("open"));
        changes.mark_unchanged();
        assert!(known.config_map("default", "m").is_some());
        assert!(known.config_map("other", "m").is_none() && known.secret("default", "m").is_none());
        known.remove_config_map("default", "m");
        assert!(changes.has_changed().expect("open") && known.config_map("default", "m").is_none());
        known.put_secret(Secret { metadata, ..Secret::default() });
        assert!(known.secret("default", "m").is_some());
        assert!(!format!("{known:?}").contains("Secret"));
    }
}
