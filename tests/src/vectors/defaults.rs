//! Family `defaults`: the default values of unset fields.

use serde_json::{Value, json};

pub(super) fn answer(input: &Value) -> Value {
    husk_api::default_json(input).unwrap_or_else(|| json!("the object can't be read"))
}
