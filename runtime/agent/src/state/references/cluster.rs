//! Provides the stored copies of the cluster's objects to the kubelet, for the cluster's pods.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use husk_api::NetworkObjects;
use husk_api::replica::is_replica;
use husk_api::trial::RESTORED;
use husk_cluster::{CopyKind, stored_token, token_name};
use husk_core::selector::Labels;
use husk_node::volumes::{BoundClaim, ClaimError};
use husk_node::{NetworkUpdate, References, ServiceAccounts};
use husk_store::{Object, ObjectKey, Scope, Store};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service, ServiceAccountTokenProjection};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Notify, watch};

use super::{decode, kept_name, key_for, labels, load, network, parse, read_error};

/// The copies whose changes affect the volumes and the environment of pods.
pub(crate) const FILE_KINDS: [CopyKind; 4] = [CopyKind::ConfigMap, CopyKind::Secret, CopyKind::Claim, CopyKind::Token];
/// The copies whose changes affect routing.
pub(crate) const NETWORK_KINDS: [CopyKind; 4] =
    [CopyKind::Service, CopyKind::Endpoints, CopyKind::Policy, CopyKind::Namespace];

/// Resolves references from the copies in the store, and never from the node's own objects.
pub(crate) struct ClusterReferences {
    copies: Arc<Copies>,
    data_dir: PathBuf,
    changes: watch::Sender<u64>,
    /// The decoded Services, and the versions of the objects that they were decoded from.
    services: Mutex<(Vec<u64>, Arc<[Service]>)>,
}

struct Copies {
    store: Arc<Store>,
    read_failed: Arc<Notify>,
}

impl ClusterReferences {
    pub(crate) fn new(
        store: Arc<Store>,
        read_failed: Arc<Notify>,
        data_dir: &Path,
        changes: watch::Sender<u64>,
    ) -> Self {
        Self {
            copies: Arc::new(Copies { store, read_failed }),
            data_dir: data_dir.to_owned(),
            changes,
            services: Mutex::default(),
        }
    }
}

impl Copies {
    fn get(&self, kind: CopyKind, namespace: &str, name: &str) -> Option<(Arc<Object>, Value)> {
        kind.resources().find_map(|resource| {
            let object = load(&self.store, &self.read_failed, &key_for(resource, namespace, name))?;
            parse(&object).filter(is_replica).map(|json| (object, json))
        })
    }

    /// Returns those of the [`candidates`](Self::candidates) that have this name.
    fn named(&self, kind: CopyKind, namespace: &str, name: &str) -> Vec<Arc<Object>> {
        kind.resources().filter_map(|resource| self.store.object(&ObjectKey::new(resource, namespace, name))).collect()
    }

    /// Returns the namespaces and names of the copies that have changed after a version, if the store still knows them.
    fn changed_since(&self, kinds: &[CopyKind], version: u64) -> Option<BTreeSet<(String, String)>> {
        let mut names = BTreeSet::new();
        for resource in kinds.iter().flat_map(|kind| kind.resources()) {
            names.extend(network::changes(&self.store, resource, version)?.iter().map(|change| network::name(change)));
        }
        Some(names)
    }

    /// Returns the objects of the resources that may hold copies.
    fn candidates(&self, kind: CopyKind) -> Vec<Arc<Object>> {
        kind.resources().flat_map(|resource| self.store.list(Scope { resource, namespace: None }).objects).collect()
    }
}

fn decode_copies<T: DeserializeOwned>(objects: &[Arc<Object>]) -> Vec<T> {
    objects.iter().filter_map(|object| decode(object, &parse(object).filter(is_replica)?)).collect()
}

impl References for ClusterReferences {
    fn config_map(&self, namespace: &str, name: &str) -> Option<Arc<ConfigMap>> {
        let (object, json) = self.copies.get(CopyKind::ConfigMap, namespace, name)?;
        decode(&object, &json).map(Arc::new)
    }

    fn secret(&self, namespace: &str, name: &str) -> Option<Arc<Secret>> {
        let (object, json) = self.copies.get(CopyKind::Secret, namespace, name)?;
        decode(&object, &json).map(Arc::new)
    }

    fn read_error(&self, resource: &str, namespace: &str, name: &str) -> Option<String> {
        read_error(&self.copies.store, &ObjectKey::new(resource, namespace, name), is_replica)
    }

    fn revision(&self, resource: &str, namespace: &str, name: &str) -> Option<u64> {
        let kind = if resource == "secrets" { CopyKind::Secret } else { CopyKind::ConfigMap };
        let stored =
            kind.resources().filter_map(|resource| self.copies.store.object(&key_for(resource, namespace, name)));
        stored.map(|object| object.version).max()
    }

    fn kept_name(&self, namespace: &str, id: &str) -> Option<String> {
        kept_name(&self.copies.store, namespace, id)
    }

    fn services(&self) -> Arc<[Service]> {
        let mut cached = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        let objects = self.copies.candidates(CopyKind::Service);
        let versions: Vec<u64> = objects.iter().map(|object| object.version).collect();
        if cached.0 != versions {
            *cached = (versions, decode_copies::<Service>(&objects).into());
        }
        cached.1.clone()
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    fn network_objects(&self) -> NetworkObjects {
        NetworkObjects {
            services: self.services().to_vec(),
            endpoints: decode_copies(&self.copies.candidates(CopyKind::Endpoints)),
            policies: decode_copies(&self.copies.candidates(CopyKind::Policy)),
            ..NetworkObjects::default()
        }
    }

    fn namespace_labels(&self) -> BTreeMap<String, Labels> {
        let entry = |object: &Arc<Object>| Some((object.key.name().to_owned(), labels(object)?));
        self.copies.candidates(CopyKind::Namespace).iter().filter_map(entry).collect()
    }

    fn network_update(&self, version: u64) -> Option<NetworkUpdate> {
        let services = self.copies.changed_since(&[CopyKind::Service, CopyKind::Endpoints], version)?;
        let policies = self.copies.changed_since(&[CopyKind::Policy], version)?;
        let mut update = NetworkUpdate { is_replica: true, services, policies, ..NetworkUpdate::default() };

        for (namespace, name) in &update.services {
            update.objects.services.extend(decode_copies(&self.copies.named(CopyKind::Service, namespace, name)));
            update.objects.endpoints.extend(decode_copies(&self.copies.named(CopyKind::Endpoints, namespace, name)));
        }
        for (namespace, name) in &update.policies {
            update.objects.policies.extend(decode_copies(&self.copies.named(CopyKind::Policy, namespace, name)));
        }
        for (_, name) in self.copies.changed_since(&[CopyKind::Namespace], version)? {
            let present = self.copies.named(CopyKind::Namespace, "", &name).pop();
            update.namespaces.push((name, present.as_deref().and_then(labels)));
        }
        Some(update)
    }

    fn claim(&self, namespace: &str, name: &str) -> Result<BoundClaim, ClaimError> {
        let (_, copy) = self.copies.get(CopyKind::Claim, namespace, name).ok_or(ClaimError::NotFound)?;
        BoundClaim::new(&copy["claim"], &copy["volume"], &self.data_dir)
    }

    fn creates_ephemeral_claims(&self) -> bool {
        true
    }

    fn service_accounts(&self) -> Option<Arc<dyn ServiceAccounts>> {
        Some(self.copies.clone())
    }
}

/// The cluster's admission has already added the token volume and the account's pull secrets to each pod.
impl ServiceAccounts for Copies {
    fn version(&self) -> u64 {
        0
    }

    fn ca_certificate(&self) -> &str {
        ""
    }

    fn disables_automount(&self, _: &Pod) -> bool {
        true
    }

    fn pull_secrets(&self, _: &Pod) -> Vec<String> {
        Vec::new()
    }

    fn token(&self, pod: &Pod, projection: Option<&ServiceAccountTokenProjection>) -> Option<String> {
        let (metadata, projection) = (&pod.metadata, projection?);
        let audience = projection.audience.as_deref().unwrap_or_default();
        // The cluster issues no token for a restored pod. Its users can set the label, but not the annotation.
        let is_restored = metadata.annotations.as_ref().is_some_and(|all| all.contains_key(RESTORED));
        let uid = if is_restored { metadata.labels.as_ref()?.get(RESTORED) } else { metadata.uid.as_ref() };
        let name = token_name(uid?, audience, projection.expiration_seconds);
        let (object, mut copy) = self.get(CopyKind::Token, metadata.namespace.as_deref()?, &name)?;
        copy["status"] = object.status.as_ref().and_then(|part| serde_json::from_slice(part).ok()).unwrap_or_default();
        stored_token(&copy).map(str::to_owned)
    }
}
