//! Operations on values that follow their type: listing, comparing and removing fields.

use std::collections::BTreeMap;

use serde_json::Value;

use super::set::{FieldSet, field_step, item_step};
use crate::resources::items;
use crate::types::{Shape, Type};

/// Returns the fields that a configuration specifies. A struct or a map is a member only if it is empty or null.
pub(super) fn fields_of(value_type: Type, value: &Value) -> FieldSet {
    let mut set = FieldSet::default();
    match value_type.shape(value) {
        Shape::Leaf => set.is_member = true,
        Shape::Fields => {
            for (name, value) in value.as_object().into_iter().flatten() {
                let Some(field_type) = value_type.field(name) else { continue };
                let mut child = fields_of(field_type, value);
                child.is_member |= value.is_null() || value.as_object().is_some_and(serde_json::Map::is_empty);
                set.insert(field_step(name), child);
            }
        }
        Shape::Items => {
            for (step, same) in group(value_type, Some(value)) {
                // Items with the same key can only be owned together.
                let child = if let [item] = same[..] { fields_of(value_type.element(), item) } else { FieldSet::LEAF };
                set.insert(step, FieldSet { is_member: true, ..child });
            }
        }
    }
    set
}

/// Returns the items of a list by their steps.
pub(super) fn group(list_type: Type, list: Option<&Value>) -> BTreeMap<String, Vec<&Value>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for item in list.map(items).unwrap_or_default() {
        groups.entry(item_step(list_type, item)).or_default().push(item);
    }
    groups
}

/// The differences between two values.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The fields that were added or modified.
    pub(super) changed: FieldSet,
    pub(super) removed: FieldSet,
}

impl Comparison {
    /// Compares two values. `None` stands for an absent field, which differs from null.
    pub(super) fn new(value_type: Type, old: Option<&Value>, new: Option<&Value>) -> Self {
        let mut result = Self::default();
        let Some(sample) = new.or(old).filter(|_| old != new) else { return result };
        let shape = if is_hollow(old) && is_hollow(new) { Shape::Leaf } else { value_type.shape(sample) };
        match shape {
            Shape::Leaf => result.changed.is_member = new.is_some(),
            Shape::Fields => {
                let [old_names, new_names] = [old, new]
                    .map(|value| value.and_then(Value::as_object).into_iter().flat_map(serde_json::Map::keys));
                let added = new_names.filter(|name| old.is_none_or(|old| old.get(*name).is_none()));
                for name in old_names.chain(added) {
                    let [old, new] = [old, new].map(|value| value?.get(name));
                    if let Some(field_type) = value_type.field(name) {
                        result.insert(|| field_step(name), Self::new(field_type, old, new));
                    }
                }
            }
            Shape::Items => {
                let [old, new] = [old, new].map(|list| group(value_type, list));
                for step in old.keys().chain(new.keys().filter(|step| !old.contains_key(*step))) {
                    let [old, new] = [&old, &new].map(|groups| groups.get(step).map(Vec::as_slice).unwrap_or_default());
                    result.insert(|| step.clone(), Self::from_items(value_type.element(), old, new));
                }
            }
        }

        result.changed.is_member |= old.is_none();
        result.removed.is_member |= new.is_none();
        result
    }

    /// Compares the items that have one key. Several such items count as one value without fields.
    fn from_items(item_type: Type, old: &[&Value], new: &[&Value]) -> Self {
        let [single_old, single_new] = [old, new].map(|same| same.first().copied().filter(|_| same.len() == 1));
        let mut result = Self::new(item_type, single_old, single_new);
        result.changed.is_member |= new.len() > 1 && old != new;
        result.removed.is_member |= old.len() > 1 && new.len() <= 1;
        result
    }

    fn insert(&mut self, step: impl Fn() -> String, child: Self) {
        for (set, child) in [(&mut self.changed, child.changed), (&mut self.removed, child.removed)] {
            if !child.is_empty() {
                set.insert(step(), child);
            }
        }
    }
}

/// Returns whether a value has no entries or items.
pub(super) fn is_hollow(value: Option<&Value>) -> bool {
    match value {
        Some(Value::Object(entries)) => entries.is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        _ => true,
    }
}

/// Removes the fields of a set from a value. A struct, map or list that has nothing left becomes null.
pub(super) fn remove(value_type: Type, value: &mut Value, set: &FieldSet) {
    let remains = |step: String, child_type: Type, child: &mut Value| match set.children.get(&step) {
        Some(below) if below.is_member => false,
        Some(below) => {
            remove(child_type, child, below);
            true
        }
        None => true,
    };
    match (value_type.shape(value), &mut *value) {
        (Shape::Fields, Value::Object(fields)) => {
            fields.retain(|name, child| remains(field_step(name), value_type.field(name).unwrap_or(Type::RAW), child));
        }
        (Shape::Items, Value::Array(items)) => {
            items.retain_mut(|item| remains(item_step(value_type, item), value_type.element(), item));
        }
        _ => return,
    }
    if is_hollow(Some(value)) {
        *value = Value::Null;
    }
}
