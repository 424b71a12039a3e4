//! Resource definitions. The handlers are generic, and a [`Resource`] holds all resource-specific behaviour.

use husk_api::{FieldError, Gates};
use jiff::Timestamp;
use serde_json::Value;

use crate::storage::{Key, Scope};

/// Properties of the node that affect responses.
#[derive(Clone, Debug, Default)]
pub struct NodeInfo {
    /// Name of the node that pods run on.
    pub node_name: String,
    /// Version of the agent.
    pub agent_version: String,
    /// Enabled feature gates.
    pub gates: Gates,
}

/// Definition of one resource in [`crate::RESOURCES`].
pub struct Resource {
    /// API group; empty for the core group.
    pub group: &'static str,
    /// Version in the group.
    pub version: &'static str,
    /// Kind of its objects.
    pub kind: &'static str,
    /// Plural name, as used in paths.
    pub plural: &'static str,
    /// Singular name, as printed by `kubectl`.
    pub singular: &'static str,
    /// Abbreviations, such as `cm`.
    pub short_names: &'static [&'static str],
    /// Whether objects belong to a namespace.
    pub namespaced: bool,
    /// Categories that include the resource, such as `all`.
    pub categories: &'static [&'static str],
    /// Supported verbs.
    pub verbs: &'static [&'static str],
    /// Subresources of each object.
    pub subresources: &'static [Subresource],
    /// Decoding, defaulting and validation of objects.
    pub strategy: Strategy,
    /// Merge rules for the lists of a kind that Kubernetes does not define, by path. `*` matches an item, and other lists
    /// are replaced as a whole. Kubernetes' own kinds have the rules of their schemas.
    pub lists: &'static [(&'static str, ListMerge)],
    /// Columns of the table that `kubectl get` prints.
    pub columns: &'static [Column],
    /// Returns the cells of an object's table row.
    pub row: fn(&Value, Timestamp) -> Vec<Value>,
    /// Fields allowed in a field selector, in addition to the name and the namespace.
    pub selectable: &'static [&'static str],
}

/// The verbs of a fully writable resource.
pub(crate) const ALL_VERBS: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// Definition of a subresource.
#[derive(Debug)]
pub struct Subresource {
    /// Name, as used in paths.
    pub name: &'static str,
    /// The endpoint that serves the subresource.
    pub endpoint: Endpoint,
    /// Group, version and kind of the subresource's payload, if they differ from the parent's.
    pub kind: Option<(&'static str, &'static str, &'static str)>,
    /// Supported verbs.
    pub verbs: &'static [&'static str],
}

impl Subresource {
    /// The `status` subresource.
    pub(crate) const STATUS: Self =
        Self { name: "status", endpoint: Endpoint::Status, kind: None, verbs: &["get", "patch", "update"] };

    /// The `binding` subresource.
    pub(crate) const BINDING: Self =
        Self { name: "binding", endpoint: Endpoint::Binding, kind: Some(("", "v1", "Binding")), verbs: &["create"] };

    /// The `proxy` subresource.
    pub(crate) const PROXY: Self = Self {
        name: "proxy",
        endpoint: Endpoint::Proxy,
        kind: None,
        verbs: &["create", "delete", "get", "patch", "update"],
    };
}

/// The endpoint through which a request accesses an object. It determines which fields the request may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// The object's own path.
    Main,
    /// `status`.
    Status,
    /// `ephemeralcontainers`.
    EphemeralContainers,
    /// `resize`.
    Resize,
    /// `finalize` of namespaces.
    Finalize,
    /// `eviction`.
    Eviction,
    /// `binding`.
    Binding,
    /// `log`.
    Log,
    /// `exec`.
    Exec,
    /// `attach`.
    Attach,
    /// `portforward`.
    PortForward,
    /// `proxy`.
    Proxy,
    /// `timeline`, a Husk extension.
    Timeline,
}

/// Resource-specific steps of create, update and delete, like upstream's REST strategies.
pub struct Strategy {
    /// Decodes JSON as an object of the kind. The error is a human-readable message.
    pub read: fn(&Value) -> Result<DecodedObject, String>,
    /// Applies the defaults.
    pub default: fn(&mut Value),
    /// Sets the server-managed fields of a new object.
    pub prepare_create: fn(&mut Value),
    /// Restores the fields that the endpoint may not change. Returns warnings about requested changes that were
    /// discarded.
    pub prepare_update: fn(&Value, &mut Value, Endpoint) -> Vec<String>,
    /// Drops the fields of disabled features, unless the old object uses them. Returns warnings about the dropped
    /// fields.
    pub drop_disabled: fn(Option<&Value>, &mut Value, &NodeInfo) -> Vec<String>,
    /// Sets the fields that derive from the node, such as a pod's `spec.nodeName`. It runs after validation, just
    /// before the object is stored.
    pub settle: fn(&mut Value, &NodeInfo),
    /// Validates a new object.
    pub validate: fn(&Value, &NodeInfo) -> Vec<FieldError>,
    /// Validates an update.
    pub validate_update: fn(&Value, &Value, Endpoint, &NodeInfo) -> Vec<FieldError>,
    /// Deletion behaviour.
    pub removal: Removal,
}

/// Deletion behaviour of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// Objects are deleted immediately.
    AtOnce,
    /// Objects are deleted after the node has terminated them within their grace period.
    Graceful,
    /// Objects are deleted after their contents.
    WithContents,
}

/// A decoded object and the diagnostics for its fields.
#[derive(Debug, Default)]
pub struct DecodedObject {
    /// The object, without unknown fields.
    pub object: Value,
    /// Paths of unknown fields.
    pub unknown: Vec<String>,
    /// Warnings about fields that have no effect in Husk.
    pub remarks: Vec<String>,
    /// Fields that are not supported and cannot safely be ignored.
    pub refused: Vec<FieldError>,
}

/// Merge strategy of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListMerge {
    /// Merge objects by this key field.
    ByKey(&'static str),
    /// Merge objects by this key field, and remove the fields that `$retainKeys` does not list.
    ByKeyRetaining(&'static str),
    /// Merge scalar values as a set.
    Set,
}

/// A column of a table.
pub struct Column {
    /// Column heading.
    pub name: &'static str,
    /// `string`, `integer` or `date`.
    pub kind: &'static str,
    /// Shown with `-o wide` only.
    pub wide: bool,
    /// Description of the column.
    pub description: &'static str,
}

impl Column {
    /// Creates a string column.
    pub const fn text(name: &'static str, description: &'static str) -> Self {
        Self { name, kind: "string", wide: false, description }
    }

    /// Creates a string column that is shown only with `-o wide`.
    pub const fn wide(name: &'static str, description: &'static str) -> Self {
        Self { name, kind: "string", wide: true, description }
    }

    /// Creates an integer column.
    pub const fn number(name: &'static str, description: &'static str) -> Self {
        Self { name, kind: "integer", wide: false, description }
    }
}

impl Resource {
    /// Returns the group-qualified resource name, as in `poddisruptionbudgets.policy`.
    pub fn qualified(&self) -> String {
        if self.group.is_empty() { self.plural.into() } else { format!("{}.{}", self.plural, self.group) }
    }

    /// Returns the group-qualified kind, as in `PodDisruptionBudget.policy`.
    pub fn qualified_kind(&self) -> String {
        if self.group.is_empty() { self.kind.into() } else { format!("{}.{}", self.kind, self.group) }
    }

    /// Returns the `apiVersion`, as in `v1` or `policy/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.into() } else { format!("{}/{}", self.group, self.version) }
    }

    /// Returns the resource name in keys and scopes.
    pub(crate) fn storage_name(&self) -> std::sync::Arc<str> {
        match (self.group, self.version, self.plural) {
            // Nothing is stored under these names. They show the objects of another version.
            ("autoscaling", "v1", "horizontalpodautoscalers") | ("scheduling.k8s.io", "v1alpha3", "podgroups") => {
                format!("{}.{}.{}", self.plural, self.version, self.group).into()
            }
            ("", _, plural) => plural.into(),
            _ => self.qualified().into(),
        }
    }

    /// Returns the storage key of an object.
    pub fn key(&self, namespace: &str, name: &str) -> Key {
        Key::new(self.storage_name(), if self.namespaced { namespace } else { "" }, name)
    }

    /// Returns the scope of the objects in one namespace, or in all namespaces.
    pub fn scope(&self, namespace: Option<&str>) -> Scope {
        let namespace = namespace.filter(|_| self.namespaced).map(str::to_owned);
        Scope { resource: self.storage_name(), namespace }
    }

    /// Returns the subresource with the given name.
    pub fn subresource(&self, name: &str) -> Option<&'static Subresource> {
        self.subresources.iter().find(|subresource| subresource.name == name)
    }

    /// Returns the value of a field for a field selector, or `None` if the field is not selectable.
    pub fn field<'a>(&self, object: &'a Value, name: &str) -> Option<&'a str> {
        if !self.can_select(name) {
            return None;
        }
        let value = name.split('.').try_fold(object, |value, part| value.get(part));
        Some(value.and_then(Value::as_str).unwrap_or_default())
    }

    /// Returns whether the field is allowed in a field selector.
    pub fn can_select(&self, name: &str) -> bool {
        name == "metadata.name" || (name == "metadata.namespace" && self.namespaced) || self.selectable.contains(&name)
    }
}

impl std::fmt::Debug for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.qualified())
    }
}
