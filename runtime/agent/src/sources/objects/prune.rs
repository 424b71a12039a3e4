//! Deletes the objects whose documents have been removed.

use husk_api::bundle::is_kept;
use husk_api::static_pod::BUNDLE_PREFIX;
use husk_apiserver::{
    ApiError, DeleteOptions, Key, Object, ObjectRef, Preconditions, Registry, Resource, StorageError,
};

use super::{MANAGER, Snapshot, describe, file_of, stored_resources};

/// Deletes the objects that came from a file and are certainly no longer in one. Returns the errors.
pub(super) async fn prune(
    registry: &Registry,
    snapshot: &Snapshot,
    is_desired: &(dyn Fn(&Key) -> bool + Sync),
) -> Vec<String> {
    let mut errors = Vec::new();
    for resource in stored_resources().filter(|resource| resource.kind != "Pod") {
        let failed = |error: StorageError| format!("cannot list the {} to prune them: {error}", resource.plural);
        let stored = match registry.objects().snapshot(&resource.scope(None)).await {
            Ok(stored) => stored.summaries(),
            Err(error) => {
                errors.push(failed(error));
                continue;
            }
        };

        for object in stored {
            let object = &match object {
                Ok(object) if object.is_terminating() => continue,
                Ok(object) => object,
                Err(error) => {
                    errors.push(failed(error));
                    break;
                }
            };

            let key = resource.key(object.namespace(), object.name());
            let Some(file) = file_of(object).filter(|_| was_applied_here(object)) else { continue };
            if is_desired(&key) || !snapshot.proves_removal(file, &key.name) {
                continue;
            }
            let name = describe(resource, &key);
            if is_kept(resource.kind, object.spec()) {
                tracing::info!(
                    "{name} is no longer in {file}, but is kept because it may hold data; delete it to free the space"
                );
            } else if let Err(error) = delete(registry, resource, object).await {
                errors.push(format!("cannot delete {name}, which is no longer in {file}: {error}"));
            } else {
                tracing::info!("deleted {name}, which is no longer in {file}");
            }
        }
    }
    errors
}

impl Snapshot {
    /// Returns whether an object that is not among `objects` has been removed from its file, and not merely lost from
    /// sight.
    fn proves_removal(&self, file: &str, name: &str) -> bool {
        let prefix = if file.starts_with(BUNDLE_PREFIX) { BUNDLE_PREFIX } else { "" };
        self.listed.contains(&prefix)
            && !self.broken.iter().any(|broken| broken == file)
            && !self.mentioned.iter().any(|mentioned| mentioned == name)
    }
}

/// Returns whether the object was applied from a file. The annotation does not prove this, because clients and
/// controllers copy annotations to other objects.
fn was_applied_here(object: &Object) -> bool {
    object.meta().managed_fields().any(|entry| entry.get("manager").as_str() == Some(MANAGER))
}

/// Deletes an object and, in the background, its dependents. Does nothing if the object is already gone.
pub(super) async fn delete(registry: &Registry, resource: &'static Resource, object: &Object) -> Result<(), ApiError> {
    // A placeholder is about to be replaced, and the new object adopts its dependents.
    let policy = if object.is_placeholder() { "Orphan" } else { "Background" };
    let options = DeleteOptions {
        preconditions: Some(Preconditions { uid: Some(object.uid().into()), resource_version: None }),
        propagation_policy: Some(policy.into()),
        ..DeleteOptions::default()
    };
    match registry.delete(ObjectRef::new(resource, object.namespace(), object.name()), &options).await {
        Err(error) if error.code != 404 => Err(error),
        _ => Ok(()),
    }
}
