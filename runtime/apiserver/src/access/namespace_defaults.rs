//! The objects that every namespace has: the ServiceAccount `default` and the ConfigMap `kube-root-ca.crt`.

use serde_json::{Value, json};

use crate::metadata::set_identity;
use crate::objects::Objects;
use crate::resource::Resource;
use crate::resources::access::SERVICE_ACCOUNTS;
use crate::resources::{CONFIG_MAPS, NAMESPACES};
use crate::storage::StorageError;

/// Name of the ServiceAccount of pods that name none.
pub(crate) const DEFAULT_ACCOUNT: &str = "default";
/// Name of the ConfigMap with the certificate of the node's authority.
pub(super) const ROOT_CA: &str = "kube-root-ca.crt";

/// Creates the ServiceAccount `default` unless it exists.
pub(crate) async fn ensure_account(objects: &Objects, namespace: &str) -> Result<(), StorageError> {
    if objects.read(&SERVICE_ACCOUNTS.key(namespace, DEFAULT_ACCOUNT)).await?.is_some() {
        return Ok(());
    }
    create(objects, &SERVICE_ACCOUNTS, namespace, DEFAULT_ACCOUNT, json!({})).await
}

/// Creates the ConfigMap `kube-root-ca.crt`, or restores its data.
pub(super) async fn ensure_root_ca(objects: &Objects, namespace: &str, certificate: &str) -> Result<(), StorageError> {
    let data = json!({"ca.crt": certificate});
    let mut restore = |stored: &mut Value| std::mem::replace(&mut stored["data"], data.clone()) != data;
    if objects.modify(&CONFIG_MAPS.key(namespace, ROOT_CA), &mut restore).await?.is_some() {
        return Ok(());
    }
    create(objects, &CONFIG_MAPS, namespace, ROOT_CA, json!({"data": data})).await
}

/// Creates an object, unless its namespace is missing or terminating.
async fn create(
    objects: &Objects,
    resource: &Resource,
    namespace: &str,
    name: &str,
    mut object: Value,
) -> Result<(), StorageError> {
    if !is_active(objects, namespace).await? {
        return Ok(());
    }
    (object["apiVersion"], object["kind"]) = (resource.api_version().into(), resource.kind.into());
    object["metadata"] = json!({"name": name, "namespace": namespace});
    set_identity(&mut object);
    let key = resource.key(namespace, name);
    let created = match objects.insert(&key, object).await {
        Err(StorageError::Conflict) => return Ok(()),
        created => created?,
    };
    // The namespace may have been emptied during the write.
    if !is_active(objects, namespace).await? {
        objects.remove(&key, created.uid()).await?;
    }
    Ok(())
}

async fn is_active(objects: &Objects, namespace: &str) -> Result<bool, StorageError> {
    let found = objects.read(&NAMESPACES.key("", namespace)).await?;
    Ok(found.is_some_and(|namespace| !namespace.is_terminating()))
}
