//! The canonical JSON form of an object: the one that Go's encoder writes.
//!
//! Go omits most zero values, and adds empty structs such as a container's `resources: {}`. Patches address that form,
//! owners are computed from it, and a Go client that sends an object back must not appear to change it.

use std::collections::HashMap;

use husk_api::json::ZERO_TIME;
use husk_core::quantity::Quantity;
use serde_json::{Map, Value};

use super::{Container, Item, Presence, Type};

/// The point in a write for which an object is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// After decoding, when an empty list still differs from an unset one.
    Decoded,
    /// For storage, which upstream encodes as protobuf. An empty list becomes unset.
    Stored,
}

/// Brings a decoded value into the canonical form. Unknown fields and values of a wrong type stay as they are.
pub(crate) fn canonicalize(value_type: Type, value: &mut Value, stage: Stage) {
    let element = value_type.element();
    match (value_type.container(), value_type.item, value) {
        (Container::None, Item::Struct(_), Value::Object(fields)) => canonicalize_struct(value_type, fields, stage),
        (Container::None, Item::Quantity, Value::String(text)) => {
            if let Ok(quantity) = Quantity::parse(text) {
                *text = quantity.to_string();
            }
        }
        (Container::None, ..) | (_, Item::String | Item::Bytes | Item::Raw, _) => {}
        (.., Value::Object(entries)) => entries.values_mut().for_each(|entry| canonicalize(element, entry, stage)),
        (.., Value::Array(items)) => items.iter_mut().for_each(|item| canonicalize(element, item, stage)),
        _ => {}
    }
}

fn canonicalize_struct(struct_type: Type, values: &mut Map<String, Value>, stage: Stage) {
    for field in struct_type.fields() {
        let name = field.name();
        let value = values.get_mut(name);
        if value.is_none() && matches!(field.presence, Presence::NonZero | Presence::Optional) {
            continue;
        }

        let field_type = Type::from_field(field);
        let is_unset = |value: &Value| match field.presence {
            Presence::NonZero => is_zero(field_type, value),
            Presence::Always if stage == Stage::Stored && field_type.container() != Container::None => {
                is_zero(field_type, value)
            }
            _ => value.is_null() || (field_type.item == Item::Time && value == ZERO_TIME),
        };
        match (value.filter(|value| !is_unset(value)), field.presence) {
            (Some(value), _) => canonicalize(field_type, value, stage),
            (None, Presence::NonZero | Presence::Optional) => drop(values.remove(name)),
            (None, Presence::Nullable) => drop(values.insert(name.into(), Value::Null)),
            (None, Presence::Always) => drop(values.insert(name.into(), field_type.zero())),
        }
    }
}

fn is_zero(value_type: Type, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty() && value_type.container() != Container::None,
    }
}

impl Type {
    /// Returns Go's zero value of the type.
    pub(crate) fn zero(self) -> Value {
        match (self.container(), self.item) {
            (Container::None, Item::String) => "".into(),
            (Container::None, Item::Bool) => false.into(),
            (Container::None, Item::Int32 | Item::Int64 | Item::IntOrString) => 0.into(),
            (Container::None, Item::Quantity) => "0".into(),
            (Container::None, Item::Struct(_)) => {
                let mut fields = Map::new();
                canonicalize_struct(self, &mut fields, Stage::Stored);
                fields.into()
            }
            _ => Value::Null,
        }
    }
}

/// Replaces the unchanged parts of `updated` with those of `stored`, whose canonical form is `live`.
///
/// The node and earlier releases store other forms. Without this step, adding a label would change the spec of a pod or
/// the hash of a template.
pub(crate) fn restore_spelling(updated: &mut Value, live: &Value, stored: &Value) {
    if live == stored {
        return;
    }
    if updated == live {
        return updated.clone_from(stored);
    }
    match (updated, live, stored) {
        (Value::Object(fields), ..) => {
            for (name, value) in fields {
                if let (Some(live), Some(stored)) = (live.get(name), stored.get(name)) {
                    restore_spelling(value, live, stored);
                }
            }
        }
        // The node recognizes the conditions that a client has changed by comparing them.
        (Value::Array(items), Value::Array(live), Value::Array(stored)) => {
            let spellings: HashMap<&Value, &Value> = live.iter().zip(stored).collect();
            for item in items {
                if let Some(stored) = spellings.get(&*item).copied() {
                    item.clone_from(stored);
                }
            }
        }
        _ => {}
    }
}
