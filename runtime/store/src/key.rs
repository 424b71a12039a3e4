//! Keys of API objects.

use std::fmt;

use crate::rows::{RowKey, Table};

/// Resource, namespace and name. Keys sort in this order, so that a list of a resource or of a namespace is a range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey {
    resource: Box<str>,
    namespace: Box<str>,
    name: Box<str>,
}

impl ObjectKey {
    /// Creates a key. `namespace` is empty for cluster-scoped objects. `resource` is the plural name, with its group if
    /// the name exists in two groups (`pods`, `events.events.k8s.io`).
    pub fn new(resource: &str, namespace: &str, name: &str) -> Self {
        Self { resource: resource.into(), namespace: namespace.into(), name: name.into() }
    }

    /// Returns the plural resource name.
    pub fn resource(&self) -> &str {
        &self.resource
    }

    /// Returns the namespace, which is empty for cluster-scoped objects.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the object's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the key can be stored. Valid Kubernetes names always can.
    pub(crate) fn is_valid(&self) -> bool {
        let parts = [&self.resource, &self.namespace, &self.name];
        !self.resource.is_empty() && !self.name.is_empty() && parts.iter().all(|p| !p.contains('\0') && p.len() <= 512)
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.to_row().1.into_bytes()
    }

    pub(crate) fn to_row(&self) -> RowKey {
        RowKey(Table::Objects, [&*self.resource, &*self.namespace, &*self.name].join("\0"))
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut parts = std::str::from_utf8(bytes).ok()?.split('\0');
        let key = Self::new(parts.next()?, parts.next()?, parts.next()?);
        (parts.next().is_none() && key.is_valid()).then_some(key)
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            "" => write!(f, "{}/{}", self.resource, self.name),
            namespace => write!(f, "{}/{namespace}/{}", self.resource, self.name),
        }
    }
}
