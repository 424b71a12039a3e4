//! The structure of the Kubernetes types, for merging objects and for tracking the owners of their fields.
//!
//! The build script generates the tables from `schema/fields.txt`.

mod canonical;
#[cfg(test)]
mod tests;

use crate::resource::{ListMerge, Resource};

pub(crate) use self::canonical::{Stage, canonicalize, restore_spelling};

include!(concat!(env!("OUT_DIR"), "/fields.rs"));

/// A field of a struct. The fields of each struct are adjacent in `FIELDS`, and sorted by name.
#[derive(Debug)]
struct Field {
    /// Offset and length in `NAMES`.
    name: (u16, u8),
    presence: Presence,
    item: Item,
    /// Index in `RULES`.
    rule: u8,
}

/// The way in which Go encodes a field that is unset or zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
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
pub(crate) enum Item {
    String,
    Bytes,
    Bool,
    Number,
    Time,
    Quantity,
    IntOrString,
    /// Any JSON, which is treated as one value.
    Raw,
    /// Index in `STRUCTS`.
    Struct(u16),
}

/// The collection that a field holds, and how server-side apply identifies its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Container {
    /// The field holds a single item.
    None,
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
pub(crate) enum PatchStrategy {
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
struct Rule {
    container: Container,
    /// Whether the struct in the field, or each one in its collection, is owned and replaced as a whole.
    has_atomic_item: bool,
    patch: PatchStrategy,
}

const PLAIN: Rule = Rule { container: Container::None, has_atomic_item: false, patch: PatchStrategy::Default };

/// The type of a value in an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Type {
    item: Item,
    rule: Rule,
    /// Set in a kind that Kubernetes does not define.
    custom: Option<Custom>,
}

/// A position in a kind whose only schema is [`Resource::lists`].
#[derive(Clone, Copy, Debug)]
struct Custom {
    lists: &'static [(&'static str, ListMerge)],
    /// The path so far with a final dot, as a prefix of a path in `lists`. `None` if no list lies below.
    path: Option<&'static str>,
}

/// The way in which server-side apply treats a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A scalar, or an atomic struct, map or list.
    Leaf,
    /// A struct or a map whose entries have their own owners.
    Fields,
    /// A list whose items have their own owners.
    Items,
}

impl Field {
    fn name(&self) -> &'static str {
        let start = usize::from(self.name.0);
        &NAMES[start..start + usize::from(self.name.1)]
    }

    fn value_type(&self) -> Type {
        Type { item: self.item, rule: RULES[usize::from(self.rule)], custom: None }
    }
}

impl Type {
    /// The type of an unknown field.
    pub(crate) const RAW: Self = Self { item: Item::Raw, rule: PLAIN, custom: None };

    /// Returns the type of a resource's objects.
    pub(crate) fn from_resource(resource: &Resource) -> Self {
        let custom = Some(Custom { lists: resource.lists, path: Some("") });
        Self::from_kind(&resource.api_version(), resource.kind).unwrap_or(Self { custom, ..Self::RAW })
    }

    fn from_kind(api_version: &str, kind: &str) -> Option<Self> {
        let (.., index) = KINDS.iter().find(|known| known.1 == kind && known.0 == api_version)?;
        Some(Self { item: Item::Struct(*index), ..Self::RAW })
    }

    pub(crate) fn item(self) -> Item {
        self.item
    }

    pub(crate) fn container(self) -> Container {
        self.rule.container
    }

    pub(crate) fn patch_strategy(self) -> PatchStrategy {
        self.rule.patch
    }

    /// Returns whether the type is a struct, as opposed to a map with arbitrary keys.
    pub(crate) fn is_struct(self) -> bool {
        self.rule.container == Container::None && matches!(self.item, Item::Struct(_))
    }

    /// Returns the shape of the type. In a custom kind it depends on the value.
    pub(crate) fn shape(self, value: &serde_json::Value) -> Shape {
        match (self.rule.container, self.item) {
            (Container::Set | Container::Keyed(_), _) => Shape::Items,
            (Container::Map, _) => Shape::Fields,
            (Container::None, Item::Struct(_)) if !self.rule.has_atomic_item => Shape::Fields,
            _ if self.custom.is_some() && value.is_object() => Shape::Fields,
            _ => Shape::Leaf,
        }
    }

    /// Returns the type of a struct's field or of a map's entry, or `None` if there can be no such field.
    pub(crate) fn field(self, name: &str) -> Option<Self> {
        if let Some(custom) = self.custom {
            return custom.field(name);
        }
        if matches!(self.rule.container, Container::Map | Container::AtomicMap) {
            return Some(self.element());
        }
        let fields = self.fields();
        fields.binary_search_by(|field| field.name().cmp(name)).ok().map(|index| fields[index].value_type())
    }

    /// Returns the type of a list's items or of a map's entries.
    pub(crate) fn element(self) -> Self {
        let rule = Rule { has_atomic_item: self.rule.has_atomic_item, ..PLAIN };
        Self { item: self.item, rule, custom: self.custom.map(|custom| custom.descend("*")) }
    }

    /// Returns the keys of a list's items, each with its default as JSON.
    pub(crate) fn keys(self) -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
        let keys = if let Container::Keyed(keys) = self.rule.container { keys } else { "" };
        keys.split_terminator(',').map(|key| key.split_once('=').map_or((key, None), |(name, json)| (name, Some(json))))
    }

    fn fields(self) -> &'static [Field] {
        match (self.rule.container, self.item) {
            (Container::None, Item::Struct(index)) => {
                let (start, end) = STRUCTS[usize::from(index)];
                &FIELDS[usize::from(start)..usize::from(end)]
            }
            _ => &[],
        }
    }
}

impl Custom {
    fn field(self, name: &str) -> Option<Type> {
        if self.path == Some("") && name == "metadata" {
            return Type::from_kind("v1", "ConfigMap")?.field(name);
        }
        let is_here = |list: &str| self.path.and_then(|path| list.strip_prefix(path)) == Some(name);
        let rule = match self.lists.iter().find(|(list, _)| is_here(list)) {
            Some((_, ListMerge::Set)) => Rule { container: Container::Set, patch: PatchStrategy::Set, ..PLAIN },
            Some((_, ListMerge::ByKey(key) | ListMerge::ByKeyRetaining(key))) => {
                Rule { container: Container::Keyed(key), patch: PatchStrategy::MergeBy(key), ..PLAIN }
            }
            None => PLAIN,
        };
        Some(Type { item: Item::Raw, rule, custom: Some(self.descend(name)) })
    }

    fn descend(self, step: &str) -> Self {
        let below = |(list, _): &(&'static str, ListMerge)| {
            let rest = list.strip_prefix(self.path?)?.strip_prefix(step)?.strip_prefix('.')?;
            list.strip_suffix(rest)
        };
        Self { path: self.lists.iter().find_map(below), ..self }
    }
}
