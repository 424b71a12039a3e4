//! The objects that pods refer to: ConfigMaps, Secrets, claims, Services and NetworkPolicies.

pub(crate) mod bound;
pub(crate) mod required;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use husk_api::NetworkObjects;
use husk_api::replica::is_replica_metadata;
use husk_api::trial::KEPT;
use husk_core::selector::Labels;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service, ServiceAccountTokenProjection};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use tokio::sync::watch;

use self::bound::{BoundClaim, ClaimError};
use crate::findings::ObjectName;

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
    fn read_error(&self, _resource: &str, _namespace: &str, _name: &str) -> Option<String> {
        None
    }

    /// Returns a number that increases with each change of an object of `configmaps` or `secrets`, if that may exist.
    fn revision(&self, resource: &str, namespace: &str, name: &str) -> Option<u64> {
        let exists = match resource {
            "secrets" => self.secret(namespace, name).is_some(),
            _ => self.config_map(namespace, name).is_some(),
        };
        exists.then(|| *self.changes().borrow())
    }

    /// Returns the name under which this source provides a kept version of a ConfigMap or a Secret, if it has it.
    fn kept_name(&self, _namespace: &str, _id: &str) -> Option<String> {
        None
    }

    /// Returns the Services and NetworkPolicies, and the endpoints that users have listed.
    fn network_objects(&self) -> NetworkObjects {
        NetworkObjects { services: self.services().to_vec(), ..NetworkObjects::default() }
    }

    /// Returns the present version of the network objects and the namespaces.
    fn network_version(&self) -> u64 {
        0
    }

    /// Returns the changes after a [version](Self::network_version), or `None` if all objects must be read again.
    /// A source that returns changes lists its policies in the order of their namespaces and names.
    fn network_update(&self, _version: u64) -> Option<NetworkUpdate> {
        None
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

    /// Returns whether the node ran a pod with this mistake before it began to refuse them.
    fn has_accepted(&self, _fingerprint: &str) -> bool {
        false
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

/// The network objects and the namespaces of one source that have changed.
#[derive(Debug, Default)]
pub struct NetworkUpdate {
    /// Whether the source is a cluster that the node has joined.
    pub is_replica: bool,
    /// The namespaces and names of the Services that have changed, or whose listed endpoints have.
    pub services: BTreeSet<(String, String)>,
    /// The namespaces and names of the changed NetworkPolicies.
    pub policies: BTreeSet<(String, String)>,
    /// Those of the named objects that exist, and all listed endpoints of the Services.
    pub objects: NetworkObjects,
    /// The names of the changed namespaces, with their labels if they have any.
    pub namespaces: Vec<(String, Option<Labels>)>,
}

/// Returns the source in which a pod's references are resolved.
pub(crate) fn references_for<'a>(pod: &Pod, references: &'a dyn References) -> &'a dyn References {
    source_for(&pod.metadata, references)
}

fn source_for<'a>(metadata: &ObjectMeta, references: &'a dyn References) -> &'a dyn References {
    references.cluster().filter(|_| is_replica_metadata(metadata)).unwrap_or(references)
}

/// Returns the revision of the pod's version of an object, if that exists. Reads no data.
pub(crate) fn revision(metadata: &ObjectMeta, references: &dyn References, object: &ObjectName) -> Option<u64> {
    let references = source_for(metadata, references);
    let name = name_for(metadata, references, object.resource, &object.name);
    references.revision(object.resource, metadata.namespace.as_deref().unwrap_or_default(), &name)
}

/// Returns the version of an object or an image to which a held or restored pod is pinned.
fn pinned(metadata: &ObjectMeta, section: &str, name: &str) -> Option<String> {
    let kept: serde_json::Value = serde_json::from_slice(metadata.annotations.as_ref()?.get(KEPT)?.as_bytes()).ok()?;
    kept[section][name].as_str().map(str::to_owned)
}

/// Returns the image ID to which a held or restored pod is pinned. Any other value is ignored, because earlier releases
/// have stored the annotations of clients.
pub(crate) fn pinned_image(metadata: &ObjectMeta, name: &str) -> Option<String> {
    pinned(metadata, "images", name).filter(|id| id.contains('@') && id.parse::<husk_images::Reference>().is_ok())
}

/// Returns the name under which `references` has the pod's version of an object of `configmaps` or `secrets`.
pub(crate) fn stored_name(pod: &Pod, references: &dyn References, resource: &str, name: &str) -> String {
    name_for(&pod.metadata, references, resource, name)
}

fn name_for(metadata: &ObjectMeta, references: &dyn References, resource: &str, name: &str) -> String {
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    let id = pinned(metadata, "objects", &format!("{resource}/{name}"));
    id.and_then(|id| references.kept_name(namespace, &id)).unwrap_or_else(|| name.to_owned())
}

/// A source of ServiceAccounts and their tokens. Its methods must not block.
///
/// [`References::changes`] must be notified when an account changes or a token needs to be replaced.
pub trait ServiceAccounts: Send + Sync + 'static {
    /// Returns a counter that increases whenever a ServiceAccount may have changed.
    fn version(&self) -> u64;
    /// Returns the PEM certificate with which pods verify the API.
    fn ca_certificate(&self) -> &str;
    /// Returns whether the pod's account has `automountServiceAccountToken: false`.
    fn disables_automount(&self, pod: &Pod) -> bool;
    /// Returns the names in the `imagePullSecrets` of the pod's account.
    fn pull_secrets(&self, pod: &Pod) -> Vec<String>;
    /// Returns the token for a projection or, without one, a token that is valid for as long as the pod exists. Returns
    /// `None` if the pod's account does not exist.
    fn token(&self, pod: &Pod, projection: Option<&ServiceAccountTokenProjection>) -> Option<String>;
}

/// Returns the source of accounts for a pod, or `None` for a static pod and on a node without an API.
pub(crate) fn accounts_for(pod: &Pod, references: &dyn References) -> Option<Arc<dyn ServiceAccounts>> {
    references.service_accounts().filter(|_| husk_api::static_pod::file(pod).is_none())
}
