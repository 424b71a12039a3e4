//! The controller that maintains the built-in roles, aggregated ClusterRoles and the default objects of namespaces.

use std::convert::Infallible;
use std::time::Duration;

use husk_util::{Backoff, idle, supervise};

use crate::access::namespace_defaults::{DEFAULT_ACCOUNT, ROOT_CA, ensure_account, ensure_root_ca};
use crate::access::roles;
use crate::objects::Objects;
use crate::resource::Resource;
use crate::resources::access::{CLUSTER_ROLES, SERVICE_ACCOUNTS};
use crate::resources::{CONFIG_MAPS, NAMESPACES};
use crate::storage::StorageError;

/// Delay before the controller restarts after a storage error, such as a full disk.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// Maximum delay after repeated errors.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);

/// Runs the controller until the future is dropped. `certificate` is published in each namespace.
pub(crate) async fn run(objects: &Objects, certificate: &str) {
    supervise("access", || reconcile_with_retries(objects, certificate)).await;
}

async fn reconcile_with_retries(objects: &Objects, certificate: &str) {
    let mut retries = 0_u32;
    let mut is_installed = false;
    loop {
        let started = tokio::time::Instant::now();
        let Err(error) = reconcile(objects, certificate, &mut is_installed).await;
        if started.elapsed() > MAX_RESTART_DELAY {
            retries = 0;
        }
        // A watch expires when the controller falls behind, which the restart repairs.
        if retries == 0 && !matches!(error, StorageError::Expired { .. }) {
            tracing::warn!(%error, "cannot write the built-in roles or the default objects of a namespace; retrying");
        }
        idle(tokio::time::sleep(Backoff::new(RESTART_DELAY, MAX_RESTART_DELAY).after(retries))).await;
        retries = retries.saturating_add(1);
    }
}

async fn reconcile(objects: &Objects, certificate: &str, is_installed: &mut bool) -> Result<Infallible, StorageError> {
    let watch = |resource: &Resource| objects.watch_from_now(resource.scope(None));
    let (mut namespaces, mut accounts) = (watch(&NAMESPACES)?, watch(&SERVICE_ACCOUNTS)?);
    let mut config_maps = watch(&CONFIG_MAPS)?;
    let mut cluster_roles = watch(&CLUSTER_ROLES)?;
    sync_all(objects, certificate, is_installed).await?;
    loop {
        let namespace = tokio::select! {
            key = idle(namespaces.next_key()) => Some(key?.name),
            key = accounts.next_key() => Some(key?).filter(|key| key.name == DEFAULT_ACCOUNT).map(|key| key.namespace),
            key = config_maps.next_key() => Some(key?).filter(|key| key.name == ROOT_CA).map(|key| key.namespace),
            change = cluster_roles.next_key() => {
                change?;
                // One pass covers all changes so far.
                cluster_roles = watch(&CLUSTER_ROLES)?;
                roles::aggregate(objects).await?;
                None
            }
        };
        if let Some(namespace) = namespace {
            ensure_defaults(objects, &namespace, certificate).await?;
        }
    }
}

/// Writes every object that is missing or out of date. Built-in roles are written only if `is_installed` is not set.
pub(crate) async fn sync_all(
    objects: &Objects,
    certificate: &str,
    is_installed: &mut bool,
) -> Result<(), StorageError> {
    for namespace in objects.read_all(&NAMESPACES.scope(None)).await? {
        ensure_defaults(objects, namespace.name(), certificate).await?;
    }

    if !*is_installed {
        roles::install(objects).await?;
        *is_installed = true;
    }
    roles::aggregate(objects).await
}

async fn ensure_defaults(objects: &Objects, namespace: &str, certificate: &str) -> Result<(), StorageError> {
    ensure_account(objects, namespace).await?;
    ensure_root_ca(objects, namespace, certificate).await
}
