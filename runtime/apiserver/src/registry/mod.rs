//! Writes objects with defaulting, validation and deletion rules, as upstream's `k8s.io/apiserver/pkg/registry` does.
//!
//! The HTTP handlers and the controllers both write through the [`Registry`]. Nothing in this module depends on HTTP.

mod admission;
mod binding;
pub(crate) mod budgets;
mod candidate;
mod create;
mod delete;
mod eviction;
mod incoming;
mod live;
mod managed;
mod patch;
mod priority_classes;
mod replicas;
mod scale;
pub(crate) mod services;
pub(crate) mod update;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use husk_api::RawObject;
use husk_util::task::BoxFuture;

use crate::metadata::now;
use crate::objects::Objects;
use crate::registry::services::ServiceConfig;
use crate::resource::{Endpoint, NodeInfo, Resource, Subresource};
use crate::resources::{NAMESPACES, PODS};
use crate::status::ApiError;
use crate::storage::{Key, Object, Shared, StorageError};

pub use self::delete::{DeleteOptions, Deleted, Preconditions};
pub use self::incoming::FieldValidation;
pub(crate) use self::managed::MAX_MANAGER_BYTES;
pub(crate) use self::patch::Patch;

/// Namespaces that always exist and cannot be deleted.
const SYSTEM_NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];

/// Creates, updates and deletes objects in this process, with the same results as a request to the API server.
///
/// The caller is trusted: [`Resource::verbs`] restricts only HTTP clients. Clones share the same objects.
#[derive(Clone, Debug)]
pub struct Registry {
    objects: Objects,
    node_info: Arc<NodeInfo>,
    service_config: Arc<OnceLock<ServiceConfig>>,
    has_garbage_collector: Arc<AtomicBool>,
    refusal: Arc<OnceLock<Refusal>>,
}

/// Returns the reason for which the node has no room for a new Pod or Job, if it has none.
type RefusalFn = Box<dyn Fn(&serde_json::Value) -> Option<String> + Send + Sync>;

struct Refusal(RefusalFn);

impl std::fmt::Debug for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Refusal")
    }
}

/// Identifies an object, or one of its subresources.
#[derive(Clone, Copy, Debug)]
pub struct ObjectRef<'a> {
    /// Resource of the object.
    pub resource: &'static Resource,
    /// Namespace of the object. Empty for a cluster-scoped resource.
    pub namespace: &'a str,
    /// Name of the object. When creating one, an empty name selects `metadata.name` or `metadata.generateName`.
    pub name: &'a str,
    /// Subresource through which the object is updated, such as `status`.
    pub subresource: Option<&'static Subresource>,
}

impl<'a> ObjectRef<'a> {
    /// Returns a reference to the object itself.
    pub fn new(resource: &'static Resource, namespace: &'a str, name: &'a str) -> Self {
        Self { resource, namespace, name, subresource: None }
    }

    /// Returns whether the reference is to the `binding` of a pod.
    pub(crate) fn is_binding(self) -> bool {
        self.subresource.is_some_and(|subresource| subresource.endpoint == Endpoint::Binding)
    }

    fn key(self) -> Key {
        self.resource.key(self.namespace, self.name)
    }
}

/// Options of a create or an update.
#[derive(Clone, Debug, Default)]
pub struct WriteOptions {
    /// Whether to return the result without storing it.
    pub dry_run: bool,
    /// Treatment of unknown and duplicate fields.
    pub field_validation: FieldValidation,
    /// Name of the writer, as recorded in `metadata.managedFields`. An object that is created without one has no
    /// `managedFields` until its first server-side apply.
    pub field_manager: Option<String>,
    /// Whether a server-side apply takes over fields that another manager owns.
    pub force: bool,
    /// Whether the object comes from a manifest file that the node has accepted.
    pub is_from_file: bool,
}

impl WriteOptions {
    /// Returns whether a client writes the object. The agent only copies definitions that it has accepted.
    fn is_from_client(&self) -> bool {
        self.field_manager.is_some() && !self.is_from_file
    }
}

/// Result of a create or an update.
#[derive(Clone, Debug)]
pub struct Written {
    /// The object as stored.
    pub object: Shared,
    /// Warnings about fields that are unknown, have no effect or are probably mistakes.
    pub warnings: Vec<String>,
    /// Whether the object is new.
    pub is_created: bool,
}

/// Like [`Written`], with the object in its encoded form.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The object as stored.
    pub object: Object,
    /// Warnings for the client.
    pub warnings: Vec<String>,
    /// Whether the object is new.
    pub is_created: bool,
}

impl Stored {
    pub(crate) fn decode(self) -> Written {
        Written { object: Shared::new(self.object.to_value()), warnings: self.warnings, is_created: self.is_created }
    }
}

impl Registry {
    /// Creates a registry for the objects of one node.
    pub fn new(objects: Objects, node_info: NodeInfo) -> Self {
        Self {
            objects,
            node_info: Arc::new(node_info),
            service_config: Arc::default(),
            has_garbage_collector: Arc::default(),
            refusal: Arc::default(),
        }
    }

    /// Declares, for this registry and its clones, that a garbage collector runs. Until then propagation policies have no
    /// effect, because nothing would remove their finalizers.
    pub fn expect_garbage_collector(&self) {
        self.has_garbage_collector.store(true, Ordering::Relaxed);
    }

    /// Makes this registry and its clones reject the new Pods and Jobs for which `refusal` returns a reason.
    pub fn refuse_work_with(&self, refusal: RefusalFn) {
        self.refusal.get_or_init(|| Refusal(refusal));
    }

    fn has_garbage_collector(&self) -> bool {
        self.has_garbage_collector.load(Ordering::Relaxed)
    }

    /// Returns the stored objects, for reading and watching.
    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    pub(crate) fn node_info(&self) -> &NodeInfo {
        &self.node_info
    }

    /// Sets the configuration of Services for this registry and its clones. Only the first call has an effect.
    #[must_use]
    pub fn with_services(self, config: ServiceConfig) -> Self {
        self.set_service_config(config);
        self
    }

    pub(crate) fn set_service_config(&self, config: ServiceConfig) {
        let _ = self.service_config.set(config);
    }

    pub(crate) fn service_config(&self) -> ServiceConfig {
        self.service_config.get().cloned().unwrap_or_default()
    }

    /// Defaults, validates and stores a new object. Its namespace must exist and must not be terminating.
    pub async fn create(
        &self,
        target: ObjectRef<'_>,
        object: RawObject,
        options: &WriteOptions,
    ) -> Result<Written, ApiError> {
        self.create_object(target, object, options).await.map(Stored::decode)
    }

    /// Like [`create`](Self::create), but does not decode the result.
    pub fn create_object<'a>(
        &'a self,
        target: ObjectRef<'a>,
        object: RawObject,
        options: &'a WriteOptions,
    ) -> BoxFuture<'a, Result<Stored, ApiError>> {
        Box::pin(create::create(self, target, object, options, None))
    }

    /// Replaces an object. If `object` has a uid or a resource version, the stored object must have the same.
    pub async fn update(
        &self,
        target: ObjectRef<'_>,
        object: RawObject,
        options: &WriteOptions,
    ) -> Result<Written, ApiError> {
        self.update_object(target, object, options).await.map(Stored::decode)
    }

    /// Like [`update`](Self::update), but does not decode the result.
    pub fn update_object<'a>(
        &'a self,
        target: ObjectRef<'a>,
        object: RawObject,
        options: &'a WriteOptions,
    ) -> BoxFuture<'a, Result<Stored, ApiError>> {
        Box::pin(update::replace(self, target, object, options))
    }

    /// Removes an object, or marks it as deleted if it has a grace period or finalizers.
    pub async fn delete(&self, target: ObjectRef<'_>, options: &DeleteOptions) -> Result<Deleted, ApiError> {
        options.check()?;
        priority_classes::check_deletable(target.resource, target.name)?;
        delete::remove(self, target.resource, &target.key(), options).await
    }

    /// Deletes a pod unless that would violate its PodDisruptionBudget.
    pub async fn evict(&self, namespace: &str, name: &str, options: DeleteOptions) -> Result<(), ApiError> {
        options.check()?;
        eviction::evict(self, PODS.key(namespace, name), options).await
    }

    /// Creates the system namespaces, such as `default`, and the system PriorityClasses, unless they exist.
    pub async fn create_default_namespaces(&self) -> Result<(), StorageError> {
        priority_classes::create_system_classes(&self.objects).await;
        for name in SYSTEM_NAMESPACES {
            let mut namespace = serde_json::json!({
                "apiVersion": "v1", "kind": "Namespace",
                "metadata": {
                    "name": name,
                    "uid": uuid::Uuid::new_v4().to_string(),
                    "creationTimestamp": now().to_string(),
                },
            });
            (NAMESPACES.strategy.prepare_create)(&mut namespace);
            (NAMESPACES.strategy.default)(&mut namespace);
            match self.objects.insert(&NAMESPACES.key("", name), namespace).await {
                Ok(_) | Err(StorageError::Conflict) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
