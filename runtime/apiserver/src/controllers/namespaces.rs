//! The namespace controller, which deletes the contents of terminating namespaces.

use std::time::Duration;

use husk_util::internal::{idle, inherit, supervise};
use serde_json::Value;
use tokio::task::JoinSet;

use crate::metadata::is_removable;
use crate::registry::{DeleteOptions, ObjectRef, Registry};
use crate::resource::Resource;
use crate::resources::{NAMESPACES, RESOURCES};
use crate::status::{ApiError, api_error};
use crate::storage::{Shared, StorageError};

/// Delay before retrying after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Empties and removes terminating namespaces until the future is dropped.
pub(crate) async fn run_controller(registry: &Registry) -> Result<(), StorageError> {
    let scope = NAMESPACES.scope(None);
    let mut changes =
        registry.objects().watch(scope.clone(), registry.objects().storage(&scope.resource).revision())?;
    let mut tasks = JoinSet::new();
    let spawn_if_terminating = |tasks: &mut JoinSet<()>, namespace: &Shared| {
        if is_terminating(namespace) {
            let registry = registry.clone();
            let namespace = namespace.clone();
            tasks.spawn(inherit(supervise("namespace-deletion", move || {
                terminate(registry.clone(), namespace.clone())
            })));
        }
    };
    for namespace in registry.objects().list(&scope).await?.items {
        spawn_if_terminating(&mut tasks, &namespace);
    }
    loop {
        tokio::select! {
            change = idle(changes.next()) => {
                let change = change?;
                // Start only one task per namespace, when its deletion begins.
                let was_terminating = change.before.as_ref().is_some_and(is_terminating);
                if let Some(namespace) = change.after.as_ref().filter(|_| !was_terminating) {
                    spawn_if_terminating(&mut tasks, namespace);
                }
            }
            Some(_) = tasks.join_next() => {}
        }
    }
}

fn is_terminating(namespace: &Shared) -> bool {
    !namespace["metadata"]["deletionTimestamp"].is_null()
}

/// Deletes the contents of a namespace until none remain, then finalizes it. Failures are retried.
async fn terminate(registry: Registry, namespace: Shared) {
    let text = |field: &str| namespace["metadata"][field].as_str().unwrap_or_default();
    let (name, uid) = (text("name"), text("uid"));
    loop {
        let result = match delete_contents(&registry, name).await {
            Ok(false) => continue,
            Ok(true) => finalize(&registry, name, uid).await,
            Err(error) => Err(error),
        };
        let Err(error) = result else { return };
        tracing::warn!(namespace = %name, %error, "failed to delete namespace contents; retrying");
        idle(tokio::time::sleep(RETRY_DELAY)).await;
    }
}

/// Deletes the contents of a namespace and waits until they are gone. Returns whether it was already empty. If not,
/// another pass is needed, because objects may have been created during the wait.
async fn delete_contents(registry: &Registry, namespace: &str) -> Result<bool, ApiError> {
    let mut was_empty = true;
    let is_deletable = |resource: &&&Resource| resource.namespaced && resource.verbs.contains(&"delete");
    // Start all deletions before waiting for any, because a finalizer may depend on the deletion of another kind.
    for resource in RESOURCES.iter().filter(is_deletable) {
        was_empty &= delete_all(registry, resource, namespace).await?.is_none();
    }
    for resource in RESOURCES.iter().filter(is_deletable) {
        was_empty &= clear(registry, resource, namespace).await?;
    }
    Ok(was_empty)
}

/// Deletes all objects of one resource in a namespace and waits until they are gone. Returns whether there were none.
async fn clear(registry: &Registry, resource: &'static Resource, namespace: &str) -> Result<bool, ApiError> {
    let failed = |error| api_error(error, resource, "");
    let scope = resource.scope(Some(namespace));
    let mut was_empty = true;
    while let Some(revision) = delete_all(registry, resource, namespace).await? {
        was_empty = false;
        match idle(registry.objects().watch(scope.clone(), revision).map_err(failed)?.next()).await {
            Ok(_) | Err(StorageError::Expired { .. }) => {}
            Err(error) => return Err(failed(error)),
        }
    }
    Ok(was_empty)
}

/// Starts the deletion of all objects of one resource in a namespace. Returns the revision at which they were listed,
/// or `None` if there were none.
async fn delete_all(
    registry: &Registry,
    resource: &'static Resource,
    namespace: &str,
) -> Result<Option<u64>, ApiError> {
    let page = registry.objects().list(&resource.scope(Some(namespace))).await;
    let mut page = page.map_err(|error| api_error(error, resource, ""))?;
    // The objects of a joined cluster do not depend on the node's namespace of the same name.
    page.items.retain(|object| !husk_api::replica::is_replica(object));
    // This policy removes the garbage collector's finalizers. The dependents are deleted with the namespace anyway.
    let options = DeleteOptions { propagation_policy: Some("Background".into()), ..DeleteOptions::default() };
    for object in &page.items {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        match registry.delete(ObjectRef::new(resource, namespace, name), &options).await {
            Ok(_) => {}
            Err(error) if error.code == 404 => {}
            Err(error) => return Err(error),
        }
    }
    Ok((!page.items.is_empty()).then_some(page.revision))
}

/// Clears the spec finalizers of an empty namespace and removes it. If it has other finalizers, it is removed with the
/// last of them.
async fn finalize(registry: &Registry, name: &str, uid: &str) -> Result<(), ApiError> {
    let key = NAMESPACES.key("", name);
    let failed = |error| api_error(error, &NAMESPACES, name);
    let clear_finalizers = |namespace: &mut Value| {
        let needs_update = namespace["metadata"]["uid"] == uid && !namespace["spec"]["finalizers"].is_null();
        if let Some(spec) = namespace["spec"].as_object_mut().filter(|_| needs_update) {
            spec.remove("finalizers");
        }
        needs_update
    };
    match registry.objects().update(&key, clear_finalizers).await.map_err(failed)? {
        Some(namespace) if is_removable(&namespace) => registry.objects().remove(&key, uid).await.map_err(failed),
        _ => Ok(()),
    }
}
