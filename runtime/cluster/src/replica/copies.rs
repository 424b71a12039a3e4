//! Storage of the cluster's objects other than pods.
//!
//! A ConfigMap, Secret or Service is stored under its own resource, where local clients see it. If the node has an
//! object of that name, the copy goes to a *hidden* resource that the API does not serve. Other kinds are always hidden.

use std::collections::BTreeSet;
use std::time::Duration;

use husk_api::replica::ANNOTATION;
use husk_apiserver::{Expected, Key, Object, Objects, Scope, StorageError, set_revision};
use husk_util::progress;
use serde_json::{Value, json};

use crate::Backoff;
use crate::backoff::pause;
use crate::json::{Name, name_in, pick};

/// A kind of object that the node copies from the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyKind {
    /// A ConfigMap.
    ConfigMap,
    /// A Secret.
    Secret,
    /// A Service.
    Service,
    /// The endpoints that a Service has on other nodes.
    Endpoints,
    /// A PersistentVolumeClaim in the field `claim`, with its PersistentVolume in `volume`.
    Claim,
    /// A service account token. See [`stored_token`](crate::stored_token).
    Token,
    /// A NetworkPolicy.
    Policy,
    /// A namespace, whose labels a NetworkPolicy may select.
    Namespace,
    /// The node's record that it has run a pod without a source that the pod requires.
    Exemption,
}

impl CopyKind {
    /// Returns the resource under which local clients see the copies, if they do.
    pub fn visible_resource(self) -> Option<&'static str> {
        match self {
            Self::ConfigMap => Some("configmaps"),
            Self::Secret => Some("secrets"),
            Self::Service => Some("services"),
            Self::Endpoints | Self::Claim | Self::Token | Self::Policy | Self::Namespace | Self::Exemption => None,
        }
    }

    /// Returns the resource that holds the copies that local clients do not see.
    pub fn hidden_resource(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmaps.cluster.husk.dev",
            Self::Secret => "secrets.cluster.husk.dev",
            Self::Service => "services.cluster.husk.dev",
            Self::Endpoints => "endpoints.cluster.husk.dev",
            Self::Claim => "claims.cluster.husk.dev",
            Self::Token => "tokens.cluster.husk.dev",
            Self::Policy => "networkpolicies.cluster.husk.dev",
            Self::Namespace => "namespaces.cluster.husk.dev",
            Self::Exemption => "exemptions.cluster.husk.dev",
        }
    }

    /// Returns the resources that may hold a copy. They may also hold objects that are not replicas.
    pub fn resources(self) -> impl Iterator<Item = &'static str> {
        self.visible_resource().into_iter().chain([self.hidden_resource()])
    }

    /// Returns whether the node creates an object of this name itself.
    fn is_reserved(self, (namespace, name): &Name) -> bool {
        match self {
            Self::ConfigMap => name == "kube-root-ca.crt",
            Self::Service => namespace == "default" && name == "kubernetes",
            _ => false,
        }
    }
}

/// Returns the copy of an object. It omits what pods do not use, so that fewer changes cause a write to the disk.
pub(crate) fn copy_of(object: &Value) -> Value {
    let mut copy = pick(object, &["apiVersion", "kind", "spec", "data", "binaryData", "type", "immutable"]);
    copy["metadata"] = pick(&object["metadata"], &["name", "namespace", "uid", "creationTimestamp", "labels"]);
    copy["metadata"]["annotations"] = json!({ANNOTATION: "true"});
    copy
}

/// Returns a copy that has only its identity.
pub(crate) fn empty_copy((namespace, name): &Name) -> Value {
    copy_of(&json!({"metadata": {"namespace": namespace, "name": name, "uid": name}}))
}

/// Returns the stored copy and its key. A large ConfigMap or Secret may lack its data.
pub(crate) async fn get(objects: &Objects, kind: CopyKind, name: &Name) -> Result<Option<(Key, Object)>, StorageError> {
    for resource in kind.resources() {
        let key = Key::new(resource, &name.0, &name.1);
        // A damaged copy has lost its mark, but the hidden resource holds only copies.
        let is_hidden = resource == kind.hidden_resource();
        let stored = objects.storage(resource).read_summary(&key).await?;
        if let Some(copy) = stored.filter(|object| is_hidden || object.is_replica()) {
            return Ok(Some((key, copy)));
        }
    }
    Ok(None)
}

/// Returns the names of all stored copies.
pub(crate) async fn names(objects: &Objects, kind: CopyKind) -> Result<BTreeSet<Name>, StorageError> {
    let mut names = BTreeSet::new();
    for resource in kind.resources() {
        for object in objects.snapshot(&Scope { resource: resource.into(), namespace: None }).await?.summaries() {
            let object = object?;
            if object.is_replica() {
                names.insert(name_in(object.meta()));
            }
        }
    }
    Ok(names)
}

/// Stores a copy, or removes it if `copy` is `None`. An unchanged copy is not written.
pub(crate) async fn set(
    objects: &Objects,
    kind: CopyKind,
    name: &Name,
    copy: Option<&Value>,
) -> Result<(), StorageError> {
    // A slow disk may need minutes for all Services of a list.
    progress();
    match (get(objects, kind, name).await?, copy) {
        (None, None) => Ok(()),
        (Some((key, stored)), None) => objects.remove(&key, stored.uid()).await,
        (Some((key, stored)), Some(copy)) => {
            let (mut copy, revision) = (copy.clone(), stored.revision());
            set_revision(&mut copy, revision);

            // The cluster has the original, so a copy that the disk does not return is written again.
            let whole = if stored.is_summary() { objects.read(&key).await.ok().flatten() } else { Some(stored) };
            if whole.is_none_or(|whole| copy != whole.to_value()) {
                objects.storage(&key.resource).write(&key, Expected::Revision(revision), copy).await?;
            }
            Ok(())
        }
        (None, Some(copy)) => {
            if let Some(resource) = kind.visible_resource().filter(|_| !kind.is_reserved(name)) {
                match objects.insert(&Key::new(resource, &name.0, &name.1), copy.clone()).await {
                    Err(StorageError::Conflict) => {}
                    created => return created.map(drop),
                }
            }
            objects.insert(&Key::new(kind.hidden_resource(), &name.0, &name.1), copy.clone()).await.map(drop)
        }
    }
}

/// Calls [`set`] until it succeeds, which on a full disk may take long.
pub(crate) async fn set_eventually(objects: &Objects, kind: CopyKind, name: &Name, copy: Option<&Value>) {
    let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
    while let Err(error) = set(objects, kind, name, copy).await {
        tracing::warn!(?kind, namespace = name.0, name = name.1, %error, "cannot store an object of the cluster; retrying");
        pause(backoff.next_delay()).await;
    }
}
