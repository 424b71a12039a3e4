//! A parsed request for objects.

use crate::http::negotiate::Form;
use crate::http::query::Query;
use crate::http::route::Location;
use crate::registry::ObjectRef;

/// A parsed request for a resource.
#[derive(Debug)]
pub(crate) struct ObjectRequest {
    pub(crate) location: Location,
    pub(crate) query: Query,
    pub(crate) form: Form,
    /// Name of the field manager unless the query has one.
    pub(crate) default_manager: String,
}

impl ObjectRequest {
    /// Returns the name of the target object, or `""` for a collection.
    pub(crate) fn name(&self) -> &str {
        self.location.name.as_deref().unwrap_or_default()
    }

    /// Returns the object and the subresource that the request addresses.
    pub(crate) fn target(&self) -> ObjectRef<'_> {
        let Location { resource, subresource, .. } = self.location;
        ObjectRef { resource, namespace: self.location.namespace(), name: self.name(), subresource }
    }

    pub(crate) fn key(&self) -> crate::storage::Key {
        self.location.resource.key(self.location.namespace(), self.name())
    }
}
