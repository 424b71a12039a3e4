//! The structure of the Kubernetes types, for merging objects and for tracking the owners of their fields.
//!
//! It adds the kinds that Kubernetes does not define to the schema of `husk_api`.

mod canonical;
#[cfg(test)]
mod tests;

pub(crate) use husk_api::schema::{Container, Item, PatchStrategy};
use husk_api::schema::{Field, Presence, Rule, Struct};

use crate::resource::{ListMerge, Resource};

pub(crate) use self::canonical::{Stage, canonicalize, restore_spelling};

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

impl Type {
    /// The type of an unknown field.
    pub(crate) const RAW: Self = Self { item: Item::Raw, rule: PLAIN, custom: None };

    /// Returns the type of a resource's objects.
    pub(crate) fn from_resource(resource: &Resource) -> Self {
        let custom = Some(Custom { lists: resource.lists, path: Some("") });
        let schema = Struct::from_group(resource.group, resource.version, resource.kind);
        schema.map_or(Self { custom, ..Self::RAW }, Self::from_struct)
    }

    fn from_struct(schema: Struct) -> Self {
        Self { item: Item::Struct(schema), ..Self::RAW }
    }

    fn from_field(field: &Field) -> Self {
        let item = match field.item {
            Item::MicroTime => Item::Time,
            Item::Strings | Item::Struct(Struct::MANAGED_FIELDS_ENTRY) => Item::Raw,
            item => item,
        };
        Self { item, rule: field.rule(), custom: None }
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
        fields.binary_search_by(|field| field.name().cmp(name)).ok().map(|index| Self::from_field(&fields[index]))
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
            (Container::None, Item::Struct(schema)) => schema.fields(),
            _ => &[],
        }
    }
}

impl Custom {
    fn field(self, name: &str) -> Option<Type> {
        if self.path == Some("") && name == "metadata" {
            return Some(Type::from_struct(Struct::OBJECT_META));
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
