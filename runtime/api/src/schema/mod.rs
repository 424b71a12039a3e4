//! The manifest schema: every field, its type, and Husk's support for it.
//!
//! Both strict decoding ([`crate::decode`]) and the page of supported fields ([`crate::field_table_markdown`]) use this
//! schema, so the page cannot diverge from the decoder.

#[cfg(test)]
mod completeness;
mod configuration;
mod container;
mod meta;
mod network;
mod pod;
pub(crate) mod scheduling;
mod security;
mod volumes;
mod workloads;

pub(crate) use workloads::POD_TEMPLATE_SPEC;

/// An object kind supported in a manifest.
pub(crate) struct Kind {
    /// `apiVersion`.
    pub(crate) api_version: &'static str,
    /// `kind`.
    pub(crate) kind: &'static str,
    /// Schema of the kind.
    pub(crate) object: &'static Object,
}

/// The kinds that decode to a [`crate::Object`].
pub(crate) static KINDS: [Kind; 8] = [
    Kind { api_version: "v1", kind: "Pod", object: &pod::POD },
    Kind { api_version: "batch/v1", kind: "Job", object: &workloads::JOB },
    Kind { api_version: "apps/v1", kind: "Deployment", object: &workloads::DEPLOYMENT },
    Kind { api_version: "apps/v1", kind: "ReplicaSet", object: &workloads::REPLICA_SET },
    Kind { api_version: "apps/v1", kind: "DaemonSet", object: &workloads::DAEMON_SET },
    Kind { api_version: "apps/v1", kind: "StatefulSet", object: &workloads::STATEFUL_SET },
    Kind { api_version: "v1", kind: "ConfigMap", object: &configuration::CONFIG_MAP },
    Kind { api_version: "v1", kind: "Secret", object: &configuration::SECRET },
];

/// The kinds that decode to [`crate::NetworkObjects`].
pub(crate) static NETWORK_KINDS: [Kind; 4] = [
    Kind { api_version: "v1", kind: "Service", object: &network::SERVICE },
    Kind { api_version: "v1", kind: "Endpoints", object: &network::ENDPOINTS },
    Kind { api_version: "discovery.k8s.io/v1", kind: "EndpointSlice", object: &network::ENDPOINT_SLICE },
    Kind { api_version: "networking.k8s.io/v1", kind: "NetworkPolicy", object: &network::NETWORK_POLICY },
];

/// Returns all supported kinds.
pub(crate) fn all_kinds() -> impl Iterator<Item = &'static Kind> {
    KINDS.iter().chain(&NETWORK_KINDS)
}

/// An object with named fields.
pub(crate) struct Object {
    /// Type name, as in the Kubernetes API reference.
    pub(crate) name: &'static str,
    /// Fields of the object.
    pub(crate) fields: &'static [Field],
}

impl Object {
    /// Returns the field with the given name.
    pub(crate) fn field(&self, name: &str) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.name == name)
    }
}

/// A field of an object.
pub(crate) struct Field {
    /// Field name, as written in the manifest.
    pub(crate) name: &'static str,
    /// Type of the value.
    pub(crate) ty: Type,
    /// Husk's support for the field.
    pub(crate) support: Support,
    /// Values that match Husk's behaviour and therefore cause no warning or error.
    pub(crate) except: &'static [&'static str],
    /// For maps and strings: the supported keys or values, and the handling of all others. `None` if there is no
    /// restriction.
    pub(crate) only: Option<(&'static [&'static str], Support)>,
}

/// Level of support for a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    /// The field is supported.
    Honoured,
    /// The field is accepted without a warning, but has only the effect that the text describes.
    Partial(&'static str),
    /// The field is accepted but has no effect. The text describes the actual behaviour.
    Warned(&'static str),
    /// The field has an effect only under the condition in the text, which one document does not settle. It causes the same
    /// warning as [`Warned`](Self::Warned).
    Conditional(&'static str),
    /// The field is supported by an agent, but has no effect on a pod that runs without one.
    WarnedStandalone(&'static str),
    /// A manifest that uses the field is rejected. The text suggests an alternative.
    Rejected(&'static str),
}

/// The component that will run the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Runner {
    /// A standalone command such as `husk run`, which has no node to schedule pods on.
    Standalone,
    /// An agent.
    Agent,
}

/// Type of a field's value.
pub(crate) enum Type {
    /// `true` or `false`.
    Bool,
    /// A 32-bit integer.
    Int32,
    /// A 64-bit integer.
    Int64,
    /// A string.
    Str,
    /// A quantity: a string such as `100m` or `1Gi`, or a number.
    Quantity,
    /// A number or a string, as in a port.
    IntOrString,
    /// An RFC 3339 time.
    Time,
    /// Any value.
    Any,
    /// A list.
    List(&'static Type),
    /// A map with arbitrary keys.
    Map(&'static Type),
    /// A nested object.
    Object(&'static Object),
}

impl Type {
    /// Returns the name of the type for error messages.
    pub(crate) fn noun(&self) -> &'static str {
        match self {
            Self::Bool => "true or false",
            Self::Int32 => "an integer that fits in 32 bits",
            Self::Int64 => "an integer",
            Self::Str => "a string",
            Self::Quantity => "a quantity",
            Self::IntOrString => "an integer or a string",
            Self::Time => "an RFC 3339 time",
            Self::Any => "anything",
            Self::List(_) => "a list",
            Self::Map(_) => "a map",
            Self::Object(_) => "an object",
        }
    }
}

impl Type {
    /// Returns the object type of this type or, for a list, of its items.
    pub(crate) fn nested(&self) -> Option<&'static Object> {
        match self {
            Self::Object(object) => Some(object),
            Self::List(item) => item.nested(),
            _ => None,
        }
    }
}

const fn object(name: &'static str, fields: &'static [Field]) -> Object {
    Object { name, fields }
}

const fn field(name: &'static str, ty: Type) -> Field {
    Field { name, ty, support: Support::Honoured, except: &[], only: None }
}

impl Field {
    const fn with(self, support: Support) -> Self {
        Self { name: self.name, ty: self.ty, support, except: self.except, only: self.only }
    }

    const fn warned(self, explanation: &'static str) -> Self {
        self.with(Support::Warned(explanation))
    }

    const fn warned_standalone(self, explanation: &'static str) -> Self {
        self.with(Support::WarnedStandalone(explanation))
    }

    const fn rejected(self, explanation: &'static str) -> Self {
        self.with(Support::Rejected(explanation))
    }

    const fn except(self, values: &'static [&'static str]) -> Self {
        Self { name: self.name, ty: self.ty, support: self.support, except: values, only: self.only }
    }

    const fn only(self, these: &'static [&'static str], others: Support) -> Self {
        Self { name: self.name, ty: self.ty, support: self.support, except: self.except, only: Some((these, others)) }
    }
}
