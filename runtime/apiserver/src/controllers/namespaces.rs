//! The namespace controller, which deletes the contents of terminating namespaces.

mod conditions;

use std::time::Duration;

use async_trait::async_trait;
use husk_api::manifest::template_path;
use husk_api::view;
use husk_util::{SmallMap, idle, inherit, supervise};
use serde_json::Value;
use tokio::task::{AbortHandle, JoinSet};

use self::conditions::Remaining;
use super::runner::{Controller, Next, Watches};
use crate::metadata::can_remove;
use crate::registry::{DeleteOptions, ObjectRef, Registry};
use crate::resource::Resource;
use crate::resources::versions::is_alias;
use crate::resources::{CONTENT_FINALIZER, NAMESPACES, PODS, RESOURCES, items, put};
use crate::status::{ApiError, api_error};
use crate::storage::{Object, StorageError, Update};

/// Delay before retrying after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Time without progress after which the conditions are written. Most deletions need none, which saves writes to flash.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// The namespace controller. Each terminating namespace has a task, because its deletion can wait for any time.
pub(super) struct Namespaces {
    registry: Registry,
    tasks: JoinSet<()>,
    /// The tasks, by the names of their namespaces.
    running: SmallMap<String, AbortHandle>,
}

impl Namespaces {
    pub(super) fn new(registry: Registry) -> Self {
        Self { registry, tasks: JoinSet::new(), running: SmallMap::default() }
    }

    fn spawn_if_terminating(&mut self, namespace: &Object) {
        if namespace.is_terminating() {
            self.running.get_or_insert_with(namespace.name().to_owned(), || {
                let registry = self.registry.clone();
                let namespace = namespace.clone();
                let task = supervise("namespace-deletion", move || terminate(registry.clone(), namespace.clone()));
                self.tasks.spawn(inherit(task))
            });
        }
    }
}

#[async_trait]
impl Controller for Namespaces {
    async fn start(&mut self, watches: &mut Watches) -> Result<(), StorageError> {
        *self = Self::new(self.registry.clone());
        for namespace in watches.list(&NAMESPACES).await? {
            self.spawn_if_terminating(&namespace?);
        }
        Ok(())
    }

    fn observe(&mut self, _: &'static Resource, update: &Update) -> bool {
        match &update.after {
            Some(namespace) => self.spawn_if_terminating(namespace),
            // A client may have removed it through `finalize`, and may create another of the same name.
            None => self.running.remove(&update.key.name).iter().for_each(AbortHandle::abort),
        }
        update.after.is_none()
    }

    async fn reconcile(&mut self, _: &mut Watches) -> Result<Next, StorageError> {
        while self.tasks.try_join_next().is_some() {}
        Ok(Next::Wait(None))
    }
}

/// Deletes the contents of a namespace until none remain, then finalizes it. Failures are retried.
async fn terminate(registry: Registry, namespace: Object) {
    let name = namespace.name();
    loop {
        let result = match delete_contents(&registry, name).await {
            Ok(false) => continue,
            Ok(true) => finalize(&registry, name, namespace.uid()).await,
            Err(error) => Err(error),
        };
        let Err(error) = result else { return };
        tracing::warn!(namespace = %name, %error, "failed to delete namespace contents; retrying");
        report(&registry, name, Some(error.message)).await;
        idle(tokio::time::sleep(RETRY_DELAY)).await;
    }
}

/// Returns the resources whose objects are deleted with their namespace.
fn contents() -> impl Iterator<Item = &'static Resource> {
    RESOURCES.iter().copied().filter(|it| it.namespaced && it.verbs.contains(&"delete") && !is_alias(it))
}

/// Deletes the contents of a namespace and waits until they are gone. Returns whether it was already empty. If not,
/// another pass is needed, because objects may have been created during the wait.
async fn delete_contents(registry: &Registry, namespace: &str) -> Result<bool, ApiError> {
    let mut was_empty = true;
    // Pods go first, so that none outlives its NetworkPolicies. Their workloads go with them, because a pod's
    // finalizer may wait for its Job.
    for resource in contents().filter(|it| it.kind == PODS.kind || template_path(it.kind).is_some()) {
        was_empty &= delete_all(registry, resource, namespace).await?.is_none();
    }
    was_empty &= clear(registry, &PODS, namespace).await?;

    // Start all deletions before waiting for any, because a finalizer may depend on the deletion of another kind.
    for resource in contents() {
        was_empty &= delete_all(registry, resource, namespace).await?.is_none();
    }
    for resource in contents() {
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
        let mut changes = registry.objects().watch(scope.clone(), revision).map_err(failed)?;
        let change = match idle(tokio::time::timeout(REPORT_DELAY, changes.next_key())).await {
            Ok(change) => change,
            Err(_) => {
                report(registry, namespace, None).await;
                idle(changes.next_key()).await
            }
        };
        match change {
            Ok(_) | Err(StorageError::Expired { .. }) => {}
            Err(error) => return Err(failed(error)),
        }
    }
    Ok(was_empty)
}

/// Writes the conditions of a namespace whose deletion is delayed. The deletion does not depend on them.
async fn report(registry: &Registry, namespace: &str, failure: Option<String>) {
    let write = async {
        let mut remaining = Remaining::new(failure);
        for resource in contents().filter(|resource| resource.kind != "Event") {
            for object in registry.objects().snapshot(&resource.scope(Some(namespace))).await?.summaries() {
                let object = object?;
                if !object.is_replica() {
                    remaining.add(resource, object.meta());
                }
            }
        }
        registry.objects().modify(&NAMESPACES.key("", namespace), &mut |namespace| remaining.apply(namespace)).await
    };
    if let Err(error) = write.await {
        tracing::debug!(namespace, %error, "cannot write the conditions of a namespace");
    }
}

/// Starts the deletion of all objects of one resource in a namespace. Returns the revision at which they were listed,
/// or `None` if there were none.
async fn delete_all(
    registry: &Registry,
    resource: &'static Resource,
    namespace: &str,
) -> Result<Option<u64>, ApiError> {
    let failed = |error| api_error(error, resource, "");
    let snapshot = registry.objects().snapshot(&resource.scope(Some(namespace))).await.map_err(failed)?;
    let revision = snapshot.revision;

    let mut names = Vec::new();
    for object in snapshot.summaries() {
        let object = object.map_err(failed)?;
        // The objects of a joined cluster do not depend on the node's namespace of the same name.
        if !object.is_replica() {
            names.push(object.name().to_owned());
        }
    }

    // This policy removes the garbage collector's finalizers. The dependents are deleted with the namespace anyway.
    let options = DeleteOptions { propagation_policy: Some("Background".into()), ..DeleteOptions::default() };
    for name in &names {
        match registry.delete(ObjectRef::new(resource, namespace, name), &options).await {
            Ok(_) => {}
            Err(error) if error.code == 404 => {}
            Err(error) => return Err(error),
        }
    }
    Ok((!names.is_empty()).then_some(revision))
}

/// Removes the finalizer `kubernetes` from an empty namespace, and then the namespace. If it has other finalizers, it is removed with the
/// last of them.
async fn finalize(registry: &Registry, name: &str, uid: &str) -> Result<(), ApiError> {
    let key = NAMESPACES.key("", name);
    let failed = |error| api_error(error, &NAMESPACES, name);
    let mut clear_finalizers = |namespace: &mut Value| {
        let mut finalizers = items(&namespace["spec"]["finalizers"]).to_vec();
        let needs_update = view::meta(namespace).uid() == uid && finalizers.iter().any(|it| it == CONTENT_FINALIZER);
        finalizers.retain(|finalizer| finalizer != CONTENT_FINALIZER);
        put(&mut namespace["spec"], "finalizers", if finalizers.is_empty() { Value::Null } else { finalizers.into() });
        Remaining::default().apply(namespace);
        needs_update
    };
    match registry.objects().modify(&key, &mut clear_finalizers).await.map_err(failed)? {
        Some(namespace) if can_remove(&namespace) => registry.objects().remove(&key, uid).await.map_err(failed),
        _ => Ok(()),
    }
}
