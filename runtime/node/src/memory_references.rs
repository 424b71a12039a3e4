//! The referenced objects of a node that has no API.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, RwLock, RwLockReadGuard};

use husk_api::NetworkObjects;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use tokio::sync::watch;

use crate::references::References;
use crate::volumes::{BoundClaim, ClaimError, Claims, bind_standalone};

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
