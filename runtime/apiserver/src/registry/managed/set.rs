//! Sets of field paths, as stored in `managedFields`.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::types::{Container, Type};

/// Maximum number of characters of one step in a message.
const MAX_DISPLAYED_STEP: usize = 320;

/// A set of field paths, as a tree. Each operation visits a node once, however many paths share it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldSet {
    /// Whether the path to this node is in the set.
    pub(super) is_member: bool,
    /// The non-empty subtrees by step: `f:NAME` for a field, `k:KEYS` for an item, and `v:VALUE` for a member of a set.
    pub(super) children: BTreeMap<String, FieldSet>,
}

/// The part of a set that the removal of a path affects.
#[derive(Clone, Copy)]
pub(super) enum Reach {
    /// Only the path itself.
    Path,
    /// The path and all paths below it.
    Subtree,
}

/// Returns the step to a field.
pub(super) fn field_step(name: &str) -> String {
    ["f:", name].concat()
}

/// Returns the step to an item of a list. A key that the item omits has its default, if there is one.
pub(super) fn item_step(list: Type, item: &Value) -> String {
    if list.container() == Container::Set {
        return format!("v:{item}");
    }
    let key = |(name, default): (&str, Option<&str>)| match item.get(name) {
        Some(value) => Some(format!("\"{name}\":{value}")),
        None => default.map(|json| format!("\"{name}\":{json}")),
    };
    format!("k:{{{}}}", list.keys().filter_map(key).collect::<Vec<_>>().join(","))
}

/// Formats a step for messages, as in `.image` or `[name="main"]`.
pub(super) fn display_step(step: &str) -> String {
    match step.split_once(':') {
        Some(("f", name)) => format!(".{name:.MAX_DISPLAYED_STEP$}"),
        Some(("k", json)) => {
            let keys: BTreeMap<String, Value> = serde_json::from_str(json).unwrap_or_default();
            let keys: Vec<_> = keys.iter().map(|(name, value)| format!("{name}={value}")).collect();
            format!("[{:.MAX_DISPLAYED_STEP$}]", keys.join(","))
        }
        other => format!("[={:.MAX_DISPLAYED_STEP$}]", other.map_or(step, |(_, value)| value)),
    }
}

impl FieldSet {
    /// The set that contains only the empty path.
    pub(super) const LEAF: Self = Self { is_member: true, children: BTreeMap::new() };

    /// Returns the set of some paths, each a list of field names separated by dots.
    pub(super) fn from_paths(paths: &[&str]) -> Self {
        let mut set = Self::default();
        for path in paths {
            set.descend(path).is_member = true;
        }
        set
    }

    /// Returns the node at a path of field names, and creates it if necessary. The caller must not leave it empty.
    pub(super) fn descend(&mut self, path: &str) -> &mut Self {
        path.split('.').fold(self, |node, name| node.children.entry(field_step(name)).or_default())
    }

    /// Returns the node at a path of field names.
    pub(super) fn get(&self, path: &str) -> Option<&Self> {
        path.split('.').try_fold(self, |node, name| node.children.get(&field_step(name)))
    }

    /// Parses `fieldsV1`. Returns `None` if it is malformed.
    pub(super) fn parse(fields: &Value) -> Option<Self> {
        Some(Self { is_member: false, ..Self::parse_node(fields)? })
    }

    fn parse_node(fields: &Value) -> Option<Self> {
        let Some(fields) = fields.as_object() else { return fields.is_null().then_some(Self::LEAF) };
        let mut set = Self { is_member: fields.is_empty(), ..Self::default() };
        for (step, child) in fields {
            // Clients may encode the JSON in a step differently.
            let step = match step.split_once(':') {
                None if step == "." => {
                    set.is_member = true;
                    continue;
                }
                None => return None,
                Some(("f", _)) => step.clone(),
                Some((kind @ ("k" | "v"), json)) => format!("{kind}:{}", serde_json::from_str::<Value>(json).ok()?),
                // As upstream, the steps of future versions are ignored.
                Some(_) => continue,
            };
            set.insert(step, Self::parse_node(child)?);
        }
        Some(set)
    }

    /// Serializes the set as `fieldsV1`.
    pub(super) fn into_json(self) -> Value {
        let mut fields = Map::new();
        if self.is_member && !self.children.is_empty() {
            fields.insert(".".into(), Map::new().into());
        }
        for (step, child) in self.children {
            fields.insert(step, child.into_json());
        }
        fields.into()
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_member && self.children.is_empty()
    }

    /// Returns the number of paths.
    pub(super) fn len(&self) -> usize {
        usize::from(self.is_member) + self.children.values().map(Self::len).sum::<usize>()
    }

    /// Adds the paths of `child` below a step.
    pub(super) fn insert(&mut self, step: String, child: Self) {
        if !child.is_empty() {
            self.children.entry(step).or_default().add(child);
        }
    }

    /// Adds the paths of another set.
    pub(super) fn add(&mut self, other: Self) {
        self.is_member |= other.is_member;
        if self.children.is_empty() {
            self.children = other.children;
        } else {
            other.children.into_iter().for_each(|(step, child)| self.insert(step, child));
        }
    }

    /// Removes the paths that are also in `other`, and returns them.
    pub(super) fn extract(&mut self, other: &Self) -> Self {
        let is_member = other.is_member && std::mem::take(&mut self.is_member);
        let mut extracted = Self { is_member, ..Self::default() };
        self.children.retain(|step, child| {
            let common = other.children.get(step).map(|other| child.extract(other));
            if let Some(common) = common.filter(|common| !common.is_empty()) {
                extracted.children.insert(step.clone(), common);
            }
            !child.is_empty()
        });
        extracted
    }

    /// Removes paths of field names that are separated by dots.
    pub(super) fn remove_paths(&mut self, paths: &[&str], reach: Reach) {
        for path in paths {
            let (name, rest) = path.split_once('.').unwrap_or((*path, ""));
            self.children.retain(|step, child| {
                match (rest, reach) {
                    _ if step.strip_prefix("f:") != Some(name) => return true,
                    ("", Reach::Subtree) => return false,
                    ("", Reach::Path) => child.is_member = false,
                    _ => child.remove_paths(&[rest], reach),
                }
                !child.is_empty()
            });
        }
    }

    /// Adds each field of a struct below which the set has a path.
    pub(super) fn with_named_fields(mut self, value_type: Type) -> Self {
        for (step, child) in &mut self.children {
            let name = step.strip_prefix("f:");
            if let Some(child_type) = name.map_or(Some(value_type.element()), |name| value_type.field(name)) {
                *child = std::mem::take(child).with_named_fields(child_type);
                child.is_member |= value_type.is_struct();
            }
        }
        self
    }

    /// Formats the first `limit` paths for messages, as in `.spec.containers[name="main"].image`.
    pub(super) fn display(&self, limit: usize) -> Vec<String> {
        let members = self.children.iter().filter(|(_, child)| child.is_member);
        let mut paths: Vec<String> = members.take(limit).map(|(step, _)| display_step(step)).collect();
        for (step, child) in &self.children {
            let below = child.display(limit - paths.len());
            if !below.is_empty() {
                let prefix = display_step(step);
                paths.extend(below.iter().map(|rest| [prefix.as_str(), rest].concat()));
            }
        }
        paths
    }
}
