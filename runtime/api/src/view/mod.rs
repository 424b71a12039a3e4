//! Typed views, which read the fields of an object from a JSON tree or from its encoded bytes.
//!
//! A view borrows its source and never fails: a field that is missing or has the wrong type reads as unset. The build
//! script generates a view for each struct of the schema, with the names of k8s-openapi. `schema/README.md` lists the
//! types that the accessors return.

mod collections;
mod encoded;
mod json;
#[cfg(test)]
mod tests;

#[allow(clippy::all, reason = "the names are those of Kubernetes")]
mod generated {
    use super::{Json, List, Map, View};

    include!(concat!(env!("OUT_DIR"), "/views.rs"));
}

use std::fmt;
use std::marker::PhantomData;

use serde_json::Value;

pub use self::collections::{List, Map};
pub use self::encoded::Encoded;
pub use self::generated::*;
pub use self::json::{FromJson, Json};

/// A view of the struct that the marker `M` names.
pub struct View<'a, M> {
    json: Json<'a>,
    marker: PhantomData<M>,
}

impl<'a, M> View<'a, M> {
    /// Returns a view of a JSON tree.
    pub fn new(value: &'a Value) -> Self {
        Json::new(value).view()
    }

    /// Returns the struct without its type.
    pub fn json(self) -> Json<'a> {
        self.json
    }

    /// Returns whether the struct is neither missing nor null.
    pub fn is_set(self) -> bool {
        self.json.is_set()
    }

    /// Returns the view if the struct is set.
    pub fn if_set(self) -> Option<Self> {
        self.is_set().then_some(self)
    }

    /// Copies the struct into a JSON tree.
    pub fn to_value(self) -> Value {
        self.json.to_value()
    }
}

impl<'a, M> FromJson<'a> for View<'a, M> {
    fn from_json(json: Json<'a>) -> Self {
        Self { json, marker: PhantomData }
    }
}

// Deriving these traits would require them of every marker.
impl<M> Copy for View<'_, M> {}

impl<M> Clone for View<'_, M> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<M> Default for View<'_, M> {
    fn default() -> Self {
        Json::default().view()
    }
}

impl<M> PartialEq for View<'_, M> {
    fn eq(&self, other: &Self) -> bool {
        self.json == other.json
    }
}

impl<M> fmt::Debug for View<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.json.fmt(f)
    }
}

/// A view of an object of any kind.
pub type Object<'a> = View<'a, ()>;

/// Returns the metadata of an object of any kind.
pub fn meta(object: &Value) -> ObjectMeta<'_> {
    Object::new(object).meta()
}

impl<'a> Object<'a> {
    /// Returns `apiVersion`.
    pub fn api_version(self) -> &'a str {
        self.json.field("apiVersion")
    }

    /// Returns `kind`.
    pub fn kind(self) -> &'a str {
        self.json.field("kind")
    }

    /// Returns `metadata`.
    pub fn meta(self) -> ObjectMeta<'a> {
        self.json.field("metadata")
    }

    /// Returns `spec`.
    pub fn spec(self) -> Json<'a> {
        self.json.get("spec")
    }

    /// Returns `status`.
    pub fn status(self) -> Json<'a> {
        self.json.get("status")
    }
}

impl<'a> ObjectMeta<'a> {
    /// Returns whether the object is being deleted.
    pub fn is_terminating(self) -> bool {
        self.json.get("deletionTimestamp").is_set()
    }

    /// Returns the reference to the owner that controls the object.
    pub fn controller(self) -> Option<OwnerReference<'a>> {
        self.owner_references().find(|owner| owner.controller() == Some(true))
    }
}

impl Pod<'_> {
    /// Returns whether the pod's phase is terminal.
    pub fn has_finished(self) -> bool {
        matches!(self.status().phase(), "Succeeded" | "Failed")
    }
}

impl<'a> PodSpec<'a> {
    /// Returns the init, regular and ephemeral containers, in that order.
    pub fn all_containers(self) -> impl Iterator<Item = Container<'a>> + Clone {
        let ephemeral: List<'a, Container<'a>> = self.ephemeral_containers().json().view();
        self.init_containers().chain(self.containers()).chain(ephemeral)
    }
}

impl<'a> PodStatus<'a> {
    /// Returns the first condition of a type.
    pub fn condition(self, type_: &str) -> Option<PodCondition<'a>> {
        self.conditions().find(|condition| condition.type_() == type_)
    }
}
