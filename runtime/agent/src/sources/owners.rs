//! Finds the sources of the objects that an import would apply.

use std::path::Path;

use husk_api::bundle::{MANIFEST_ANNOTATION, is_kept};
use husk_api::static_pod::FILE_ANNOTATION;
use husk_api::view;
use husk_apiserver::{ManifestKinds, Objects};
use husk_images::Order;
use husk_images::bundle::{ForNode, Installer, ObjectId, Owner};
use tokio::runtime::Handle;

use crate::sources::objects::reconcile::is_built_in;
use crate::sources::objects::stored_resources;

/// The node's objects, for a thread that may block.
#[derive(Clone)]
pub(crate) struct Owners {
    objects: Objects,
    runtime: Handle,
}

impl Owners {
    pub(crate) fn new(objects: Objects) -> Self {
        Self { objects, runtime: Handle::current() }
    }

    /// Returns the source of an object, if it exists.
    pub(crate) fn owner_of(&self, id: &ObjectId, node: &ForNode) -> Option<Owner> {
        let resource = stored_resources().find(|resource| resource.kind == id.kind)?;
        let (name, annotation) = match resource.kind {
            "Pod" => (format!("{}-{}", id.name, node.name.to_lowercase()), FILE_ANNOTATION),
            _ => (id.name.clone(), MANIFEST_ANNOTATION),
        };

        let key = resource.key(&id.namespace, &name);
        let stored = self.runtime.block_on(self.objects.storage(&key.resource).read_summary(&key)).ok()??;
        match stored.meta().annotations().get(annotation) {
            _ if stored.is_terminating() => None,
            _ if resource.kind == "Namespace" => Some(Owner::Unclaimed),
            Some(_) if is_kept(resource.kind, view::Json::default()) => Some(Owner::Unclaimed),
            Some(file) => Some(Owner::File(file.to_owned())),
            None if is_built_in(resource, &key) => Some(Owner::Unclaimed),
            None => Some(Owner::Client),
        }
    }

    /// Calls `work` with an installer that compares a bundle with all objects of the node.
    pub(crate) fn with_installer<T>(
        &self,
        data_dir: &Path,
        node: &ForNode,
        work: impl FnOnce(Installer<'_>) -> T,
    ) -> T {
        work(Installer {
            data_dir,
            node,
            catalog: Some(&ManifestKinds),
            owner_of: &|id| self.owner_of(id, node),
            installed: None,
            order: Order::Run,
        })
    }
}
