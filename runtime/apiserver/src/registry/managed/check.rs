//! Checks that an applied configuration fits its type.

use std::collections::HashSet;

use serde_json::Value;

use super::set::{display_step, field_step, item_step};
use crate::types::{Container, Item, Type};

/// Returns the first problem as `PATH: CAUSE`, in upstream's words.
pub(super) fn check(value_type: Type, value: &Value) -> Result<(), String> {
    let expected = match (value_type.container(), value_type.item(), value) {
        (.., Value::Null) | (Container::None, Item::Raw, _) => return Ok(()),
        (Container::None, Item::Struct(_), _) | (Container::Map | Container::AtomicMap, ..) => {
            match value.as_object() {
                Some(fields) => {
                    return fields.iter().try_for_each(|(name, value)| check_field(value_type, name, value));
                }
                None => "map",
            }
        }
        (Container::AtomicList | Container::Set | Container::Keyed(_), ..) => match value.as_array() {
            Some(items) => return check_items(value_type, items),
            None => "list",
        },
        (_, Item::String | Item::Bytes, _) if !value.is_string() => "string",
        (_, Item::Bool, _) if !value.is_boolean() => "boolean",
        (_, Item::Int32 | Item::Int64, _) if !value.is_number() => "numeric (int or float)",
        (.., Value::Array(_) | Value::Object(_)) => "any scalar",
        _ => return Ok(()),
    };
    let found = match value {
        Value::Array(_) => "a list",
        Value::Object(_) => "a map",
        Value::String(_) => "a string",
        Value::Number(_) => "a number",
        _ => "a boolean",
    };
    Err(format!(": expected {expected}, got {found}"))
}

fn check_field(parent: Type, name: &str, value: &Value) -> Result<(), String> {
    let field_type = parent.field(name).ok_or_else(|| ": field not declared in schema".to_owned());
    field_type.and_then(|field_type| check(field_type, value)).map_err(|rest| display_step(&field_step(name)) + &rest)
}

fn check_items(list_type: Type, items: &[Value]) -> Result<(), String> {
    let mut seen = HashSet::new();
    for (index, item) in items.iter().enumerate() {
        if list_type.container() == Container::AtomicList {
            check(list_type.element(), item).map_err(|rest| format!("[{index}]{rest}"))?;
            continue;
        }

        let step = item_step(list_type, item);
        let problem = match list_type.container() {
            Container::Set => item.is_null().then_some("without keys has an element that's an explicit null"),
            _ if item.is_null() => Some("with keys may not have a null element"),
            _ if !item.is_object() => Some("with keys may not have non-map elements"),
            _ => (step == "k:{}").then_some("with keys has an element that omits all key fields"),
        };
        if let Some(problem) = problem {
            return Err(format!(": element {index}: associative list {problem}"));
        }

        check(list_type.element(), item).map_err(|rest| display_step(&step) + &rest)?;
        if let Some(step) = seen.replace(step) {
            return Err(format!(": duplicate entries for key {}", display_step(&step)));
        }
    }
    Ok(())
}
