//! The one description of the Kubernetes types, for decoding, protobuf, patches and server-side apply.
//!
//! The build script generates the tables from `schema/schema.txt`. Only `support` and `kinds` are written by hand.

#[cfg(test)]
mod completeness;
mod kinds;
mod support;
#[cfg(test)]
mod tests;

pub(crate) use self::kinds::{KINDS, Kind, NETWORK_KINDS, all_kinds};
pub(crate) use self::support::{Exception, Exceptions, NO_CERTIFICATE, NO_TRUST_BUNDLE, Runner, Support};

include!(concat!(env!("OUT_DIR"), "/tables.rs"));

/// A struct of the Kubernetes API. Each one has a constant, such as [`Struct::POD_SPEC`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Struct(u16);

/// An offset and a length in `NAMES`.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed)]
struct Name(u16, u8);

/// A field of a struct.
#[derive(Debug)]
pub struct Field {
    name: Name,
    /// The encoding of an unset or zero value.
    pub presence: Presence,
    /// The type of the value, or of its items.
    pub item: Item,
    /// The position in a protobuf message.
    pub tag: Tag,
    pub(crate) usage: Usage,
    /// Index in `RULES`.
    rule: u8,
}

/// The protobuf numbers of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag {
    /// The number of the embedded message that contains the field and that JSON inlines, or 0.
    pub parent: u8,
    /// The field's own number, or 0 if protobuf does not encode it.
    pub number: u8,
}

/// The status of a field in the served version of Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Optional,
    /// Decoding supplies the zero value if the field is missing.
    Required,
    /// Only older clients send the field. It is unknown to decoding.
    Removed,
}

/// The way in which Go encodes a field that is unset or zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The zero value is omitted.
    NonZero,
    /// A pointer that is omitted if it is unset. The zero value is kept.
    Optional,
    /// A pointer that is null if it is unset.
    Nullable,
    /// An unset field is encoded as the zero value.
    Always,
}

/// The type of a field, or of its items if it is a list or a map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    /// A string.
    String,
    /// Bytes, which are base64 in JSON.
    Bytes,
    /// `true` or `false`.
    Bool,
    /// A 32-bit integer.
    Int32,
    /// A 64-bit integer.
    Int64,
    /// An RFC 3339 time in seconds.
    Time,
    /// An RFC 3339 time in microseconds.
    MicroTime,
    /// A string such as `100m` or `1Gi`, or a number.
    Quantity,
    /// A 32-bit integer or a string, as in a port.
    IntOrString,
    /// A list of strings as the value of a map. Protobuf wraps it in a message.
    Strings,
    /// Any JSON, which is treated as one value.
    Raw,
    /// A nested struct.
    Struct(Struct),
}

/// The collection that a field holds, and how server-side apply identifies its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Container {
    /// The field holds a single item.
    None,
    /// A map whose entries have their own owners.
    Map,
    /// A map that is owned and replaced as a whole.
    AtomicMap,
    /// A list that is owned and replaced as a whole.
    AtomicList,
    /// A list of scalars that are identified by their values.
    Set,
    /// A list of structs that are identified by keys: sorted, separated by commas, and each with an optional default,
    /// as in `port=0,protocol="TCP"`.
    Keyed(&'static str),
}

/// The way in which a strategic merge patch treats a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchStrategy {
    /// A struct or a map is merged, and a list is replaced.
    Default,
    /// A struct is replaced.
    Replace,
    /// A list of scalars is merged by value.
    Set,
    /// A list of structs is merged by one key.
    MergeBy(&'static str),
}

/// The merge rules of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The collection that the field holds.
    pub container: Container,
    /// Whether the struct in the field, or each one in its collection, is owned and replaced as a whole.
    pub has_atomic_item: bool,
    /// The treatment in a strategic merge patch.
    pub patch: PatchStrategy,
}

impl Name {
    fn as_str(self) -> &'static str {
        let start = usize::from(self.0);
        &NAMES[start..start + usize::from(self.1)]
    }
}

impl Struct {
    /// Returns the struct of a kind.
    pub fn from_kind(api_version: &str, kind: &str) -> Option<Self> {
        let (group, version) = api_version.split_once('/').filter(|it| !it.0.is_empty()).unwrap_or(("", api_version));
        Self::from_group(group, version, kind)
    }

    /// Returns the struct of a kind in an API group, which is empty for the core group.
    pub fn from_group(group: &str, version: &str, kind: &str) -> Option<Self> {
        let is_served = |known: &str| known.split_once('/').unwrap_or(("", known)) == (group, version);
        API_VERSIONS.iter().find(|(known, own)| own.name() == kind && is_served(known.as_str())).map(|(_, own)| *own)
    }

    /// Returns the name of the type, as in the Kubernetes API reference.
    pub fn name(self) -> &'static str {
        STRUCTS[usize::from(self.0)].0.as_str()
    }

    /// Returns the `apiVersion` if the struct is a kind.
    pub fn api_version(self) -> Option<&'static str> {
        API_VERSIONS.iter().find(|(_, own)| *own == self).map(|(version, _)| version.as_str())
    }

    /// Returns the fields, sorted by name.
    pub fn fields(self) -> &'static [Field] {
        let (_, start, end) = STRUCTS[usize::from(self.0)];
        &FIELDS[usize::from(start)..usize::from(end)]
    }

    /// Returns the field with a name.
    pub fn field(self, name: &str) -> Option<&'static Field> {
        let fields = self.fields();
        fields.binary_search_by(|field| field.name().cmp(name)).ok().map(|index| &fields[index])
    }

    /// Returns the field with a name, unless the served version has removed it.
    pub(crate) fn served_field(self, name: &str) -> Option<&'static Field> {
        self.field(name).filter(|field| field.usage != Usage::Removed)
    }
}

impl Field {
    /// Returns the name in JSON.
    pub fn name(&self) -> &'static str {
        self.name.as_str()
    }

    /// Returns the field's collection and its merge rules.
    pub fn rule(&self) -> Rule {
        RULES[usize::from(self.rule)]
    }
}
