//! A stored object in the form that updates work on.

use serde_json::Value;

use crate::metadata::take_managed_fields;
use crate::registry::managed::Owners;
use crate::resource::Resource;
use crate::types::{Stage, Type, canonicalize, restore_spelling};

/// A stored object, split into its content and its owners.
pub(super) struct Live {
    pub(super) stored: Value,
    /// The canonical form, without `managedFields`.
    pub(super) object: Value,
    pub(super) owners: Owners,
}

impl Live {
    pub(super) fn new(resource: &Resource, stored: Value) -> Self {
        let mut object = stored.clone();
        let entries = take_managed_fields(&mut object);
        canonicalize(Type::from_resource(resource), &mut object, Stage::Stored);
        Self { owners: Owners::read(resource, &entries, &object), object, stored }
    }

    /// Returns the object as a patch addresses it, with its `managedFields`.
    pub(super) fn document(&self) -> Value {
        let mut document = self.object.clone();
        if let Some(entries) = self.stored["metadata"].get("managedFields") {
            document["metadata"]["managedFields"] = entries.clone();
        }
        document
    }

    /// Brings an updated object into the form in which it is stored, apart from its `managedFields`. Returns the object
    /// that it replaces.
    pub(super) fn finish(self, resource: &Resource, updated: &mut Value) -> Value {
        canonicalize(Type::from_resource(resource), updated, Stage::Stored);
        restore_spelling(updated, &self.object, &self.stored);
        take_managed_fields(updated);
        self.stored
    }
}
