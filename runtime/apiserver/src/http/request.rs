//! A parsed request for objects.

use crate::http::negotiate::Form;
use crate::http::query::Query;
use crate::http::route::Place;
use crate::registry::ObjectRef;

/// A parsed request for a resource.
#[derive(Debug)]
pub(crate) struct Ask {
    pub(crate) place: Place,
    pub(crate) query: Query,
    pub(crate) form: Form,
}

impl Ask {
    /// Returns the name of the target object, or `""` for a collection.
    pub(crate) fn name(&self) -> &str {
        self.place.name.as_deref().unwrap_or_default()
    }

    /// Returns the object and the subresource that the request addresses.
    pub(crate) fn target(&self) -> ObjectRef<'_> {
        let Place { resource, subresource, .. } = self.place;
        ObjectRef { resource, namespace: self.place.namespace(), name: self.name(), subresource }
    }

    pub(crate) fn key(&self) -> crate::storage::Key {
        self.place.resource.key(self.place.namespace(), self.name())
    }
}
