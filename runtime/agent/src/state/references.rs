//! Provides the API's ConfigMaps, Secrets, claims, Services and NetworkPolicies to the kubelet.

#[cfg(feature = "cluster")]
mod cluster;
mod network;
pub(crate) mod resident;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use husk_api::replica::is_replica;
use husk_api::trial::KEPT_OBJECTS;
use husk_api::{NetworkObjects, from_json, view};
use husk_apiserver::{
    Authority, CONFIG_MAPS, ENDPOINT_SLICES, ENDPOINTS, NAMESPACES, NETWORK_POLICIES, Objects,
    PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, Resource, SECRETS, SERVICES,
};
use husk_core::selector::Labels;
use husk_node::volumes::{BoundClaim, ClaimError};
use husk_node::{NetworkUpdate, References, ServiceAccounts};
use husk_store::{Object, ObjectKey, Scope, Store};
use husk_util::{idle, inherit, supervise};
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

#[cfg(feature = "cluster")]
use self::cluster::{ClusterReferences, FILE_KINDS, NETWORK_KINDS};
use super::accounts::StoredAccounts;
use super::volatile::is_derived;

/// Delay before a failed watch is started again, so that a lasting failure does not occupy a CPU.
pub(super) const REWATCH_DELAY: Duration = Duration::from_millis(50);
/// Delay before subscribers are made to repeat a read that has failed.
const REREAD_DELAY: Duration = Duration::from_secs(5);

/// Resolves references from the store.
pub(crate) struct StoredReferences {
    store: Arc<Store>,
    data_dir: PathBuf,
    changes: watch::Sender<u64>,
    network_changes: watch::Sender<u64>,
    /// Notified when a body could not be read from the disk.
    read_failed: Arc<Notify>,
    /// The decoded Services, and the versions of the objects that they were decoded from. Each container start needs
    /// them.
    services: Mutex<(Vec<u64>, Arc<[Service]>)>,
    /// The EndpointSlices that clients have written, each as `NAMESPACE/SERVICE/NAME`.
    client_slices: Mutex<BTreeSet<String>>,
    accounts: OnceLock<Arc<StoredAccounts>>,
    #[cfg(feature = "cluster")]
    cluster: ClusterReferences,
}

impl StoredReferences {
    pub(crate) fn new(store: Arc<Store>, data_dir: &Path) -> Self {
        let (changes, network_changes) = (watch::Sender::new(0), watch::Sender::new(0));
        let read_failed = Arc::new(Notify::new());
        Self {
            #[cfg(feature = "cluster")]
            cluster: ClusterReferences::new(store.clone(), read_failed.clone(), data_dir, changes.clone()),
            store,
            data_dir: data_dir.to_owned(),
            changes,
            network_changes,
            read_failed,
            services: Mutex::default(),
            client_slices: Mutex::default(),
            accounts: OnceLock::new(),
        }
    }

    /// Gives pods the tokens of their ServiceAccounts. It must be called before the kubelet starts.
    pub(crate) fn set_authority(&self, authority: Arc<Authority>, node_name: &str) {
        self.accounts.get_or_init(|| {
            Arc::new(StoredAccounts::new(self.store.clone(), authority, node_name, self.changes.clone()))
        });
    }

    /// Notifies subscribers of changes, for the lifetime of the agent.
    pub(crate) async fn follow(self: Arc<Self>, objects: Objects) {
        let files = [&CONFIG_MAPS, &SECRETS, &PERSISTENT_VOLUME_CLAIMS, &PERSISTENT_VOLUMES]
            .map(|resource| (resource, &self.changes));
        let network = [&SERVICES, &ENDPOINTS, &ENDPOINT_SLICES, &NETWORK_POLICIES, &NAMESPACES];
        let mut watches = JoinSet::new();
        for (resource, subscribers) in
            files.into_iter().chain(network.map(|resource| (resource, &self.network_changes)))
        {
            watches.spawn(notify_of_changes(objects.clone(), resource.scope(None), subscribers.clone()));
        }
        #[cfg(feature = "cluster")]
        for (kinds, subscribers) in [(&FILE_KINDS[..], &self.changes), (&NETWORK_KINDS[..], &self.network_changes)] {
            for kind in kinds {
                let scope = husk_apiserver::Scope { resource: kind.hidden_resource().into(), namespace: None };
                watches.spawn(notify_of_changes(objects.clone(), scope, subscribers.clone()));
            }
        }
        if let Some(accounts) = self.accounts.get() {
            watches.spawn(inherit(accounts.clone().follow(objects)));
        }

        loop {
            tokio::select! {
                _ = watches.join_next() => return,
                () = self.read_failed.notified() => {}
            }
            tokio::time::sleep(REREAD_DELAY).await;
            self.changes.send_modify(|count| *count += 1);
        }
    }

    fn object<T: DeserializeOwned>(&self, resource: &str, namespace: &str, name: &str) -> Option<Arc<T>> {
        let object = load(&self.store, &self.read_failed, &key_for(resource, namespace, name))?;
        decode(&object, &parse(&object).filter(|json| !is_replica(json))?).map(Arc::new)
    }

    fn stored(&self, resource: &Resource) -> Vec<Arc<Object>> {
        self.store.list(Scope { resource: &resource.qualified(), namespace: None }).objects
    }

    /// Returns the objects of a resource, except for replicas and those that a controller has derived.
    fn list<T: DeserializeOwned>(&self, resource: &Resource) -> Vec<T> {
        self.stored(resource).iter().filter_map(|object| decode_listed(object)).collect()
    }
}

/// Decodes an object, unless it is a replica or a controller has derived it.
fn decode_listed<T: DeserializeOwned>(object: &Object) -> Option<T> {
    let json = parse(object).filter(|json| !is_derived(object.key.resource(), view::meta(json).labels()));
    decode(object, &json.filter(|json| !is_replica(json))?)
}

fn labels(object: &Object) -> Option<Labels> {
    let json = parse(object)?;
    let pairs = json["metadata"]["labels"].as_object()?.iter();
    Some(pairs.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect())
}

/// Notifies subscribers of each change of a resource. Never returns.
fn notify_of_changes(
    objects: Objects,
    scope: husk_apiserver::Scope,
    subscribers: watch::Sender<u64>,
) -> impl Future<Output = ()> {
    inherit(supervise("references", move || forward_changes(objects.clone(), scope.clone(), subscribers.clone())))
}

async fn forward_changes(objects: Objects, scope: husk_apiserver::Scope, subscribers: watch::Sender<u64>) {
    let notify = || subscribers.send_modify(|count| *count += 1);
    loop {
        // Start the watch before notifying, so that a change made while subscribers read triggers another notification.
        let watch = objects.watch_from_now(scope.clone());
        notify();
        if let Ok(mut watch) = watch {
            while let Ok(update) = idle(watch.next_update()).await {
                // The kubelet knows its pods' readiness before the endpoints that are derived from it.
                if !update.before.iter().chain(&update.after).all(|object| is_derived(&scope.resource, object.labels()))
                {
                    notify();
                }
            }
        }
        idle(tokio::time::sleep(REWATCH_DELAY)).await;
    }
}

/// Returns the key of the object that a pod refers to, or of a kept version if the name is from [`kept_name`].
fn key_for(resource: &str, namespace: &str, name: &str) -> ObjectKey {
    match name.strip_prefix('/') {
        Some(id) => ObjectKey::new(KEPT_OBJECTS, namespace, id),
        None => ObjectKey::new(resource, namespace, name),
    }
}

/// Returns a name that no object can have. If the kept version was lost, the present one is better than none.
fn kept_name(store: &Store, namespace: &str, id: &str) -> Option<String> {
    (id.is_empty() || store.object(&ObjectKey::new(KEPT_OBJECTS, namespace, id)).is_some()).then(|| format!("/{id}"))
}

/// Returns a whole object. A large one is read from the disk.
fn load(store: &Store, read_failed: &Notify, key: &ObjectKey) -> Option<Arc<Object>> {
    let loaded = store.load(&store.object(key)?);
    if let Err(error) = &loaded {
        tracing::warn!(%error, "failed to read an object that a pod refers to");
        read_failed.notify_one();
    }
    loaded.ok()
}

/// Returns the message for an object that could not be loaded, if its body is on the disk and `is_wanted` selects it.
fn read_error(store: &Store, key: &ObjectKey, is_wanted: fn(&Value) -> bool) -> Option<String> {
    let object = store.object(key)?;
    let summary: Value = serde_json::from_slice(object.summary()?).ok()?;
    is_wanted(&summary).then(|| format!("{key} could not be read from the disk; the read is retried"))
}

fn parse(object: &Object) -> Option<Value> {
    serde_json::from_slice(&object.body).inspect_err(|error| log_corrupt(object, error)).ok()
}

fn decode<T: DeserializeOwned>(object: &Object, json: &Value) -> Option<T> {
    from_json(json).inspect_err(|error| log_corrupt(object, error)).ok()
}

fn log_corrupt(object: &Object, error: &dyn std::fmt::Display) {
    tracing::error!(object = %object.key, %error, "object is corrupt in the store");
}

impl References for StoredReferences {
    fn has_accepted(&self, fingerprint: &str) -> bool {
        super::accepted::load(&self.store).is_some_and(|record| record.contains(fingerprint))
    }

    fn config_map(&self, namespace: &str, name: &str) -> Option<Arc<ConfigMap>> {
        self.object("configmaps", namespace, name)
    }

    fn secret(&self, namespace: &str, name: &str) -> Option<Arc<Secret>> {
        self.object("secrets", namespace, name)
    }

    fn read_error(&self, resource: &str, namespace: &str, name: &str) -> Option<String> {
        read_error(&self.store, &ObjectKey::new(resource, namespace, name), |summary| !is_replica(summary))
    }

    fn revision(&self, resource: &str, namespace: &str, name: &str) -> Option<u64> {
        Some(self.store.object(&key_for(resource, namespace, name))?.version)
    }

    fn kept_name(&self, namespace: &str, id: &str) -> Option<String> {
        kept_name(&self.store, namespace, id)
    }

    fn services(&self) -> Arc<[Service]> {
        let mut cached = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        let versions: Vec<u64> = self.stored(&SERVICES).iter().map(|object| object.version).collect();
        if cached.0 != versions {
            *cached = (versions, self.list(&SERVICES).into());
        }
        cached.1.clone()
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    fn network_objects(&self) -> NetworkObjects {
        self.index_slices();

        NetworkObjects {
            services: self.services().to_vec(),
            endpoints: self.list(&ENDPOINTS),
            endpoint_slices: self.list(&ENDPOINT_SLICES),
            policies: self.list(&NETWORK_POLICIES),
        }
    }

    fn network_version(&self) -> u64 {
        self.store.version()
    }

    fn network_update(&self, version: u64) -> Option<NetworkUpdate> {
        self.changed_since(version)
    }

    fn claim(&self, namespace: &str, name: &str) -> Result<BoundClaim, ClaimError> {
        super::claims::bound_claim(&self.store, &self.data_dir, namespace, name)
    }

    fn creates_ephemeral_claims(&self) -> bool {
        cfg!(feature = "controllers")
    }

    fn service_accounts(&self) -> Option<Arc<dyn ServiceAccounts>> {
        Some(self.accounts.get()?.clone())
    }

    fn namespace_labels(&self) -> BTreeMap<String, Labels> {
        let entry = |object: &Arc<Object>| Some((object.key.name().to_owned(), labels(object)?));
        self.stored(&NAMESPACES).iter().filter_map(entry).collect()
    }

    fn network_changes(&self) -> watch::Receiver<u64> {
        self.network_changes.subscribe()
    }

    #[cfg(feature = "cluster")]
    fn cluster(&self) -> Option<&dyn References> {
        Some(&self.cluster)
    }
}
